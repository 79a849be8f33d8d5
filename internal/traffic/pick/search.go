package pick

import (
	"math/bits"

	"roost"
	"roost/internal/format/keyload"
)

// search holds the state for choosing the node of one attempt, including facts about the candidates
// seen so far.
type search struct {
	pool  *roost.PoolView
	tried *roost.Tried
	now   int64

	total  poolLoad
	bySlot bool         // the key is known to have no exception
	key    keyload.Load // zero if the key is not counted
	limits limits       // computed on first use

	ending *roost.Live // the node of an attempt that would end first and free its slot, or nil

	sawAvailable bool          // some candidate accepts new requests
	sawFull      bool          // some such candidate is at its hard limit, and not on hold
	sawFullHeld  bool          // some such candidate is at its hard limit, and on hold
	onHold       roost.NodeRef // first such candidate that is on hold and below its hard limit
}

// choice is either a node and the reason for choosing it, or a refusal.
type choice struct {
	node    roost.NodeRef
	why     roost.Why
	spilled bool // overflowed past the homes because of load
	refusal roost.Refusal
}

func (s *search) choose(k *roost.Key, rnd uint64) choice {
	s.sawAvailable, s.sawFull, s.sawFullHeld, s.onHold = false, false, false, roost.NoNode
	if k == nil {
		return s.chooseWithoutKey(rnd)
	}
	if s.pool.Table.Policy.Owner == roost.Shared {
		return s.chooseHome(hashOf(s.pool, k), rnd)
	}
	return s.chooseOwner(hashOf(s.pool, k))
}

func hashOf(p *roost.PoolView, k *roost.Key) roost.KeyHash {
	if k.Hash == 0 {
		k.Hash = p.Table.Hash.Sum(k.Bytes)
	}
	return k.Hash
}

// wasTried reports whether a node has already been tried. The most recently tried node does not
// count if there is now a different path to it.
func (s *search) wasTried(ref roost.NodeRef) bool {
	return s.tried.Has(ref) && (s.tried.Refs[s.tried.N-1] != ref || s.tried.Via == s.pool.Nodes[ref].Via)
}

// available reports whether a node can be chosen: it accepts requests, has not been tried, is not
// on hold, and is below its hard limit.
func (s *search) available(ref roost.NodeRef) bool {
	n := &s.pool.Nodes[ref]
	if !takesRequests(s.pool, ref) {
		return false
	}
	s.sawAvailable = true
	if s.wasTried(ref) {
		return false
	}
	held := n.Via == nil && n.Live.HoldUntil.Load() > s.now // a hold does not apply to a relayed path
	full := s.full(n, n.Weight)
	switch {
	case !held && !full:
		return true
	case !held:
		s.sawFull = true
	case full:
		s.sawFullHeld = true
	case s.onHold == roost.NoNode:
		s.onHold = ref
	}
	return false
}

// chooseHome chooses one of a hot key's homes, or else a node by the pool's memory, or else the key's
// first candidate that is below its limit, or else the least loaded candidate.
func (s *search) chooseHome(k roost.KeyHash, rnd uint64) choice {
	p := s.pool
	if s.bySlot {
		o := orderOf(p.Table, k)
		if homes := hotHomes(p, s.total, s.key); homes > 1 {
			if ref := s.chooseHot(&o, homes, rnd); ref != roost.NoNode {
				return choice{node: ref, why: roost.WhyHot}
			}
		}
		if p.Settings.Remember > 0 {
			if c := s.chooseRemembered(&o, k); c.node != roost.NoNode {
				return c
			}
		}
		if ref := o.row[0]; ref != roost.NoNode && s.available(ref) && s.belowLimit(ref) {
			return choice{node: ref, why: roost.WhyHome} // the usual case, without the cost of a walk
		}
	}
	w := p.Table.Walk(k)
	homeFull := false // a home is at a limit
	leastBusy, leastLoad, leastHome := roost.NoNode, 0.0, false
	for i := 0; ; i++ {
		ref, home := w.Next()
		if ref == roost.NoNode {
			break
		}
		if !s.available(ref) {
			homeFull = homeFull || home && s.sawFull
			continue
		}
		if s.belowLimit(ref) {
			return choice{node: ref, why: why(&w, i, home, homeFull), spilled: homeFull && !home}
		}
		homeFull = homeFull || home
		if load := load(p, ref, 0, s.now); leastBusy == roost.NoNode || load < leastLoad {
			leastBusy, leastLoad, leastHome = ref, load, home
		}
	}
	if leastBusy != roost.NoNode {
		return choice{node: leastBusy, why: roost.WhyLeast, spilled: !leastHome}
	}
	return s.lastResort(k)
}

// why returns the reason for choosing the ith candidate of a walk.
func why(w *roost.Walk, i int, home, homeFull bool) roost.Why {
	switch {
	case !home && homeFull:
		return roost.WhySpill
	case !home:
		return roost.WhySuccessor
	case w.Cause == roost.Pin:
		return roost.WhyPin
	case w.Cause != 0:
		return roost.WhyMoved
	case i > 0:
		return roost.WhyNextHome
	}
	return roost.WhyHome
}

