package reactor

import (
	"errors"
	"strings"
	"time"

	"roost"
	"roost/internal/traffic/h2"
)

// Some attempts fail at a healthy node because of the request that the client chose to send. If they counted for the node's health,
// one client could take out every node of a pool.

var errOnlyHTTP2 = errors.New("the node responded in HTTP/2 to a request in HTTP/1.1")

// clientPause is how long an upload must have been silent for a node's close to be taken for the node's own body timeout.
const clientPause = time.Second

// causedByClient reports whether the client brought about the fault of an attempt that has a connection to its node.
func (l *loop) causedByClient(ex *exchange, fault roost.Fault, err error) bool {
	node, u := ex.node, &ex.upload
	switch {
	case ex.inResponseBody: // the status counts
		return false
	case err == peerReset(h2.FrameSizeError), err == peerReset(h2.EnhanceYourCalm): // responses to heads that are too large
		return true
	case err == peerReset(h2.RefusedStream): // a node counts canceled streams against its limit until it has cleaned up
		return node.stream.session.lastReset > 0
	case err == errNoHead: // a subscription may send no head until its first message. Without SETTINGS the node hangs
		return ex.GRPC() && node.isStream() && node.stream.session.hasSettings
	case fault == roost.FaultReset && ex.Sent && !u.complete && !u.stopped && !node.writeBlocked() && l.mono-u.lastProgress >= int64(clientPause):
		return true
	}
	return ex.choseWrongProtocol(fault, err)
}

// choseWrongProtocol reports whether the request decided on the version of HTTP, and the node does not support it.
func (ex *exchange) choseWrongProtocol(fault roost.Fault, err error) bool {
	refusedALPN := fault == roost.FaultTLS && (err == errNoHTTP2 || strings.Contains(err.Error(), "no application protocol"))
	switch ex.Settings().Protocol {
	case roost.ProtocolAuto:
		return err == errNotHTTP2 || err == errOnlyHTTP2 || refusedALPN
	case roost.ProtocolH2C: // some servers close a connection without the preface at once
		return !ex.HTTP2() && (fault == roost.FaultReset || fault == roost.FaultProtocol || refusedALPN)
	}
	return false
}

// startsWithSettings reports whether b begins with a SETTINGS frame, as the first bytes of an HTTP/2 server do.
func startsWithSettings(b []byte) bool {
	var f h2.Frame
	n, err := f.Parse(b)
	return n > 0 && err == nil && f.Type == h2.Settings
}
