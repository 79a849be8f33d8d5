package main

import (
	"cmp"

	"roost/internal/core"
)

const (
	faultAt = 50.0
	// oddKey is the function that misbehaves. The keys below it are the ordinary functions.
	oddKey  = 200
	badNode = 0
)

// fault describes a scene in which one node or one function is half broken. Times are in seconds.
type fault struct {
	harm           string
	nodes          int
	containers     int     // calls that a node runs at once; 0 for any number
	rate, duration float64 // of the ordinary functions
	patience       float64 // of their clients; 0 if they wait forever
	oddRate        float64 // calls of oddKey per second, from faultAt
	oddBefore      bool    // oddKey is an ordinary function until then

	// run returns how long a call takes after faultAt, and whether it fails.
	run func(n *faultyNode, r *request) (seconds float64, fails bool)
	// measure counts the harm when a call has ended.
	measure func(n *faultyNode, r *request)
}

func faults() map[string]*fault {
	lost := func(n *faultyNode, r *request) {
		if r.key != oddKey {
			n.countHarm(r, r.result != core.Succeeded)
		}
	}
	share := func(n *faultyNode, r *request) { n.countHarm(r, r.node == badNode) }
	either := func(bad bool, seconds float64, r *request) float64 {
		if bad {
			return seconds
		}
		return r.duration
	}
	return map[string]*fault{
		"stuck-function": {harm: "lost", nodes: 8, containers: 8, rate: 30, duration: 0.05, patience: 2, oddRate: 12, oddBefore: true, measure: lost,
			run: func(_ *faultyNode, r *request) (float64, bool) {
				return either(r.key == oddKey, 10, r), r.key == oddKey
			}},
		"new-image": {harm: "nodes", nodes: 8, rate: 30, duration: 0.05, oddRate: 12, run: (*faultyNode).pull,
			measure: func(n *faultyNode, _ *request) { n.total = float64(n.player.nodes) }},
		"hung-node": {harm: "lost", nodes: 4, rate: 20, duration: 0.05, patience: 2, measure: lost,
			run: func(_ *faultyNode, r *request) (float64, bool) { return either(r.node == badNode, 99, r), false }},
		"slow-node": {harm: "share", nodes: 4, rate: 15, duration: 0.2, measure: share,
			run: func(_ *faultyNode, r *request) (float64, bool) { return either(r.node == badNode, 2, r), false }},
		"flaky-node": {harm: "share", nodes: 4, rate: 40, duration: 0.2, measure: share,
			run: func(n *faultyNode, r *request) (float64, bool) {
				fails := r.node == badNode && n.calls%2 == 0
				return either(fails, 0.001, r), fails
			}},
		"long-calls": {harm: "waited", nodes: 8, containers: 12, rate: 30, duration: 0.05, oddRate: 12,
			run: func(_ *faultyNode, r *request) (float64, bool) { return either(r.key == oddKey, 5, r), false },
			measure: func(n *faultyNode, r *request) {
				if r.key == oddKey {
					n.countHarm(r, n.now-r.at > 5.01)
				}
			}},
	}
}

func (f *fault) scene(o *options) *scene {
	sc := &scene{keys: oddKey + 1, nodes: f.nodes, warmUp: faultAt + 10, length: 180, missName: f.harm}
	rate := o.number("rate", f.rate, 1, 10_000)
	oddUntil := faultAt + o.number("seconds", sc.length-faultAt, 1, sc.length-faultAt)
	rnd := traceRand()
	for at := 0.0; at < sc.length; at += rnd.ExpFloat64() / rate {
		sc.arrivals = append(sc.arrivals, arrival{at: at, key: rnd.IntN(oddKey), duration: f.duration})
	}
	for at := 0.0; f.oddRate > 0 && at < oddUntil; at += rnd.ExpFloat64() / f.oddRate {
		if at >= faultAt || f.oddBefore {
			sc.arrivals = append(sc.arrivals, arrival{at: at, key: oddKey, duration: f.duration})
		}
	}
	sc.sortArrivals()
	sc.newModel = func(p *player) model {
		nodes := make(faultyNodes, p.nodes)
		for i := range nodes {
			nodes[i] = &faultyNode{player: p, fault: f}
		}
		return nodes
	}
	return sc
}

// faultyNodes models function servers at which calls wait for a container. A call runs even if its
// client has left. Its delay is the time until the client has a response or leaves.
type faultyNodes []*faultyNode

type faultyNode struct {
	*player
	fault          *fault
	calls, running int
	waiting        []func()
	imageAt        float64 // when the image of oddKey has arrived; 0 until the node pulls it
}

func (nodes faultyNodes) start(r *request) {
	n := nodes[r.node]
	ended := false
	end := func(result core.Result) {
		if !ended {
			ended = true
			r.result = result
			n.fault.measure(n, r)
			n.finish(r, n.now-r.at)
		}
	}
	if patience := n.fault.patience; patience > 0 {
		if r.key == oddKey {
			patience = 15
		}
		n.events.push(n.now+patience, func() { end(core.Abandoned) })
	}
	n.waiting = append(n.waiting, func() { n.run(r, end) })
	n.startNext()
}

func (n *faultyNode) startNext() {
	if len(n.waiting) > 0 && n.running < cmp.Or(n.fault.containers, maxRequests) {
		next := n.waiting[0]
		n.waiting = n.waiting[1:]
		next()
	}
}

func (n *faultyNode) run(r *request, end func(core.Result)) {
	n.calls++
	n.running++
	seconds := r.duration
	fails := false
	if n.now >= faultAt {
		seconds, fails = n.fault.run(n, r)
	}
	n.events.push(n.now+seconds, func() {
		n.running--
		if fails {
			end(core.Failed)
		} else {
			end(core.Succeeded)
		}
		n.startNext()
	})
}

// pull makes the calls of oddKey wait for its image, and counts the nodes that pull it.
func (n *faultyNode) pull(r *request) (seconds float64, fails bool) {
	if r.key != oddKey {
		return r.duration, false
	}
	if n.imageAt == 0 {
		n.imageAt = n.now + 6
		n.missed++
	}
	return max(n.imageAt-n.now, 0) + r.duration, false
}

func (n *faultyNode) countHarm(r *request, harmed bool) {
	if harmed {
		n.countMisses(r, 1, 1)
	} else {
		n.countMisses(r, 0, 1)
	}
}
