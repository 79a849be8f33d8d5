package pick

import (
	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

// search holds what all kinds of pool need to choose the node of one attempt.
type search struct {
	pool    *core.PoolView
	request *Request
	key     *core.Key // nil if the request has none
	rnd     uint64
	now     mono.Time

	hash        core.KeyHash // of the key; random without one
	followsSlot bool         // there is a key, and it is neither pinned nor a moved group

	total    poolLoad
	keyLoad  keyload.Load // without this request; zero if the key is not counted
	confined bool         // the key has requests in flight, but has not earned more nodes than its homes; see isConfined
	ending   *core.Live   // the node of an attempt that would end first and free its slot, or nil

	affinity affinity
	passed   passedNodes
}

// passedNodes describes the nodes that take keys, and that a search has looked at. It decides what happens if none
// is available.
type passedNodes struct {
	any           bool
	full          bool         // an untried node is at its hard limit, and not in backoff
	fullInBackoff bool         // an untried node is at its hard limit, and in backoff
	inBackoff     core.NodeRef // the first untried node that is in backoff and below its hard limit, or NoNode
}

// locateKey sets hash and followsSlot.
func (s *search) locateKey() {
	if s.key == nil {
		s.hash = core.KeyHash(s.rnd)
		return
	}
	s.hash = HashOf(s.pool, s.key)
	s.followsSlot = s.pool.Table.Exception(s.hash) == nil
}

func (s *search) node(ref core.NodeRef) *core.NodeView { return &s.pool.Nodes[ref] }

// row returns the first nodes in the key's order. In a small pool, it ends with NoNode.
func (s *search) row() *core.Row { return s.pool.Table.Row(s.pool.Table.SlotOf(s.hash)) }

// wasTried reports whether the request has tried a node by its current path.
func (s *search) wasTried(ref core.NodeRef) bool {
	h := &s.request.History
	return h.NodesTried() > 0 && h.TriedPath(ref, s.node(ref).Via)
}

// usable reports whether a node takes keys, is not in backoff, and has not been tried.
func (s *search) usable(ref core.NodeRef) bool {
	return s.node(ref).InService(s.now) && !s.wasTried(ref)
}

// available reports whether a node is usable, and below its hard limit. It records the node in s.passed.
func (s *search) available(ref core.NodeRef) bool {
	n := s.node(ref)
	if !n.TakesKeys {
		return false
	}
	s.passed.any = true
	if s.wasTried(ref) {
		return false
	}
	switch inBackoff, full := n.Pauses(s.now), s.full(ref); {
	case !inBackoff && !full:
		return true
	case !inBackoff:
		s.passed.full = true
	case full:
		s.passed.fullInBackoff = true
	case s.passed.inBackoff == core.NoNode:
		s.passed.inBackoff = ref
	}
	return false
}

// wants reports whether a node admits the key. A retry also skips nodes that reject requests (refusal.go).
func (s *search) wants(ref core.NodeRef) bool {
	if !Admits(s.pool, ref, s.hash) {
		return false
	}
	return s.request.History.NodesTried() == 0 || !refusalsOf(s.node(ref).Live).count(s.now)
}

// Admits reports whether a key is among those that a node gets now. A node that is warming up,
// degraded or suspect gets only a share of its keys. The hash selects them, so the same keys
// stay as the share grows, and balancers agree.
func Admits(p *core.PoolView, ref core.NodeRef, k core.KeyHash) bool {
	// The upper half of the hash selects the slot, and so says little among the keys of one node.
	n := &p.Nodes[ref]
	return uint64(uint32(k))*uint64(p.Table.Roster[ref].Weight)>>32 < uint64(n.EffectiveWeight) && !n.Avoids.Has(k)
}
