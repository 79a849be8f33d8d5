package accesslog

import (
	"encoding/hex"
	"strconv"
	"time"

	"roost/internal/core"
)

// Maximum lengths of the strings in a line, in bytes of JSON. Longer strings are truncated and end
// in "…", so that no client can make a line exceed maxLine.
const (
	maxName   = 128  // listener, route, pool and codes, chosen by the operator or by Roost
	maxNode   = 256  // a host name of at most 253 bytes, plus a port
	maxKey    = 256  // keys are identifiers; routing still uses the untruncated key
	maxCause  = 512  // one of Roost's error messages
	maxMethod = 32   // the longest registered method (RFC 9110, 16.1) has 17 bytes
	maxHost   = 256  // same as maxNode
	maxTarget = 2048 // more than any browser bookmark needs; longer targets belong in traces
	maxHeader = 512  // User-Agent and Referer
	maxUser   = 256  // htpasswd allows names of 255 bytes
	maxProto  = 16   // HTTP/1.1
)

// maxLine is the maximum length of a line. A test builds the longest possible one.
const maxLine = 7050

// appendLine appends r as one line of JSON. The fields have a fixed order, and empty ones are
// omitted.
func appendLine(dst []byte, r *core.Record, listener string, mask Mask) []byte {
	dst = append(dst, `{"ts":"`...)
	dst = appendTime(dst, r.Offset.UnixNano(r.Start))
	dst = append(dst, '"')
	dst = appendText(dst, `,"listener":`, listener, maxName)
	if r.Route != nil {
		dst = appendText(dst, `,"route":`, r.Route.Name, maxName)
	}
	dst = appendText(dst, `,"pool":`, string(r.Pool), maxName)
	if len(r.Key) > 0 && mask.hidesKey(r.Route, r.Key) {
		dst = append(mask.appendHash(append(dst, `,"key":"`...), r.Key), '"')
	} else {
		dst = appendText(dst, `,"key":`, r.Key, maxKey)
	}
	dst = appendText(dst, `,"node":`, string(r.Node), maxNode)
	dst = appendText(dst, `,"via":`, string(r.Via), maxName)
	dst = append(dst, `,"why":"`...)
	dst = append(dst, r.Why.String()...)
	dst = append(dst, '"')
	dst = appendInt(dst, `,"tries":`, int64(r.Tries))
	dst = appendText(dst, `,"retried_from":`, string(r.Left.Node), maxNode)
	if r.Left.Status != 0 {
		dst = appendInt(dst, `,"retried_status":`, int64(r.Left.Status))
	} else if r.Left.Fault != core.NoFault {
		dst = appendText(dst, `,"retried_fault":`, r.Left.Fault.String(), maxName)
	}
	dst = appendInt(dst, `,"status":`, int64(r.Status))
	dst = appendText(dst, `,"reason":`, r.Reason, maxName)
	dst = appendText(dst, `,"cause":`, r.Cause, maxCause)
	if r.Fault != core.NoFault {
		dst = append(dst, `,"fault":"`...)
		dst = append(dst, r.Fault.String()...)
		dst = append(dst, '"')
	}
	dst = appendText(dst, `,"method":`, r.Method, maxMethod)
	dst = appendText(dst, `,"host":`, r.Host, maxHost)
	dst = mask.appendURL(dst, `,"target":`, r.Target, maxTarget, r.Route)
	dst = appendText(dst, `,"proto":`, r.Proto, maxProto)
	if r.Client.IsValid() {
		dst = append(dst, `,"client":"`...)
		// Drop the zone, which is a local interface name or arbitrary text from a forwarding
		// header.
		dst = r.Client.Unmap().WithZone("").AppendTo(dst)
		dst = append(dst, '"')
	}
	if r.ClientPort != 0 {
		dst = appendInt(dst, `,"client_port":`, int64(r.ClientPort))
	}
	dst = appendText(dst, `,"user":`, r.User, maxUser)
	dst = appendInt(dst, `,"bytes_in":`, r.BytesIn)
	dst = appendInt(dst, `,"bytes_out":`, r.BytesOut)
	dst = appendMillis(dst, `,"dur_ms":`, r.Nanos)
	if r.NodeNanos > 0 {
		dst = appendMillis(dst, `,"node_ms":`, r.NodeNanos)
	}
	if r.Wait > 0 { // queueing time reported by the node
		dst = appendMillis(dst, `,"node_wait_ms":`, r.Wait)
	}
	if r.Queued > 0 {
		dst = appendMillis(dst, `,"queued_ms":`, r.Queued)
	}
	dst = appendTrue(dst, `,"spilled":true`, r.Spilled)
	dst = appendTrue(dst, `,"panic":true`, r.LastResort)
	dst = appendTrue(dst, `,"upgraded":true`, r.Upgraded)
	dst = appendTrue(dst, `,"aborted":true`, r.Aborted)
	dst = appendTrue(dst, `,"moved":true`, r.Moved)
	dst = appendText(dst, `,"moved_to":`, string(r.MovedTo), maxNode)
	if r.MoveCause != 0 {
		dst = appendText(dst, `,"move_cause":`, r.MoveCause.String(), maxName)
	}
	if r.ClosedBy != 0 {
		dst = appendText(dst, `,"closed_by":`, r.ClosedBy.String(), maxName)
		dst = append(appendTime(append(dst, `,"end":"`...), r.Offset.UnixNano(r.End())), '"')
	}
	if r.TraceID != (core.TraceID{}) {
		dst = append(hex.AppendEncode(append(dst, `,"trace_id":"`...), r.TraceID[:]), '"')
	}
	if id := &r.RequestID; id.Given != "" {
		dst = appendText(dst, `,"request_id":`, id.Given, maxName)
	} else if *id != (core.RequestID{}) {
		dst = append(id.AppendTo(append(dst, `,"request_id":"`...)), '"')
	}
	dst = appendText(dst, `,"user_agent":`, r.UserAgent, maxHeader)
	dst = mask.appendURL(dst, `,"referer":`, r.Referer, maxHeader, nil)
	return append(dst, '}', '\n')
}

func appendText[T string | []byte](dst []byte, name string, s T, limit int) []byte {
	if len(s) == 0 {
		return dst
	}
	return appendString(append(dst, name...), s, limit)
}

func appendInt(dst []byte, name string, n int64) []byte {
	return strconv.AppendInt(append(dst, name...), n, 10)
}

// appendMillis appends a duration in milliseconds, with microsecond precision. A negative duration,
// which a clock change can cause, is written as zero.
func appendMillis(dst []byte, name string, nanos int64) []byte {
	micros := max(nanos, 0) / int64(time.Microsecond)
	dst = appendInt(dst, name, micros/1000)
	return appendDigits(append(dst, '.'), int(micros%1000), 3)
}

func appendTrue(dst []byte, field string, is bool) []byte {
	if is {
		dst = append(dst, field...)
	}
	return dst
}

// appendDropped appends a line that reports n dropped lines.
func appendDropped(dst []byte, now time.Time, n uint64) []byte {
	dst = appendTime(append(dst, `{"ts":"`...), now.UnixNano())
	dst = strconv.AppendUint(append(dst, `","dropped":`...), n, 10)
	return append(dst, '}', '\n')
}
