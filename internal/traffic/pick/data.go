package pick

import (
	"roost/internal/core"
)

// In a pool that keeps data, a key has one node: the node of its pin, or else its shard. The key never uses another node. A
// request goes through these steps:
//
//  1. A balancer that may lack some pins refuses the request. For the first 3 s, the request waits instead.
//  2. The request waits for up to hold_for, and is then refused, if the node is absent, draining or down, or if the
//     balancers agree that it has failed.
//  3. If all nodes in service have failed, the checks may be wrong, so the request tries its node anyway, except
//     with fallback: refuse.
//  4. Otherwise the node is treated as a room's owner: the request waits while the node is out of reach or at its hard
//     limit (rules 4 to 6 in room.go).

func chooseForData(s *search) choice {
	p := s.pool
	if p.Minority {
		return refuseInMinority(p)
	}
	w := p.Table.Walk(s.hash)
	ref, _ := w.Next()
	switch n := s.node(ref); {
	case n.MayOwn:
		return s.chooseOwner(ref, whyAt(&w, 0, true))
	case n.LastResort && p.ActiveNodes == 0 && !p.Settings.RefuseUnhealthy:
		return s.chooseOwner(ref, core.WhyLastResort)
	case p.Table.Policy.HoldFor > 0:
		return noNode(core.OwnerUndecided)
	}
	return noNode(core.OwnerUnreachable)
}