// chooseWithoutKey chooses the less loaded of two random nodes for a request without a key (the
// power of two choices: Mitzenmacher, 2001). The nodes are drawn as the homes of random slots,
// which respects their weights and needs no separate list.
func (s *search) chooseWithoutKey(rnd uint64) choice {
	a := s.randomNode(rnd, roost.NoNode)
	if a == roost.NoNode {
		return s.lastResort(roost.KeyHash(rnd))
	}
	b := s.randomNode(bits.RotateLeft64(rnd, 32), a)
	if b != roost.NoNode && load(s.pool, b, 0, s.now) < load(s.pool, a, 0, s.now) {
		a = b
	}
	return choice{node: a, why: roost.WhyBalance}
}

// randomNode returns the first available candidate of a random slot, other than avoid.
func (s *search) randomNode(rnd uint64, avoid roost.NodeRef) roost.NodeRef {
	w := s.pool.Table.Walk(roost.KeyHash(rnd))
	for {
		ref, _ := w.Next()
		if ref == roost.NoNode || ref != avoid && s.available(ref) {
			return ref
		}
	}
}

// chooseOwner chooses a key's first home or, if the balancers agree that the home has failed, the
// first successor. This balancer's local view of the node's health is ignored, because two owners
// would be worse than none. After a failed attempt, the key waits until the balancers agree on a
// successor or on an untried path to the owner.
func (s *search) chooseOwner(k roost.KeyHash) choice {
	p := s.pool
	if p.Minority {
		return choice{refusal: roost.RefusedOwner}
	}
	w := p.Table.Walk(k)
	last, lastWhy := roost.NoNode, roost.WhyPanic // falls back to the first home if all nodes have failed
	for i := 0; ; i++ {
		ref, home := w.Next()
		if ref == roost.NoNode {
			break
		}
		if n := &p.Table.Roster[ref]; n.Share == 0 || n.Closed {
			continue
		}
		if !p.Liveness.IsDead(ref) {
			last, lastWhy = ref, why(&w, i, home, false)
			break
		}
		if last == roost.NoNode {
			last = ref
		}
	}
	if last == roost.NoNode || lastWhy == roost.WhyPanic && p.Settings.NoTry {
		return choice{refusal: roost.RefusedEmpty}
	}
	n := &p.Nodes[last]
	tried := s.tried.Has(last) && s.tried.Via == n.Via
	tried = tried || n.Barred // its keys wait for the next table
	switch {
	case lastWhy != roost.WhyPanic && p.Table.Policy.HoldFor > 0 && (tried || n.Via == nil && n.Live.HoldUntil.Load() > s.now):
		return choice{refusal: roost.RefusedForNow}
	case tried:
		return choice{refusal: roost.RefusedOwner}
	case s.full(n, p.Table.Roster[last].Share):
		return choice{refusal: roost.RefusedFull}
	}
	return choice{node: last, why: lastWhy}
}

// firstRelayed returns the key's first candidate that is reachable only through a peer, or NoNode.
func (s *search) firstRelayed(k roost.KeyHash) roost.NodeRef {
	p := s.pool
	w := p.Table.Walk(k)
	for {
		ref, _ := w.Next()
		if ref == roost.NoNode {
			return ref
		}
		n, r := &p.Nodes[ref], &p.Table.Roster[ref]
		if n.Via != nil && n.Weight == 0 && !n.Barred && r.Share > 0 && !r.Closed && !p.Liveness.IsDead(ref) && !s.wasTried(ref) && !s.full(n, r.Share) {
			return ref
		}
	}
}

// lastResort handles a search that found no available node. It prefers a node that is reachable
// through a peer, and then a node on hold. If no node accepts requests at all, the health data may
// be wrong about all of them (Envoy calls this panic mode). Unless the pool forbids it, the nodes
// are then tried in the key's order, except for those that are draining or down.
func (s *search) lastResort(k roost.KeyHash) choice {
	if s.sawFull {
		return choice{refusal: roost.RefusedFull}
	}
	ref := s.firstRelayed(k)
	switch {
	case ref != roost.NoNode:
		return choice{node: ref, why: roost.WhySuccessor}
	case s.onHold != roost.NoNode:
		return choice{node: s.onHold, why: roost.WhyPanic}
	case s.sawFullHeld:
		return choice{refusal: roost.RefusedFull}
	case s.sawAvailable:
		return choice{refusal: roost.RefusedTried}
	case s.pool.Settings.NoTry:
		return choice{refusal: roost.RefusedEmpty}
	}
	p, end := s.pool, choice{refusal: roost.RefusedEmpty}
	w := p.Table.Walk(k)
	for {
		ref, _ := w.Next()
		if ref == roost.NoNode {
			return end
		}
		n := &p.Table.Roster[ref]
		switch {
		case n.Share == 0 || n.Closed || p.Nodes[ref].Barred:
		case s.tried.Has(ref):
			if end.refusal == roost.RefusedEmpty {
				end.refusal = roost.RefusedTried
			}
		case s.full(&p.Nodes[ref], n.Share):
			end.refusal = roost.RefusedFull
		default:
			return choice{node: ref, why: roost.WhyPanic}
		}
	}
}
