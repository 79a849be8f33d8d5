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
	// maxSideRequest is the size up to which a request may be a side request. An agent's instructions and tools alone are larger.
	maxSideRequest = 8 << 10
)

// isSideRequest reports whether a request of size bytes only accompanies a turn with the same key, as a request for a
// title does. Otherwise the two requests may belong to parallel agents.
func isSideRequest(size, turn int64) bool {
	return size <= maxSideRequest && turn > 4*max(size, 1<<10)
}

// affinity holds the state by which a generation decides which free slots it may take.
type affinity struct {
	node       *core.Live // the usable node of its conversation, or nil
	history    int64      // the bytes that another node would have to process again
	waits      bool       // that node is at its hard limit, and the request waits for it
	queueBound float64    // the shortest queue of a usable node, for its weight, plus half a request; 0 until hasShortestQueue sets it

	followsSideRequest bool // the other requests of its key, if any, are side requests
}

// affinityWait returns how long a request waits for its own node before it takes a slot of n. Processing
// its history there delays the request itself and every other request at n.
func (s *search) affinityWait(n *core.NodeView) time.Duration {
	delayed := 1 + n.Live.InFlight.Load() + n.Live.Waiting.Load() + n.Live.PeerInFlight.Load()/1000
	return s.bounded(minAffinityWait + time.Duration(s.affinity.history>>10*delayed)*affinityWaitPerKiB)
}

// bounded shortens a wait so that time remains to find a slot before the queue's timeout.
func (s *search) bounded(d time.Duration) time.Duration {
	return min(d, s.pool.Settings.QueueTimeout/10*9)
}

func (s *search) waited() time.Duration {
	return s.now.Sub(cmp.Or(s.request.QueuedAt, s.now))
}

// waitsForOwn reports whether the request should wait if its node is full. A key that has a request
// in flight may stand for many conversations with the same beginning.
func (s *search) waitsForOwn() bool {
	awaitsSideRequest := s.affinity.followsSideRequest && s.waited() < minAffinityWait // a short prompt may have a long response
	sharesKey := s.keyLoad.InFlight > 0 && !awaitsSideRequest
	if s.request.Kind != core.Generation || sharesKey {
		return false
	}
	return s.request.QueuedAt != 0 || s.pool.Live.Waiting.Load() < int64(s.pool.Settings.QueueLen)
}

// mustLeaveSlot reports whether a generation may not take a free slot of n yet.
func (s *search) mustLeaveSlot(n *core.NodeView) bool {
	wanted := n.Live.Waiting.Load() > 0
	switch {
	case n.Live == s.affinity.node:
		return false
	case !wanted:
		return s.affinity.waits && s.waited() < s.affinityWait(n)
	}
	return s.waited() < s.affinityWait(n)+time.Duration(n.Live.LastWait.Load()) && (s.affinity.waits || !s.hasShortestQueue(n))
}

// hasShortestQueue reports whether n's queue, for its weight, is less than half a request longer than the shortest queue
// of the nodes that the request could use. New conversations count too, because they will return.
func (s *search) hasShortestQueue(n *core.NodeView) bool {
	queue := func(n *core.NodeView) float64 {
		requests := float64(n.Live.Waiting.Load()) + s.newKeys(n)
		return requests * core.WeightOne / float64(max(n.EffectiveWeight, 1))
	}
	if s.affinity.queueBound == 0 {
		s.affinity.queueBound = math.Inf(1)
		for i := range s.pool.Nodes {
			if s.usable(core.NodeRef(i)) {
				s.affinity.queueBound = min(s.affinity.queueBound, queue(&s.pool.Nodes[i])+0.5)
			}
		}
	}
	return queue(n) < s.affinity.queueBound
}

// noteWait records how long a request has waited for its own node.
func (s *search) noteWait(a *core.Attempt) {
	if wait := int64(s.waited()); a.Live == s.affinity.node && s.waitsForOwn() && a.Live.LastWait.Load() != wait {
		a.Live.LastWait.Store(wait)
	}
}
