// Package pick chooses the node for an attempt, and decides whether to retry when the attempt ends.
//
// It does not lock or block, and allocates only the few times that a pool's memory grows.
// A node at its limit is not chosen while a node below its limit is available, and a node at its
// hard limit is never chosen, except for a [core.Query]. In an exclusive pool, a key goes only to
// its owner, and a session leaves its node only if that is gone.
//
// Every successful call to Begin must be matched by exactly one call to Finish or Release.
//
// Begin takes the first home that is below its load limit (see [Limit]), or else a later node in the
// key's order. There are three exceptions. A hot key has more homes, and chooses among them by load
// (hot.go). In a pool with remember, a key first tries the node of its last request, and a
// conversation waits if that node is full (wait.go). A session takes the node that its cookie names
// or that is remembered, whatever its load (session.go).
//
// A node with a reduced share admits only some of its keys. A pinned key, and one that gets no good
// responses, stays within its homes even above their load limits (share.go).
package pick

import (
	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

// Begin chooses a node for an attempt, increments the in-flight counts of the node and the pool,
// and adds the node to t. k is the request's key, or nil; its Hash is computed if it is 0. t lists
// the nodes that the exchange has already tried, which are avoided. rnd is any random number.
// A refusal leaves the counts unchanged, and the caller may try again.
//
// The hard limit is exact. The other limits only balance the load, so concurrent calls may exceed
// them by one request each. Exactness would cost a compare-and-swap loop on the hottest cache lines.
func Begin(p *core.PoolView, k *core.Key, t *core.Tried, rnd uint64, now mono.Time) (a core.Attempt, _ core.Refusal) {
	s := search{pool: p, tried: t, now: now}
	if k != nil {
		a.Key = HashOf(p, k)
		s.bySlot = p.Table.Exception(a.Key) == nil
		if p.Settings.Moves.WhenIdle {
			p.Live.NoteUse(a.Key)
		}
	}
	// All cores contend for the pool's cache line, so access it only once: increment up front, and
	// undo that on a refusal.
	s.total = poolLoad{p.Live.InFlight.Add(1), p.Live.PeerInFlight.Load()}
	if s.bySlot && !k.Stays && p.Spreads() { // pins and owners take precedence
		a.KeyCounter, s.key = p.Live.Keys.Add(keyload.Tag(a.Key))
		s.confined = isConfined(p, a.Key, s.key)
	}
	remembers := s.bySlot && p.RemembersKeys()
	if remembers {
		s.key = ownLoad(p, s.key)
		s.recall(k)
	}
	c := s.choose(k, rnd)
	for c.refusal == core.NotRefused && !claim(p, c.node, s.reserve()) {
		c = s.choose(k, rnd) // another thread took the node's last slot
	}
	if c.refusal != core.NotRefused {
		decrementInFlight(p.Live, &a)
		t.Full = core.NoNode
		if c.onlyNode {
			t.Full = c.node
		} else if s.prefersOwn {
			t.Full = s.own
		}
		return core.Attempt{}, c.refusal
	}
	s.startAttempt(&a, c)
	if s.adopts {
		a.Live.Adopted.Add(1)
	}
	if c.why == core.WhyLeastBusy && t.Kind != core.Query || k == nil && p.KeepsSessions() {
		p.AddNewKey(a.Live, now)
	}
	if k != nil {
		a.Live.Samples.NoteSent(keyload.Tag(a.Key))
	}
	t.Session = s.bySlot && (k.Stays || p.KeepsSessions()) && c.why != core.WhyHot
	// A session is bound to a new node only when that node responds; see Accepted. Otherwise a short outage of
	// all nodes would bind it to the last node that was tried. One that has taken the least busy node is bound at
	// once, so that its concurrent requests agree.
	t.Binds = t.Session && !k.Stays
	if t.Binds && (c.why == core.WhyRemembered || c.why == core.WhyLeastBusy) {
		Bind(p, a.Key, a.Node, now)
		t.Binds = false
	}
	if remembers {
		s.remember(&a, c.why, int64(k.Size))
		s.noteWait(&a)
	}
	return a, core.NotRefused
}

// startAttempt fills in a for the chosen node. Returning an Attempt instead would require a copy
// that stalls the CPU.
func (s *search) startAttempt(a *core.Attempt, c choice) {
	p, n := s.pool, &s.pool.Nodes[c.node]
	switch {
	case c.why == core.WhyPanic:
		p.Live.Panics.Add(1)
	case s.tried.N > 0 || s.tried.Redial:
		c.why = core.WhyRetry
	}
	if s.tried.Attempts == 0 {
		p.Live.Budget.Deposit()
	}
	if c.spilled {
		p.Live.Spills.Add(1)
	}
	a.Live, a.Pool, a.Node, a.ID, a.Addr, a.Via = n.Live, p.Live, c.node, n.ID, n.Addr, n.Via
	a.Why, a.Try, a.Fresh, a.Epoch = c.why, s.tried.Attempts, s.tried.Redial, p.Table.Epoch
	s.tried.Add(c.node)
	s.tried.Via = n.Via
}

// Release decrements the in-flight counts of an attempt. A second call is a bug, and is only
// counted in DoubleEnds. The caller must then wake the pool's queue if Attempt.Pool.Waiting is positive.
//
// A request that is refused because the pool is full must increment Waiting and then call Begin
// again. Otherwise the last attempt could end in between without waking it.
func Release(a *core.Attempt) {
	if a.Ended {
		a.Live.DoubleEnds.Add(1)
		return
	}
	a.Ended = true
	BodyBegan(a)
	a.Live.InFlight.Add(-1)
	decrementInFlight(a.Pool, a)
}

// decrementInFlight removes an attempt from the in-flight counts of its pool and its key.
func decrementInFlight(p *core.PoolLive, a *core.Attempt) {
	p.InFlight.Add(-1)
	if a.KeyCounter != nil {
		a.KeyCounter.Remove(keyload.Tag(a.Key))
	}
}
