package main

import (
	"math"
	"math/rand/v2"
)

// Scenes that need no trace.
const (
	generatedFunctions = "functions"
	generatedAPI       = "api"
)

// generateFunctions generates a day of calls to 1,000 functions. Their rates follow Zipf's law,
// their durations are log-normal, and each has occasional minutes with twenty times its usual
// calls.
func generateFunctions() []function {
	rnd := rand.New(rand.NewPCG(1, 2))
	all := make([]function, 1000)
	for rank := range all {
		f := &all[rank]
		f.memory = 128 << rnd.IntN(3)
		median := min(1500*math.Exp(1.2*rnd.NormFloat64()), 20_000)
		for _, factor := range []float64{0.2, 0.3, 0.7, 1, 1.4, 3, 5} {
			f.durations = append(f.durations, int(median*factor))
		}
		perMinute := 250 * math.Pow(float64(rank+1), -1.2)
		for range minutesPerDay {
			calls := perMinute * (0.5 + rnd.Float64())
			if rnd.IntN(100) == 0 {
				calls = min(20*calls, calls+200)
			}
			f.calls = append(f.calls, int(calls+rnd.Float64()))
		}
	}
	return all
}

// generateAPI generates two minutes of short requests, half of them for three keys. The requests
// finish long before a load report arrives, which shows whether balancers overreact to stale
// reports.
func generateAPI(o *options) *scene {
	sc := &scene{keys: 1000, nodes: 16, warmUp: 60, length: 120, missName: "misses"}
	rate := o.number("rate", 3000, 1, 100_000)
	duration := o.number("duration", 0.1, 0.0001, 60)
	rnd := traceRand()
	for at := 0.0; at < sc.length; at += rnd.ExpFloat64() / rate {
		key := rnd.IntN(sc.keys)
		if rnd.IntN(2) == 0 {
			key %= 3
		}
		sc.arrivals = append(sc.arrivals, arrival{at: at, key: key, duration: rnd.ExpFloat64() * duration})
	}
	cores := rate * duration / o.number("busy", 0.7, 0.01, 1)
	sc.newModel = func(p *player) model {
		nodes := make(apiNodes, p.nodes)
		for i := range nodes {
			nodes[i] = &apiNode{processor{player: p, cores: cores / float64(p.nodes)}, newLRU(2 * p.keys / p.nodes)}
		}
		return nodes
	}
	return sc
}

// apiNodes models nodes that run all requests concurrently. A miss is counted but takes no time. A
// request's delay is its latency minus its own duration.
type apiNodes []*apiNode

type apiNode struct {
	processor
	cache *lru
}

func (nodes apiNodes) start(r *request) {
	n := nodes[r.node]
	miss := 1
	if n.cache.has(r.key) {
		miss = 0
	}
	n.cache.use(r.key)
	n.countMisses(r, miss, 1)
	n.run(r.duration, func() { n.finish(r, n.now-r.at-r.duration) })
}
