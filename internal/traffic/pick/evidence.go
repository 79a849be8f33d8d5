package pick

import (
	"encoding/binary"
	"net/netip"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

// The functions in this file record whose requests a node serves and fails. Packages health and
// outlier decide from that whether errors are the fault of the node, of a key or of a client.

// countOutcome updates the node's health counters from an outcome. A failure of the relaying peer
// is not counted.
func countOutcome(p *core.PoolView, a *core.Attempt, o *core.Outcome, now int64) {
	if a.Port != "" && a.Addr == "" { // the node lacks the port and was not contacted
		return
	}
	l := a.Live
	l.Report(o.Load, now)
	// After a fault, only the engine has the time of the last byte. A raw TCP connection proves
	// nothing yet, because the kernel accepts connections even for a hung program.
	if o.Fault == core.NoFault && o.Status != 0 {
		l.NoteData(now)
	}
	// An attempt that began before the node last recovered went to the failed process. Its timeout
	// must not eject the recovered node again.
	late := now-o.Nanos < l.RecoveredAt.Load()
	switch {
	// A raw TCP connection was established.
	case o.Status == 0 && o.Fault == core.NoFault && o.Stage == core.StageDone:
		noteGood(a, o.Nanos)
		addLatency(l, o.Nanos)
	case o.Status == 0 && o.Fault == core.FaultClientGone && o.Stage == core.StageHead && !late:
		noteBad(a, o, core.Abandoned)
		return
	case o.Status == 0 && (late || !isNodeFault(o.Fault) || closedWhileIdle(o)):
		return
	case o.Status != 0:
		noteResponse(a, o, now)
		switch {
		// Statuses above 599 are application-defined.
		case o.Status < 500, o.Status > 599:
			noteServed(l, a.Key, o)
		// The client used an unsupported method or HTTP version.
		case o.Status == 501, o.Status == 505:
		case !o.Busy && !late:
			noteFailing(a, o)
			l.Errors.Add(1)
		}
		addLatency(l, o.Nanos)
	case o.Stage == core.StageConnect || o.Fault == core.FaultConnect:
		l.ConnectFail.Add(1)
		hold(p, l, now)
	default:
		noteFailing(a, o)
		l.Broken.Add(1)
	}
	l.Requests.Add(1)
}

// addLatency records a latency sample. It writes Nanos last, because Nanos shares a cache line with
// Requests and InFlight, which are written next.
func addLatency(l *core.Live, nanos int64) {
	l.Latency.Add(nanos)
	l.Nanos.Add(uint64(max(0, nanos)))
}

// HeadArrived must be called at the head of each final response, with the time since the attempt began.
// A good response counts at once, because its body may last for hours.
func HeadArrived(a *core.Attempt, status uint16, nanos int64) {
	if status < 500 || status > 599 {
		noteGood(a, nanos)
	}
}

func noteGood(a *core.Attempt, nanos int64) {
	if a.Key == 0 {
		return
	}
	tag := keyload.Tag(a.Key)
	a.Live.Samples.Add(core.Sample{Key: tag, Took: time.Duration(nanos)})
	if a.KeyCounter != nil {
		a.KeyCounter.Answered(tag)
		a.Pool.Durations.Add(tag, time.Duration(nanos))
	}
}

// noteBad records a request that failed or was abandoned.
func noteBad(a *core.Attempt, o *core.Outcome, result core.Result) {
	if a.Key == 0 || o.NoKey {
		return
	}
	tag := keyload.Tag(a.Key)
	a.Live.Samples.Add(core.Sample{Key: tag, Result: result, Took: time.Duration(o.Nanos)})
	if a.KeyCounter != nil && !o.Busy {
		a.KeyCounter.Failed(tag)
	}
}

// replaceKnownEvery is the number of requests after which a new key replaces a known one. It is
// prime, so that clients that cycle through their keys get each of them in.
const replaceKnownEvery = 13

func noteServed(l *core.Live, k core.KeyHash, o *core.Outcome) {
	if k != 0 && !o.NoKey {
		addKey(&l.Served, k)
		if l.Known.Has(k) {
			return
		}
		l.Known.Add(k, l.Requests.Load()%replaceKnownEvery == 0)
	}
	if !l.ServedNew.Load() {
		l.ServedNew.Store(true)
	}
}

func noteFailing(a *core.Attempt, o *core.Outcome) {
	noteBad(a, o, core.Failed)
	l := a.Live
	k := a.Key
	if k == 0 || o.NoKey {
		l.FailingNoKey.Store(true)
		return
	}
	if !l.Known.Has(k) {
		addKey(&l.FailingClients, clientKey(o.Client))
		addKey(&l.FailingNew, k)
	}
	addKey(&l.Failing, k)
}

// clientKey returns a key that stands for a client. An IPv6 client has a whole /64 network.
func clientKey(client netip.Addr) core.KeyHash {
	b := client.As16()
	n := binary.BigEndian.Uint64(b[:8])
	if client.Unmap().Is4() {
		n = binary.BigEndian.Uint64(b[8:])
	}
	return core.KeyHash(n*0x9e3779b97f4a7c15>>58) | 64 // the upper bits of the product are the best mixed
}

// addKey adds a key to a set. It skips the write if the key is already present, as most are, to
// avoid invalidating other CPUs' caches.
func addKey(to *atomic.Uint64, k core.KeyHash) {
	if key := uint64(core.KeySetOf(k)); k != 0 && to.Load()&key == 0 {
		to.Or(key)
	}
}
