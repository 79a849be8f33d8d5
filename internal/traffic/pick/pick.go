// Package pick chooses the node for one attempt and says what follows when the attempt ended.
//
// Guarantee: no lock, no allocation, no wait. A node at its limit is not chosen while one below its limit can be; a
// node at its hard limit never is; a key of a pool with an owner goes to nobody else.
//
// Trap: what Begin counted in, Finish or Release must count out, exactly once.
package pick

import (
	"roost"
	"roost/internal/format/keyload"
)

// Begin chooses a node for an attempt and counts it in: node and pool have one more request in flight, and t has the
// node. k is the request's key, or nil; its Hash is computed when it is 0. t belongs to the exchange: its nodes are
// avoided. rnd is any random number, now is in Unix nanoseconds. A refusal counts nothing, but leaves the caller free
// to ask again.
//
// Reading the counters and adding to them are two steps. Requests that choose at the same moment do not see each other,
// so a limit may be passed by as many as choose at once, less one: at most one for each running thread. The limits
// bound queues, not correctness, and exactness would cost a compare-and-swap loop on the hottest cache lines.
func Begin(p *roost.PoolView, k *roost.Key, t *roost.Tried, rnd uint64, now int64) (a roost.Attempt, _ roost.Refusal) {
	s := search{pool: p, tried: t, now: now, onHold: roost.NoNode}
	if k != nil {
		a.Key = hashOf(p, k)
		s.bySlot = p.Table.Exception(a.Key) == nil
		if p.Settings.Moves.WhenIdle {
			p.Live.NoteUse(a.Key)
		}
	}
	// All cores compete for the pool's cache line. So it is used in one go, and a refusal is counted out again.
	s.total = poolLoad{p.Live.InFlight.Add(1), p.Live.Elsewhere.Load()}
	if s.bySlot && p.Spreads() { // pins and owners take precedence
		a.KeyCounter, s.key = keyload.Add(p.Live, a.Key)
	}
	c := s.choose(k, rnd)
	if c.refusal != roost.NotRefused {
		countOut(p.Live, &a)
		return roost.Attempt{}, c.refusal
	}
	s.startAttempt(&a, c)
	return a, roost.NotRefused
}

// startAttempt counts the chosen attempt in at its node, and fills in a. Returning an Attempt would cost a copy that stalls the CPU.
func (s *search) startAttempt(a *roost.Attempt, c choice) {
	p, n := s.pool, &s.pool.Nodes[c.node]
	n.Live.InFlight.Add(1)
	fresh := s.tried.Forgave()
	switch {
	case c.why == roost.WhyPanic:
		p.Live.Panics.Add(1)
	case s.tried.N > 0:
		c.why = roost.WhyRetry
	}
	if s.tried.N == 0 {
		p.Live.Budget.Earn()
	}
	if c.spilled {
		p.Live.Spills.Add(1)
	}
	a.Live, a.Pool, a.Node, a.ID, a.Addr, a.Via = n.Live, p.Live, c.node, n.ID, n.Addr, n.Via
	a.Why, a.Try, a.Fresh, a.Epoch = c.why, s.tried.N, fresh, p.Table.Epoch
	s.tried.Add(c.node)
	s.tried.Via = n.Via
}

// Release counts an attempt out; a second call only counts itself, as the bug that it is. With wake a request waits for
// room in the pool. After Finish, which calls Release, ask Attempt.Pool.Waiting.
//
// A request that was refused for want of room counts itself in Waiting first and asks Begin again after that: else the
// last attempt could end in between and wake nobody.
func Release(a *roost.Attempt) (wake bool) {
	if a.Ended {
		a.Live.DoubleEnds.Add(1)
		return false
	}
	a.Ended = true
	a.Live.InFlight.Add(-1)
	countOut(a.Pool, a)
	return a.Pool.Waiting.Load() > 0
}

// countOut takes an attempt out of the counts of its pool and its key.
func countOut(p *roost.PoolLive, a *roost.Attempt) {
	p.InFlight.Add(-1)
	if a.KeyCounter != nil {
		keyload.Remove(a.KeyCounter, a.Key)
	}
}
