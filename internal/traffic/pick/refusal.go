package pick

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick/retry"
)

// In this file, a refusal is a response by which a node rejects a request, such as a 429 (see refusalWeight). It is
// not a refused connection.
//
// A node that rejects requests at once has none in flight, so it would look the least busy. Its
// refusals therefore count as load, until it accepts a request or they have faded.

const (
	// refusalFades is the time over which the load of a refusal falls to zero. In a busy pool the node
	// is tried again after half of that time.
	refusalFades = 10 * time.Second
	// refusing is the weight from which refusals count as load.
	refusing = 3
	// acceptsAfter is the time without a refusal after which a retry at a node is free. In a saturated
	// pool, it bounds the free retries that are rejected again.
	acceptsAfter = time.Second
)

// refusals is the value of Live.Refusals: the time of the last refusal in milliseconds, and in
// the lowest two bits the sum of the weights, up to refusing.
type refusals uint64

func refusalsOf(l *core.Live) refusals { return refusals(l.Refusals.Load()) }

func (r refusals) weight() int { return int(r & 3) }

// left returns the part of the load that has not faded, from 0 to 1.
func (r refusals) left(now mono.Time) float64 {
	return max(0, 1-float64(r.age(now))/float64(refusalFades))
}

func (r refusals) age(now mono.Time) time.Duration {
	return now.Sub(mono.Time(time.Duration(r>>2) * time.Millisecond)).Abs()
}

// anotherAccepts reports whether some node that the request has not tried takes keys, and has rejected no request lately.
func anotherAccepts(p *core.PoolView, h *retry.History, now mono.Time) bool {
	for i := range p.Nodes {
		if p.Nodes[i].TakesKeys && refusalsOf(p.Nodes[i].Live).accepts(now) && !h.Tried(core.NodeRef(i)) {
			return true
		}
	}
	return false
}

// accepts reports whether the node has rejected no request lately.
func (r refusals) accepts(now mono.Time) bool { return !r.count(now) && r.age(now) >= acceptsAfter }

// count reports whether the refusals count as load.
func (r refusals) count(now mono.Time) bool { return r.weight() >= refusing && r.left(now) > 0 }

// load returns the number of requests in flight that stands for the refusals of n. It begins at twice
// the mean, so that one refusal is enough however busy the other nodes are.
func (r refusals) load(p *core.PoolView, n *core.NodeView, now mono.Time) float64 {
	mean := float64(p.Live.InFlight.Load()) * float64(n.EffectiveWeight) / float64(max(p.EffectiveWeight, 1))
	return 2 * (mean + 1) * r.left(now)
}

// isFull reports whether a response means that the node had no room for the request.
func isFull(status uint16, busy bool) bool { return busy || status == 429 }

// refusalWeight returns how strongly a response suggests that its node would reject other requests.
// Most errors are caused by their request, so they count only if the node was chosen for its low load.
func refusalWeight(why core.Why, o *core.Outcome) int {
	switch {
	case isFull(o.Status, o.Busy), why == core.WhyLeastBusy:
		return refusing
	case o.Status == 404 && (why == core.WhyBalance || why == core.WhyHot):
		return 1
	}
	return 0
}

// noteResponse updates the refusals of the node that has sent a response.
func noteResponse(a *core.Attempt, o *core.Outcome, now mono.Time) {
	old := refusalsOf(a.Live)
	if o.Status < 400 && old.weight() != 0 {
		a.Live.Refusals.Store(uint64(old &^ 3))
	} else if weight := refusalWeight(a.Why, o); o.Status >= 400 && weight > 0 {
		if old.left(now) > 0 {
			weight = min(weight+old.weight(), refusing)
		}
		a.Live.Refusals.Store(uint64(now.Milliseconds())<<2 | uint64(weight))
	}
}
