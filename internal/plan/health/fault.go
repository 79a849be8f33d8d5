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
	// goodPerError is the fewest good responses per error of a node that counts as working. Five
	// errors in a row then occur by chance once in 3,000 requests.
	goodPerError = 4
)

// Record holds a node's recent results, for comparing it with the other nodes of its pool.
type Record struct {
	good, bad   float64
	at          int64
	servedNewAt int64
}

// Add adds the outcomes since the last call.
func (r *Record) Add(now int64, p *Passive) {
	r.good, r.bad = r.decayed(now)
	r.at = now
	r.good += float64(p.Good)
	r.bad += float64(p.Broken + p.Errors)
	if p.ServedNew {
		r.servedNewAt = now
	}
}

func (r *Record) decayed(now int64) (good, bad float64) {
	left := math.Exp(-float64(now-r.at) / float64(recordTime))
	return r.good * left, r.bad * left
}

// OthersServe reports whether the other nodes in service show that the requests which fail at one
// node are good ones. That is so if more of them have served new keys since the errors began than
// have had many errors themselves. Bad requests with new keys would fail on all nodes.
func OthersServe(others iter.Seq[*Record], since, now int64) bool {
	votes := 0
	for r := range others {
		if good, bad := r.decayed(now); bad > 0.5 && bad*goodPerError > good {
			votes--
		} else if r.servedNewAt != 0 && r.servedNewAt >= since {
			votes++
		}
	}
	return votes > 0
}
