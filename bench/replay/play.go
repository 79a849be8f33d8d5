package main

import (
	"errors"
	"math/rand/v2"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/pick/admit"
)

// request is one request of a scene. Times are in seconds.
type request struct {
	at       float64
	key      int
	duration float64 // run time on a dedicated core
	turn     *turn   // set for conversation traces
	then     func()  // called when the request has ended; may be nil

	began     float64 // when the request got its node
	responded bool

	balancer, node int
	attempt        core.Attempt
	tried          pick.Request
	ticket         admit.Ticket
}

// A model simulates the nodes. It calls [player.finish] once for each request that it starts.
type model interface {
	start(r *request)
}

// player is one run of a scene.
type player struct {
	*scene
	now       float64
	events    heap[func()]
	rnd       *rand.Rand
	balancers int
	model     model
	cluster   cluster
	queue     []*request // of all balancers, in the order of arrival
	polling   bool       // an event will check the queue

	meter         loadMeter
	delays        []float64
	missed, total float64
	nodesOfKeys   map[[2]int]bool
	keysSeen      map[int]bool
}

// result holds the columns of the output.
type result struct {
	misses                          float64 // percent
	load, loadBySecond, worstSecond float64 // ratio of the busiest node's load to the mean
	meanDelay, p99Delay             float64
	nodesPerKey                     float64
	requests                        float64 // after the warm-up
}

func (r *result) add(o result, weight float64) {
	r.misses += o.misses * weight
	r.load += o.load * weight
	r.loadBySecond += o.loadBySecond * weight
	r.worstSecond += o.worstSecond * weight
	r.meanDelay += o.meanDelay * weight
	r.p99Delay += o.p99Delay * weight
	r.nodesPerKey += o.nodesPerKey * weight
	r.requests += o.requests * weight
}

// play runs a scene once. The seed changes the homes of the keys, and which balancer gets a
// request.
func play(sc *scene, r rule, balancers int, seed uint64) (result, error) {
	p := &player{scene: sc, rnd: rand.New(rand.NewPCG(seed, 1)), balancers: balancers, meter: newLoadMeter(sc.nodes),
		nodesOfKeys: map[[2]int]bool{}, keysSeen: map[int]bool{}}
	p.model = sc.newModel(p)
	var err error
	p.cluster, err = r.newCluster(p, seed)
	if err != nil {
		return result{}, err
	}
	p.every(1, 1, func() { p.meter.endSecond(p.now, p.now > sc.warmUp, p.serving()) })
	for arrivals := sc.arrivals; len(arrivals) > 0 || len(p.events) > 0; {
		if len(arrivals) > 0 && (len(p.events) == 0 || arrivals[0].at < p.events[0].at) {
			a := arrivals[0]
			p.now = a.at
			arrivals = arrivals[1:]
			p.send(&request{key: a.key, duration: a.duration, turn: a.turn})
			continue
		}
		e := p.events.pop()
		p.now = e.at
		e.value()
	}
	if len(p.delays) == 0 || len(p.meter.minutes) == 0 {
		return result{}, errors.New("no requests after the warm-up")
	}
	slices.Sort(p.delays)
	return result{misses: 100 * p.missed / p.total, load: mean(p.meter.minutes), loadBySecond: mean(p.meter.seconds),
		worstSecond: slices.Max(p.meter.seconds), meanDelay: mean(p.delays), p99Delay: p.delays[len(p.delays)*99/100],
		nodesPerKey: float64(len(p.nodesOfKeys)) / float64(len(p.keysSeen)), requests: float64(len(p.delays))}, p.cluster.check()
}

// every calls do at time first, and then at intervals of step until the scene ends.
func (p *player) every(first, step float64, do func()) {
	at := first
	var next func()
	next = func() {
		do()
		if at += step; at <= p.length {
			p.events.push(at, next)
		}
	}
	p.events.push(at, next)
}

// serving returns how many nodes take requests now.
func (p *player) serving() int {
	if p.join > 0 && p.now <= p.join {
		return p.nodes - 1
	}
	return p.nodes
}

// send gives a request to a random balancer.
func (p *player) send(r *request) {
	r.at = p.now
	r.balancer = p.rnd.IntN(p.balancers)
	if !p.start(r) {
		p.enqueue(r)
	}
}

// start reports whether a request has found a node.
func (p *player) start(r *request) bool {
	r.node = p.cluster.begin(r)
	if r.node == mustWait {
		return false
	}
	r.began = p.now
	p.meter.add(r.node, 1, p.now)
	p.nodesOfKeys[[2]int{r.key, r.node}] = true
	p.keysSeen[r.key] = true
	p.model.start(r)
	return true
}

// countMisses records how many of a request's containers, objects or tokens were cache misses.
func (p *player) countMisses(r *request, missed, of int) {
	if r.at >= p.warmUp {
		p.missed = p.missed + float64(missed)
		p.total = p.total + float64(of)
	}
}

// finish ends a request, and records its delay.
func (p *player) finish(r *request, delay float64) {
	p.meter.add(r.node, -1, p.now)
	p.cluster.end(r)
	if r.at >= p.warmUp {
		p.delays = append(p.delays, max(delay, 0))
	}
	if len(p.queue) > 0 {
		p.events.push(p.now, p.admit)
	}
	if r.then != nil {
		r.then()
	}
}

// loadMeter integrates the requests in flight at each node over time.
type loadMeter struct {
	inFlight         []int
	since            []float64
	second, minute   []float64 // integrals over the current second and minute
	seconds, minutes []float64 // maximum-to-mean ratio of each completed period
}

func newLoadMeter(nodes int) loadMeter {
	return loadMeter{inFlight: make([]int, nodes), since: make([]float64, nodes), second: make([]float64, nodes), minute: make([]float64, nodes)}
}

func (m *loadMeter) add(node, delta int, now float64) {
	area := float64(m.inFlight[node]) * (now - m.since[node])
	m.second[node] += area
	m.minute[node] += area
	m.inFlight[node] += delta
	m.since[node] = now
}

func (m *loadMeter) endSecond(now float64, record bool, serving int) {
	for node := range m.inFlight {
		m.add(node, 0, now)
	}
	end := func(areas []float64, ratios *[]float64) {
		if largest := slices.Max(areas); record && largest > 0 {
			*ratios = append(*ratios, largest/mean(areas[:serving]))
		}
		clear(areas)
	}
	end(m.second, &m.seconds)
	if int(now)%60 == 0 {
		end(m.minute, &m.minutes)
	}
}

func mean(values []float64) float64 {
	sum := 0.0
	for _, v := range values {
		sum += v
	}
	return sum / float64(len(values))
}
