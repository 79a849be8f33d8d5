package pick

import (
	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

// search holds the state for choosing the node of one attempt, including facts about the candidates
// seen so far.
type search struct {
	pool  *core.PoolView
	tried *core.Tried
	now   mono.Time

	total  poolLoad
	bySlot bool         // the key is known to have no exception
	key    keyload.Load // zero if the key is not counted

	hash     core.KeyHash // of the key, or random
	confined bool         // see isConfined
	anyShare bool         // no available node wants the key, so all are taken to

	// These fields apply in a pool that remembers keys; recall sets them.
	own        core.NodeRef // the key's node, if hasOwn
	hasOwn     bool         // the key has a node, and that node is in service
	prefersOwn bool         // the request has waited long enough to take another node, and still waits for its own
	mayPlace   bool         // the key need not go by the table
	ownSize    int64        // of the key's last body
	history    int64        // the larger of that body and this request's, which a move would cost
	leaves     *core.Live   // the node that the key is leaving to even out the load, or nil

	displaced bool // own is no longer in service
	adopts    bool // the chosen node is the result of adopter

	queueBound float64 // see hasShortestQueue; 0 until it is computed

	ending *core.Live // the node of an attempt that would end first and free its slot, or nil

	sawAvailable bool         // some candidate accepts new requests
	sawFull      bool         // some such candidate is at its hard limit, and not in backoff
	sawFullHeld  bool         // some such candidate is at its hard limit, and in backoff
	onHold       core.NodeRef // first such candidate that is in backoff and below its hard limit
}

// choice is either a node and the reason for choosing it, or a refusal.
type choice struct {
	node     core.NodeRef
	why      core.Why
	spilled  bool // overflowed past the homes because of load
	refusal  core.Refusal
	onlyNode bool // the refusal is because of node, and no other node will do
}

// suspectPathAfter is the number of unreachable nodes after which a request prefers a node that a peer
// reaches. This balancer's own network is then the likely cause, and each further node would cost a second.
const suspectPathAfter = 2

func (s *search) choose(k *core.Key, rnd uint64) choice {
	s.sawAvailable, s.sawFull, s.sawFullHeld, s.onHold = false, false, false, core.NoNode
	if s.tried.N == core.MaxTries && s.ending == nil && WaitsForOutage(s.pool, s.tried) {
		return choice{refusal: core.RefusedEmpty}
	}
	if s.tried.Unacked >= suspectPathAfter && s.tried.Via == nil && s.pool.Table.Policy.Owner == core.Shared && !s.pool.KeepsSessions() {
		hash := core.KeyHash(rnd)
		if k != nil {
			hash = HashOf(s.pool, k)
		}
		if ref := s.firstRelayed(hash); ref != core.NoNode {
			return choice{node: ref, why: core.WhySuccessor}
		}
	}
	if k == nil {
		return s.chooseWithoutKey(rnd)
	}
	if s.pool.Table.Policy.Owner == core.Shared {
		return s.chooseHome(k, rnd)
	}
	return s.chooseOwner(HashOf(s.pool, k))
}

// HashOf returns the hash of a key, and computes it if it is 0.
func HashOf(p *core.PoolView, k *core.Key) core.KeyHash {
	if k.Hash == 0 {
		k.Hash = p.Table.Hash.Sum(k.Bytes)
	}
	return k.Hash
}

// wasTried reports whether a node has already been tried. It does not count if there is now a
// different path to it. Only the last attempt's path is recorded; after a direct one, the earlier
// attempts are taken to have been direct too.
func (s *search) wasTried(ref core.NodeRef) bool {
	t := s.tried
	if !t.Has(ref) {
		return false
	}
	via := s.pool.Nodes[ref].Via
	if t.Refs[t.N-1] == ref {
		return t.Via == via
	}
	return via == nil || t.Via != nil
}

// available reports whether a node can be chosen: it accepts requests, has not been tried, is not
// in backoff, and is below its hard limit.
func (s *search) available(ref core.NodeRef) bool {
	if !takesRequests(s.pool, ref) {
		return false
	}
	s.sawAvailable = true
	if s.wasTried(ref) {
		return false
	}
	held := s.isHeld(ref)
	full := s.full(ref)
	switch {
	case !held && !full:
		return true
	case !held:
		s.sawFull = true
	case full:
		s.sawFullHeld = true
	case s.onHold == core.NoNode:
		s.onHold = ref
	}
	return false
}

// isHeld reports whether a node is in backoff. A hold does not apply to a relayed path.
func (s *search) isHeld(ref core.NodeRef) bool {
	n := &s.pool.Nodes[ref]
	return n.Via == nil && n.Live.BackoffUntil.Load() > s.now
}

// chooseHome chooses one of a hot key's homes, or else the node of a session or by the pool's memory,
// or else the key's first candidate that is below its limit, or else the least loaded candidate.
func (s *search) chooseHome(key *core.Key, rnd uint64) choice {
	p, k := s.pool, HashOf(s.pool, key)
	s.hash = k
	if s.bySlot {
		if key.Stays { // unlike a session, it leaves a draining node at once
			if s.hasOwn && takesRequests(p, s.own) && s.hasSessions(s.own) {
				return s.chooseOrWait(s.own, core.WhyRemembered)
			}
			if c, ok := s.chooseByTable(key, false); ok {
				return c
			}
		}
		o := orderOf(p.Table, k)
		if key.Loose {
			if ref := s.chooseInstance(&o); ref != core.NoNode {
				return choice{node: ref, why: core.WhyBalance}
			}
		}
		if homes := hotHomes(p, s.total, s.key, s.confined); homes > 1 {
			if ref := s.chooseHot(&o, homes, rnd); ref != core.NoNode {
				return choice{node: ref, why: core.WhyHot}
			}
		}
		if p.KeepsSessions() {
			if c, ok := s.chooseSession(&o, key); ok {
				return c
			}
		} else if p.Settings.Remember > 0 {
			if c, ok := s.chooseRemembered(&o); ok {
				return c
			}
		}
		if ref := o.row[0]; ref != core.NoNode && s.available(ref) && s.wants(ref) && s.belowLimit(ref) {
			return choice{node: ref, why: core.WhyHome} // the usual case, without the cost of a walk
		}
	}
	w := p.Table.Walk(k)
	if s.confined || w.Cause == core.Pin {
		if c, ok := s.chooseWithinHomes(w); ok {
			return c
		}
	}
	return s.chooseInOrder(w)
}

// chooseInOrder chooses the first candidate that wants the key and is below its limit, or else the
// least loaded one.
func (s *search) chooseInOrder(w core.Walk) choice {
	p := s.pool
	wanted := false
	homeFull := false // a home is at a limit
	leastBusy, leastLoad, leastHome := core.NoNode, 0.0, false
	for i := 0; ; i++ {
		ref, home := w.Next()
		if ref == core.NoNode {
			break
		}
		if !s.available(ref) {
			homeFull = homeFull || home && s.sawFull
			continue
		}
		if s.wants(ref) {
			if s.belowLimit(ref) {
				return choice{node: ref, why: why(&w, i, home, homeFull), spilled: homeFull && !home}
			}
			wanted = true
			homeFull = homeFull || home
		}
		if load := cautiousLoad(p, ref, 0, s.now); leastBusy == core.NoNode || load < leastLoad {
			leastBusy, leastLoad, leastHome = ref, load, home
		}
	}
	switch {
	case leastBusy == core.NoNode:
		return s.lastResort(s.hash)
	case !wanted:
		s.anyShare = true
		s.sawFull = false
		return s.chooseInOrder(p.Table.Walk(s.hash))
	}
	return choice{node: leastBusy, why: core.WhyLeast, spilled: !leastHome}
}

// why returns the reason for choosing the ith candidate of a walk.
func why(w *core.Walk, i int, home, homeFull bool) core.Why {
	switch {
	case !home && homeFull:
		return core.WhySpill
	case !home:
		return core.WhySuccessor
	case w.Cause == core.Pin:
		return core.WhyPin
	case w.Cause != 0:
		return core.WhyMoved
	case i > 0:
		return core.WhyNextHome
	}
	return core.WhyHome
}

// chooseWithoutKey chooses the least loaded of two or more nodes for a request without a key (the power of
// two choices: Mitzenmacher, 2001). They are the first of a random slot, which respects their weights.
func (s *search) chooseWithoutKey(rnd uint64) choice {
	s.hash = core.KeyHash(rnd)
	few := 2
	if s.pool.KeepsSessions() {
		few = core.RowLen // the request may begin a session, which cannot leave a busy node later
	}
	if ref := s.leastBusy(new(orderOf(s.pool.Table, s.hash)), few); ref != core.NoNode {
		return choice{node: ref, why: core.WhyBalance}
	}
	c := s.chooseInOrder(s.pool.Table.Walk(s.hash))
	if c.why != core.WhyPanic {
		c.why = core.WhyBalance
		c.spilled = false
	}
	return c
}

// chooseOwner chooses a key's first home or, if the balancers agree that the home has failed, the
// first successor. This balancer's local view of the node's health is ignored, because two owners
// would be worse than none. After a failed attempt, the key waits until the balancers agree on a
// successor or on an untried path to the owner.
func (s *search) chooseOwner(k core.KeyHash) choice {
	p := s.pool
	if p.Minority {
		if p.MajorityInDoubt {
			return choice{refusal: core.RefusedOwnerInDoubt}
		}
		return choice{refusal: core.RefusedOwner}
	}
	w := p.Table.Walk(k)
	last, lastWhy := core.NoNode, core.WhyPanic // falls back to the first home if all nodes have failed
	for i := 0; ; i++ {
		ref, home := w.Next()
		if ref == core.NoNode {
			break
		}
		if n := &p.Table.Roster[ref]; n.Weight == 0 || n.Closed {
			continue
		}
		if !p.Liveness.IsDead(ref) {
			last, lastWhy = ref, why(&w, i, home, false)
			break
		}
		if last == core.NoNode {
			last = ref
		}
	}
	if last == core.NoNode || lastWhy == core.WhyPanic && p.Settings.RefuseUnhealthy {
		return choice{refusal: core.RefusedEmpty}
	}
	n := &p.Nodes[last]
	tried := s.tried.Has(last) && s.tried.Via == n.Via
	tried = tried || n.Unannounced || n.Addr == "" // its keys wait for the next table, or for its address
	switch {
	case lastWhy != core.WhyPanic && p.Table.Policy.HoldFor > 0 && (tried || n.Via == nil && n.Live.BackoffUntil.Load() > s.now):
		return choice{refusal: core.RefusedOwnerInDoubt}
	case tried:
		return choice{refusal: core.RefusedOwner}
	case s.full(last):
		return choice{node: last, refusal: core.RefusedFull, onlyNode: true}
	}
	return choice{node: last, why: lastWhy}
}

// firstRelayed returns the key's first candidate that is reachable only through a peer, or NoNode.
func (s *search) firstRelayed(k core.KeyHash) core.NodeRef {
	p := s.pool
	w := p.Table.Walk(k)
	for {
		ref, _ := w.Next()
		if ref == core.NoNode {
			return ref
		}
		n, r := &p.Nodes[ref], &p.Table.Roster[ref]
		if n.Via != nil && n.EffectiveWeight == 0 && !n.Unannounced && r.Weight > 0 && !r.Closed && !p.Liveness.IsDead(ref) && !s.wasTried(ref) && !s.full(ref) {
			return ref
		}
	}
}

// lastResort handles a search that found no available node. It prefers a node that is reachable
// through a peer, and then a node in backoff. If no node accepts requests at all, the health data may
// be wrong about all of them (Envoy calls this panic mode). Unless the pool forbids it, the nodes
// are then tried in the key's order, except for those that are draining or down.
func (s *search) lastResort(k core.KeyHash) choice {
	if s.sawFull {
		return choice{refusal: core.RefusedFull}
	}
	ref := s.firstRelayed(k)
	switch {
	case ref != core.NoNode:
		return choice{node: ref, why: core.WhySuccessor}
	case s.sawAvailable && s.avoidsHeld():
		return choice{refusal: core.RefusedEmpty}
	case s.onHold != core.NoNode:
		return choice{node: s.onHold, why: core.WhyPanic}
	case s.sawFullHeld:
		return choice{refusal: core.RefusedFull}
	case s.sawAvailable:
		return choice{refusal: core.RefusedTried}
	case s.pool.Settings.RefuseUnhealthy:
		return choice{refusal: core.RefusedEmpty}
	}
	p, end := s.pool, choice{refusal: core.RefusedEmpty}
	w := p.Table.Walk(k)
	for {
		ref, _ := w.Next()
		if ref == core.NoNode {
			return end
		}
		n := &p.Table.Roster[ref]
		switch {
		case n.Weight == 0 || n.Closed || p.Nodes[ref].Unannounced:
		case s.avoidsHeld() && (s.tried.Has(ref) || s.isHeld(ref)):
		case s.tried.Has(ref):
			if end.refusal == core.RefusedEmpty {
				end.refusal = core.RefusedTried
			}
		case s.full(ref):
			end.refusal = core.RefusedFull
		default:
			return choice{node: ref, why: core.WhyPanic}
		}
	}
}
