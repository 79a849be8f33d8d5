package health

import (
	"iter"
	"math"
	"time"

	"roost/internal/core"
)

// Failures describes whose requests have failed at a node.
type Failures struct {
	Keys    core.KeySet
	New     core.KeySet // those of Keys that the node is not known to have served
	Clients core.KeySet // the client addresses of New
	NoKey   bool        // some requests had no key
}

func (f *Failures) add(more Failures) {
	f.Keys |= more.Keys
	f.New |= more.New
	f.Clients |= more.Clients
	f.NoKey = f.NoKey || more.NoKey
}

// isAtFault reports whether the consecutive errors are due to the node. A buggy function fails
// often and on any node, and ejecting its node would move all other keys that live there. So if the
// node has recently served other keys, each failing key counts only once: burst keys must fail, or
// the majority of the node's keys.
//
// Errors from a single key are blamed on the node only if the pool has no other key, as when a
// whole site uses one key. Ejection then moves no other key, and the site may work elsewhere. If
// one of many functions fails, the function is the likelier cause, and probes still detect a broken
// node.
//
// Requests without a key count as one key, and so do the new keys of one client. But all traffic
// may be of that kind, as behind a gateway. The node is then at fault if the other nodes serve it.
func (n *Node) isAtFault(burst int, p *Passive) bool {
	f := n.failing
	keys, sources := f.Keys.Len(), (f.Keys&^f.New).Len()+f.Clients.Len()
	if f.NoKey {
		keys++
		sources++
	}
	spared := (n.Served() &^ f.Keys).Len()
	many := func(count int) bool { return count > 1 && (count >= burst || count > spared) }
	switch {
	case keys > 1:
		return many(keys) && (many(sources) || p.OthersServe)
	case f.NoKey:
		return p.OthersServe
	}
	return (p.Others|n.Served())&^f.Keys == 0
}

// FailingSince returns when the node's current series of errors began, or now if there is none.
func (n *Node) FailingSince(now int64) int64 {
	if n.errorsInRow == 0 {
		return now
	}
	return n.failingSince
}

const (
	// recordTime is the time constant with which a Record forgets. It is long enough to span the
	// requests of a client that sends one at a time.
	recordTime = 10 * time.Second
	// worseBy is how many times more errors a node must have than another to stand out from it.
	worseBy = 5
)

// Record holds a node's recent results, for comparing it with the other nodes of its pool.
type Record struct {
	errors      float64 // as of at
	at          int64
	servedNewAt int64
}

// Add adds the outcomes since the last call.
func (r *Record) Add(now int64, p *Passive) {
	r.errors = r.recentErrors(now) + float64(p.Broken+p.Errors)
	r.at = now
	if p.ServedNew {
		r.servedNewAt = now
	}
}

func (r *Record) recentErrors(now int64) float64 {
	return r.errors * math.Exp(-float64(now-r.at)/float64(recordTime))
}

// OthersServe reports whether the other nodes in service show that the requests which fail at one
// node are good ones. Bad requests with new keys would fail on all nodes. So each node with a
// comparable number of errors counts against that, and each remaining one that has served a new key
// since the errors began counts for it. Outcomes that were added at the time since are unordered, and
// so prove nothing.
func OthersServe(failing *Record, others iter.Seq[*Record], since, now int64) bool {
	similar := failing.recentErrors(now) / worseBy
	votes := 0
	for r := range others {
		if r.recentErrors(now) >= similar {
			votes--
		} else if r.servedNewAt > since {
			votes++
		}
	}
	return votes > 0
}
