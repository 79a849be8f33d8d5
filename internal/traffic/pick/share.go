package pick

import (
	"roost/internal/core"
	"roost/internal/core/keyload"
)

// Admits reports whether a key is among those that a node gets now. A node that is warming up,
// degraded or suspect gets the part Weight/Share of its keys. The hash selects them, so the same keys
// stay as the share grows, and balancers agree.
func Admits(p *core.PoolView, ref core.NodeRef, k core.KeyHash) bool {
	// The upper half of the hash selects the slot, and so says little among the keys of one node.
	n := &p.Nodes[ref]
	return uint64(uint32(k))*uint64(p.Table.Roster[ref].Weight)>>32 < uint64(n.EffectiveWeight) && !n.Avoids.Has(k)
}

// wants reports whether a node admits the key. A retry also passes nodes that refuse requests.
func (s *search) wants(ref core.NodeRef) bool {
	return s.anyShare || Admits(s.pool, ref, s.hash) && (s.tried.N == 0 || !refusals(s.pool.Nodes[ref].Live.Refusals.Load()).count(s.now))
}

// isConfined reports whether a key has requests in flight, but has not earned more nodes than it has.
// A remembered key has its own rules: a conversation is always new, and its first response takes long.
func isConfined(p *core.PoolView, k core.KeyHash, key keyload.Load) bool {
	if key.InFlight == 0 || p.Settings.Remember > 0 {
		return false
	}
	return key.Standing >= keyload.Overdue || key.Standing == keyload.Unproven && !p.Live.Durations.Has(keyload.Tag(k))
}

// chooseWithinHomes chooses for a pinned or confined key, which does not overflow for load. Successors
// stand in for homes that are out of service, except for those of a pin. ok is false if the key may go on
// to other nodes, because none of these is available.
func (s *search) chooseWithinHomes(w core.Walk) (_ choice, ok bool) {
	var best choice
	var least float64
	full := 0
	for i, homes := 0, 0; homes < w.Homes && i < max(w.Homes, core.RowLen); i++ {
		ref, home := w.Next()
		if ref == core.NoNode || !home && w.Cause == core.Pin {
			break
		}
		if !takesRequests(s.pool, ref) || s.isHeld(ref) {
			continue
		}
		homes++
		if !s.available(ref) {
			if !s.wasTried(ref) {
				full++
			}
			continue
		}
		c := choice{node: ref, why: why(&w, i, home, false)}
		if s.wants(ref) && s.belowLimit(ref) {
			return c, true
		}
		if l := cautiousLoad(s.pool, ref, 0, s.now); !ok || l < least {
			best = c
			if w.Cause != core.Pin {
				best.why = core.WhyLeast
			}
			least = l
			ok = true
		}
	}
	// A key that is only slow is served elsewhere rather than refused. One that fails would fill every
	// node, or the queue.
	if !ok && full > 0 && s.key.Standing == keyload.Failing && HasRoom(s.pool) {
		return choice{refusal: core.RefusedFailingKey}, true
	}
	return best, ok
}

// hasTriedItsHomes reports whether the key of a request is failing, and a retry would take it past its homes.
func hasTriedItsHomes(p *core.PoolView, a *core.Attempt, t *core.Tried) bool {
	key := p.Live.Keys.Get(keyload.Tag(a.Key))
	return t.N >= p.Table.Policy.Homes && key.Standing == keyload.Failing && isConfined(p, a.Key, key)
}
