package pick

import (
	"roost/internal/core"
	"roost/internal/core/keyload"
)

// In a cache, a key stays on as few nodes as its load allows. Nothing is remembered, so the key returns to its first home
// as soon as it can. special_keys.go comes first, for pins, hot keys, clients' addresses and local services.
//
// The rule uses these terms:
//
//   - A node takes keys unless it is unhealthy, draining or down, or its share is zero.
//   - It is available if it takes keys, is below its hard limit, has not been tried by this request, and is not in
//     backoff, which lasts for a second after a failed connect. A paced node has a short backoff after every request.
//   - It wants a key that is in its share, unless that key keeps failing there. On a retry, a node that has
//     just rejected other requests (refusal.go) wants no key.
//   - It welcomes a key that it wants while it is below its load limit. A reduced share also lowers that limit.
//
// The first step that gives a node decides:
//
//  1. The key takes its first home, if that node is available and welcomes the key.
//  2. A key that has not earned more nodes (see isConfined) takes the first available home that welcomes it, or else
//     the least loaded one. Later nodes stand in for homes that take no keys or are in backoff. If its untried homes are
//     at their hard limit, a failing key is refused, unless the whole pool is full.
//  3. The key takes the first available node in its whole order that welcomes it.
//  4. If no available node wants the key, it takes the first available one that is below its load limit.
//  5. Otherwise it takes the least loaded available node. The load limit never refuses a request.
//  6. If no node is available, last_resort.go decides. Usually the request waits for a slot. If all nodes are
//     unhealthy and the pool has no fallback, it takes the first untried node in the key's order, even during a backoff.

func chooseForCache(s *search) choice {
	if home := s.row()[0]; home != core.NoNode && s.available(home) && s.welcomes(home) {
		return choice{node: home, why: core.WhyHome}
	}
	if s.confined {
		if c, ok := s.chooseWithinHomes(); ok {
			return c
		}
	}
	return s.chooseInOrder()
}

// welcomes reports whether a node wants the key, and is below its load limit.
func (s *search) welcomes(ref core.NodeRef) bool { return s.wants(ref) && s.belowLimit(ref) }

// isConfined reports whether a key has requests in flight, but has not earned more nodes than it has: it
// has never had a good response, its responses are overdue, or it has failed lately. With spread: off, no key is.
// A remembered key has its own rules: a conversation is always new, and its first response takes long.
func isConfined(p *core.PoolView, k core.KeyHash, key keyload.Load) bool {
	if key.InFlight == 0 || p.Settings.Remember > 0 {
		return false
	}
	return key.Standing >= keyload.Overdue || (key.Standing == keyload.Unproven && !p.Live.Durations.Has(keyload.Tag(k)))
}

// chooseWithinHomes keeps a confined or pinned key on its homes, even above their load limits (rule 2). Successors stand
// in for homes that are out of service, except for the homes of a pin. ok is false if the key goes on to other nodes.
func (s *search) chooseWithinHomes() (_ choice, ok bool) {
	w := s.pool.Table.Walk(s.hash)
	pinned := w.Cause == core.Pin
	var least leastLoaded
	someFull := false
	for i, homes := 0, 0; homes < w.Homes && i < max(w.Homes, core.RowLen); i++ {
		ref, home := w.Next()
		if ref == core.NoNode || (pinned && !home) {
			break
		}
		if !s.node(ref).InService(s.now) {
			continue
		}
		homes++
		if !s.available(ref) {
			someFull = someFull || !s.wasTried(ref)
			continue
		}
		c := choice{node: ref, why: whyAt(&w, i, home)}
		if s.welcomes(ref) {
			return c, true
		}
		if !pinned {
			c.why = core.WhyLeast
		}
		least.offer(c, cautiousLoad(s.pool, ref, 0, s.now))
	}
	if !least.found && someFull && s.wouldFillPool() {
		return noNode(core.KeyFailing), true
	}
	return least.choice, least.found
}

// wouldFillPool reports whether the key fails, and would fill the nodes that still have room. A key that is only
// slow is served elsewhere rather than refused.
func (s *search) wouldFillPool() bool {
	return s.keyLoad.Standing == keyload.Failing && HasRoom(s.pool)
}

// chooseInOrder searches the key's whole order for an available node that welcomes the key. Failing that, it ignores the
// shares if no available node wants the key, then ignores the load limits, and finally uses the last resort (rules 3 to 6).
func (s *search) chooseInOrder() choice {
	var first pass
	if c, ok := first.run(s); ok {
		return c
	}
	if first.least.found && !first.wanted {
		s.passed.full = false
		second := pass{ignoresShares: true}
		if c, ok := second.run(s); ok {
			return c
		}
	}
	if first.least.found {
		return first.least.choice
	}
	return s.lastResort()
}

// pass is one walk through a key's order.
type pass struct {
	ignoresShares bool // all nodes are taken to want the key

	wanted      bool        // some available node wants the key
	homeAtLimit bool        // a home was passed for its load, so a successor is an overflow
	least       leastLoaded // among the available nodes
}

// run returns the first available node that wants the key, and is below its load limit.
func (p *pass) run(s *search) (_ choice, ok bool) {
	w := s.pool.Table.Walk(s.hash)
	for i := 0; ; i++ {
		ref, home := w.Next()
		if ref == core.NoNode {
			return choice{}, false
		}
		if !s.available(ref) {
			p.homeAtLimit = p.homeAtLimit || (home && s.passed.full)
			continue
		}
		switch wants := p.ignoresShares || s.wants(ref); {
		case !wants:
		case !s.belowLimit(ref):
			p.wanted = true
			p.homeAtLimit = p.homeAtLimit || home
		case p.homeAtLimit && !home:
			return choice{node: ref, why: core.WhySpill, spilled: true}, true
		default:
			return choice{node: ref, why: whyAt(&w, i, home)}, true
		}
		p.least.offer(choice{node: ref, why: core.WhyLeast, spilled: !home}, cautiousLoad(s.pool, ref, 0, s.now))
	}
}
