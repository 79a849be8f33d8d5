package pick

import (
	"math"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/core/keyload"
)

// bytesPerRequest is the amount of new body data that makes a node as busy as one request in flight.
// It is about 2,000 tokens of a prompt, which a language model must process before it can respond.
const bytesPerRequest = 8 << 10

// maxNewKeys caps a node's count of new conversations. With many short ones all nodes reach it, and only their loads differ.
const maxNewKeys = 8

func (s *search) newKeys(n *core.NodeView) float64 {
	return float64(min(s.pool.NewKeys(n.Live, s.now), maxNewKeys))
}

// ownLoad returns the load by which a key is spread. A remembered key is hot only while it has many
// requests in flight, because an agent sends requests for titles and summaries beside its turns.
func ownLoad(p *core.PoolView, key keyload.Load) keyload.Load {
	if p.RemembersKeys() && key.InFlight < max(int(p.Table.Policy.WalkFloor), 2) {
		key.Homes = 0
	}
	return key
}

// recall looks up the node of a remembered key. If that node should give up a key of this size, the
// key becomes a new one.
func (s *search) recall(k *core.Key) {
	m, ok := choices.Of(s.pool)
	if !ok {
		return
	}
	c := m.Get(k.Hash, s.now)
	s.mayPlace = c.Free || c.Found && !m.ByTable()
	if c.Node == core.NoNode || !takesRequests(s.pool, c.Node) || s.wasTried(c.Node) || s.isHeld(c.Node) {
		s.own = c.Node
		s.displaced = c.Found && c.Node != core.NoNode
		return
	}
	history := max(c.Size, int64(k.Size))
	isTurn := s.key.InFlight == 0 && s.tried.Kind != core.Query && s.tried.QueuedAt == 0
	if live := s.pool.Nodes[c.Node].Live; isTurn && s.mayPlace && takeMove(live, history) {
		m.Unbind(k.Hash, s.now)
		s.leaves = live
		return
	}
	s.own = c.Node
	s.hasOwn = true
	s.ownSize = c.Size
	s.history = history
}

// takeMove reports whether a key with a history of size bytes should leave an overloaded node. Each
// larger one raises the bound by a quarter, so the key that moves is among the smallest.
func takeMove(l *core.Live, size int64) bool {
	bound := l.MoveUpTo.Load()
	switch {
	case bound <= 0:
		return false
	case size > bound:
		l.MoveUpTo.CompareAndSwap(bound, bound+bound/4)
		return false
	}
	return l.MoveUpTo.CompareAndSwap(bound, -bound)
}

// chooseRemembered chooses the node of a key's last request, or else the least busy candidate. ok is
// false if the key must go by the table.
func (s *search) chooseRemembered(o *order) (_ choice, ok bool) {
	if s.hasOwn && s.belowLimit(s.own) {
		if s.available(s.own) {
			return choice{node: s.own, why: core.WhyRemembered}, true
		}
		if s.waitsForOwn() && s.waited() < s.bounded(minAffinityWait) {
			return choice{node: s.own, refusal: core.RefusedFull, onlyNode: true}, true
		}
		s.prefersOwn = s.waitsForOwn()
	}
	if !s.mayPlace {
		return choice{}, false
	}
	ref := core.NoNode
	if s.displaced {
		ref = s.adopter(s.own)
	}
	if ref == core.NoNode {
		ref = s.leastBusy(o, core.RowLen)
	}
	return choice{node: ref, why: core.WhyLeastBusy}, ref != core.NoNode
}

// leastBusy returns the least busy node in a key's row that is below its limit, or NoNode. It compares only
// a few if those have several requests each, because one more then matters little. Ties go
// to the node with the fewest recent new keys. In an idle pool they go to the earliest, so that all
// balancers agree. The loads that other balancers report count only toward the limit. They are
// seconds old, and would make all balancers choose the same node.
func (s *search) leastBusy(o *order, few int) core.NodeRef {
	best, least := s.leastBusyInstance(o), math.Inf(1)
	if best != core.NoNode {
		return best
	}
	for _, ref := range o.row {
		if ref == core.NoNode || !s.available(ref) || !s.wants(ref) || s.pool.Nodes[ref].Live == s.leaves {
			continue
		}
		if busy := s.busyness(ref); busy < least && s.belowLimit(ref) {
			best, least = ref, busy
		}
		if few--; least == 0 || few <= 0 && least*core.WeightOne >= core.DefaultWalkFloor {
			break
		}
	}
	return best
}

// busyness returns a node's load, with the keys that it has just taken.
func (s *search) busyness(ref core.NodeRef) float64 {
	n := &s.pool.Nodes[ref]
	busy := load(s.pool, ref, 0, s.now) + float64(n.Live.NewBytes.Load())/bytesPerRequest/float64(n.EffectiveWeight)
	if s.pool.KeepsSessions() {
		return busy + s.pool.SessionLoad(n, s.now)
	} else if s.total.own > 1 {
		busy += s.newKeys(n) / (2 * maxNewKeys) / float64(n.EffectiveWeight)
	}
	return busy
}

// remember records the node of an attempt, and counts the part of the request's body that is new to
// that node. It does not wait for the response, because concurrent requests and other balancers need
// the record; [Responded] removes it if the node refuses.
func (s *search) remember(a *core.Attempt, why core.Why, size int64) {
	m, ok := choices.Of(s.pool)
	switch {
	case !ok || s.tried.Kind == core.Query:
		return
	case s.hasOwn && s.key.InFlight > 0 && size>>10 <= s.ownSize>>10:
		// A smaller request beside another one does not carry the conversation's history.
	case why == core.WhyPanic || a.Try > 0:
		s.tried.Binds = true // otherwise a short outage of all nodes would move every key
	default:
		size = m.Put(a.Key, a.Node, size, s.now)
	}
	a.NewKiB = uint16(min(size>>10, math.MaxUint16))
	a.Live.NewBytes.Add(int64(a.NewKiB) << 10)
}

// BodyBegan records that the first byte of the response body has arrived, so the node has processed
// the request's body. It may be called repeatedly, and Release calls it.
func BodyBegan(a *core.Attempt) {
	if a.NewKiB != 0 {
		a.Live.NewBytes.Add(-int64(a.NewKiB) << 10)
		a.NewKiB = 0
	}
}
