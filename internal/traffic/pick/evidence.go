package pick

import (
	"encoding/binary"
	"net/netip"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

// The functions in this file record whose requests a node serves and fails. Package outlier
// decides from these records whether errors are the fault of the node, of a key or of a client.

// countOutcome updates the node's health counters from an outcome. A failure of the relaying peer
// is not counted.
func countOutcome(p *core.PoolView, a *core.Attempt, o *core.Outcome, now mono.Time) {
	if a.Port != "" && a.Addr == "" { // the node lacks the port and was not contacted
		return
	}
	a.Live.Report(o.Load, now)
	// An attempt that began before the node last recovered went to the failed process. Its timeout
	// must not eject the recovered node again.
	late := now.Add(-time.Duration(o.Nanos)) < a.Live.RecoveredAt.Load()
	switch {
	case o.Status != 0:
		countResponse(a, o, late, now)
	case o.Fault == core.NoFault && o.Stage == core.StageDone: // a raw TCP connection was established
		noteGood(a, o.Nanos)
		countAnswer(a.Live, o.Nanos)
	case late:
	case o.Fault == core.FaultClientGone && o.Stage == core.StageHead:
		noteBad(a, o, core.Abandoned)
	case !o.Fault.CausedByNode() || o.ClosedWhileIdle():
	case o.Stage == core.StageConnect || o.Fault == core.FaultConnect:
		a.Live.ConnectFail.Add(1)
		beginBackoff(p, a.Live, now)
		a.Live.Requests.Add(1)
	default:
		noteBad(a, o, core.Failed)
		a.Live.Broken.Add(1)
		a.Live.Requests.Add(1)
	}
}

// countResponse counts an attempt that has received at least the head of a response.
func countResponse(a *core.Attempt, o *core.Outcome, late bool, now mono.Time) {
	// After a fault, only the engine has the time of the last byte. Unlike a response, a raw TCP connection
	// proves nothing yet, because the kernel accepts connections even for a hung program.
	if o.Fault == core.NoFault {
		a.Live.NoteData(now)
	}
	noteResponse(a, o, now)
	switch failed := isServerError(o); {
	case failed && !late:
		noteBad(a, o, core.Failed)
		a.Live.Errors.Add(1)
	case failed || o.Fault != core.NoFault: // a late error is excused, but must not pass for a good response
		a.Live.Aborted.Add(1)
	}
	countAnswer(a.Live, o.Nanos)
}

// countAnswer counts an attempt that the node has answered after the given time.
func countAnswer(l *core.Live, nanos int64) {
	l.Latency.Add(nanos)
	l.Nanos.Add(uint64(max(0, nanos))) // last, because it shares a cache line with Requests and InFlight
	l.Requests.Add(1)
}

// isServerError reports whether a response may be the node's fault. Statuses above 599 are defined by applications.
func isServerError(o *core.Outcome) bool {
	if o.CallFailed {
		return true
	}
	unsupported := o.Status == 501 || o.Status == 505 // the client's method or HTTP version
	return o.Status/100 == 5 && !unsupported && !o.Busy
}

// HeadArrived must be called at the head of each final response, with the time since the attempt began.
// A good response counts at once, because its body may last for hours. For gRPC, call it once the status
// has arrived, and only if the status is not an error of the server.
func HeadArrived(a *core.Attempt, status uint16, nanos int64) {
	if status < 500 || status > 599 {
		noteGood(a, nanos)
	}
}

// CallBegan must be called at the head of a gRPC response that does not blame the server. The status of a stream
// may take hours, and meanwhile neither its node nor its key must seem to hang.
func CallBegan(a *core.Attempt, nanos int64) {
	a.Live.Samples.NoteAnswered(keyload.Tag(a.Key))
	noteAnswered(a, nanos)
}

func noteGood(a *core.Attempt, nanos int64) {
	a.Live.Samples.Add(core.Sample{Key: keyload.Tag(a.Key), Took: time.Duration(nanos)})
	noteAnswered(a, nanos)
}

func noteAnswered(a *core.Attempt, nanos int64) {
	tag := keyload.Tag(a.Key)
	if a.KeyCounter != nil {
		a.KeyCounter.Answered(tag)
		a.Pool.Durations.Add(tag, time.Duration(nanos))
	}
}

// noteBad records a request that failed or was abandoned.
func noteBad(a *core.Attempt, o *core.Outcome, result core.Result) {
	s := core.Sample{Result: result, Took: time.Duration(o.Nanos), Client: hashClient(o.Client)}
	if !o.NoKey {
		s.Key = keyload.Tag(a.Key)
	}
	a.Live.Samples.Add(s)
	if a.KeyCounter != nil && result == core.Failed && !o.Busy {
		a.KeyCounter.Failed(s.Key)
	}
}

// hashClient returns six bits that stand for a client. An IPv6 client has a whole /64 network.
func hashClient(client netip.Addr) uint8 {
	b := client.As16()
	n := binary.BigEndian.Uint64(b[:8])
	if client.Unmap().Is4() {
		n = binary.BigEndian.Uint64(b[8:])
	}
	return uint8(n * 0x9e3779b97f4a7c15 >> 58) // the upper bits of the product are the best mixed
}
