package pick

import (
	"cmp"
	"math"
	"time"

	"roost/internal/core"
)

// A generation whose node is at its hard limit waits for that node, even if another has room, because
// any other node would have to process the whole history again.
//
//   - After affinityWait, the request also takes a slot for which no request waits.
//   - It takes a slot from another node's queue once it has waited longer than those requests do, by
//     its affinityWait. A fixed bound would scatter all conversations whenever all waits exceed it.
//   - A request without a node takes any slot for which no request waits, and the slots of the nodes
//     with the shortest queue. New conversations thus even out the queues.
//
// The queues are those of this balancer. The constants were chosen with the replay in bench/replay, where
// shorter waits raised both the prefilled tokens and the time to the first token.

const (
	minAffinityWait = 3 * time.Second
	// affinityWaitPerKiB is the time in which a busy server processes a KiB of prompt, about 250 tokens.
	affinityWaitPerKiB = 100 * time.Millisecond
)

// affinityWait returns how long a request waits for its own node before it takes a slot of n. Processing
// its history there delays the request itself and every other request at n.
func (s *search) affinityWait(n *core.NodeView) time.Duration {
	delayed := 1 + n.Live.InFlight.Load() + n.Live.Waiting.Load() + n.Live.PeerInFlight.Load()/1000
	return s.bounded(minAffinityWait + time.Duration(s.history>>10*delayed)*affinityWaitPerKiB)
}

// bounded shortens a wait so that time remains to find a slot before the queue's timeout.
func (s *search) bounded(d time.Duration) time.Duration {
	return min(d, s.pool.Settings.QueueTimeout/10*9)
}

func (s *search) waited() time.Duration {
	return s.now.Sub(cmp.Or(s.tried.QueuedAt, s.now))
}

// waitsForOwn reports whether the request should wait if its node is full. A key that has a request
// in flight may stand for many conversations with the same beginning.
func (s *search) waitsForOwn() bool {
	return s.tried.Kind == core.Generation && s.key.InFlight == 0 &&
		(s.tried.QueuedAt != 0 || s.pool.Live.Waiting.Load() < int64(s.pool.Settings.QueueLen))
}

// avoidsHeld reports whether the request waits for a hold to end, rather than try the node anyway. A
// generation may wait for minutes, and would make too many attempts.
func (s *search) avoidsHeld() bool {
	return s.tried.Kind == core.Generation && s.pool.Settings.MaxTries > 1 && WaitsForOutage(s.pool, s.tried)
}

// WaitsForOutage reports whether a request should join the queue after RefusedEmpty, and [Rest] there.
// A generation outwaits PoolView.RecentlyUp, because loading a model takes minutes.
func WaitsForOutage(p *core.PoolView, t *core.Tried) bool {
	set := &p.Settings
	return set.QueueLen > 0 && set.Fallback == "" &&
		(p.RecentlyUp && t.Attempts == 0 || set.MaxTries > 1 && (p.RecentlyUp || t.Kind == core.Generation))
}

// foundDown reports whether an attempt that ended with f could not connect to its node.
func foundDown(a *core.Attempt, f core.Fault) bool {
	return f >= core.FaultRefused && f <= core.FaultResolve && a.Addr != ""
}

// Rest makes all nodes eligible again for a request that waits for one to come up. It returns the least
// time until the next attempt.
func Rest(t *core.Tried) time.Duration {
	if t.N == 0 {
		return 0
	}
	t.N = 0
	return 250 * time.Millisecond
}

// mustLeaveSlot reports whether a generation may not take a free slot of n yet.
func (s *search) mustLeaveSlot(n *core.NodeView) bool {
	wanted := n.Live.Waiting.Load() > 0
	switch {
	case s.hasOwn && s.pool.Nodes[s.own].Live == n.Live:
		return false
	case !wanted:
		return s.prefersOwn && s.waited() < s.affinityWait(n)
	}
	return s.waited() < s.affinityWait(n)+time.Duration(n.Live.LastWait.Load()) && (s.prefersOwn || !s.hasShortestQueue(n))
}

// hasShortestQueue reports whether no node that the request could use has a queue that is shorter than
// that of n by half a request, for its weight. New conversations count too, because they will return.
func (s *search) hasShortestQueue(n *core.NodeView) bool {
	queue := func(n *core.NodeView) float64 {
		requests := float64(n.Live.Waiting.Load()) + s.newKeys(n)
		return requests * core.WeightOne / float64(max(n.EffectiveWeight, 1))
	}
	if s.queueBound == 0 {
		s.queueBound = math.Inf(1)
		for i := range s.pool.Nodes {
			if ref := core.NodeRef(i); takesRequests(s.pool, ref) && !s.wasTried(ref) && !s.isHeld(ref) {
				s.queueBound = min(s.queueBound, queue(&s.pool.Nodes[i])+0.5)
			}
		}
	}
	return queue(n) < s.queueBound
}

// noteWait records how long a request has waited for its own node.
func (s *search) noteWait(a *core.Attempt) {
	if wait := int64(s.waited()); s.waitsForOwn() && s.hasOwn && a.Node == s.own && a.Live.LastWait.Load() != wait {
		a.Live.LastWait.Store(wait)
	}
}
