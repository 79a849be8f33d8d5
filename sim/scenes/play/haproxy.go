package play

import (
	"cmp"
	"slices"

	"roost/sim/scenes/scene"
)

// This file models HAProxy with the settings of haproxyFile. It differs in two ways: all balancers share
// their stick table without delay, and each attempt has a new connection.

// ringPoints is the number of a server's points on the ring of the hash.
const ringPoints = 400

const fullHealth = checkRise + checkFall - 1

type haproxyCluster struct {
	*world
	tuning  haproxyTuning
	ring    []ringPoint // of the nodes that are listed and not draining
	proxies []*haproxy
	stuck   map[int]*node // the stick table
}

type ringPoint struct {
	hash  uint64
	node  *node
	index int // a server in slow start has only its first points
}

// haproxy is one balancer.
type haproxy struct {
	*haproxyCluster
	servers []*server // by node.number-1
	served  int
	turn    int
	queue   []*stream // for any server
}

type server struct {
	*node
	listed bool
	down   bool
	health int // as in HAProxy: up from checkRise, to at most fullHealth
	upAt   float64
	served int
	queue  []*stream
}

// stream is a request at a balancer.
type stream struct {
	*try
	attempts int
	last     *server
	queue    *[]*stream // in which it waits, or nil
	queuedAt float64
	inOutage bool // it arrived while no server was up, and uses the second backend
}

func newHAProxyCluster(w *world) *haproxyCluster {
	c := &haproxyCluster{world: w, tuning: haproxyTuningOf(&w.Scene), stuck: map[int]*node{}}
	for range w.Scene.Balancers {
		c.proxies = append(c.proxies, &haproxy{haproxyCluster: c})
	}
	return c
}

func (c *haproxyCluster) listChanged() {
	c.ring = c.ring[:0]
	for _, n := range c.listed {
		for i := 0; i < ringPoints && !n.draining && c.tuning.hashes; i++ {
			c.ring = append(c.ring, ringPoint{mix(mix(c.Seed<<20+uint64(n.number)) + uint64(i)), n, i})
		}
	}
	slices.SortFunc(c.ring, func(a, b ringPoint) int { return cmp.Compare(a.hash, b.hash) })
	for _, h := range c.proxies {
		for _, n := range c.nodes[len(h.servers):] {
			s := &server{node: n}
			h.servers = append(h.servers, s)
			h.after(h.tuning.interval*h.jitter.Float64(), func() { h.probe(s) })
		}
		for _, s := range h.servers {
			listed := slices.Contains(c.listed, s.node)
			if listed && !s.listed { // leaves maintenance
				s.down = false
				s.health = checkRise
				s.upAt = c.now
			}
			s.listed = listed
			if s.usable() {
				h.admit(s)
			} else {
				h.redistribute(s)
			}
		}
	}
}

func (s *server) up() bool     { return s.listed && !s.down }
func (s *server) usable() bool { return s.up() && !s.draining }

// weight returns the part of its weight that a server has in slow start.
func (h *haproxy) weight(s *server) float64 {
	if h.Scene.SlowStart == 0 || s.upAt == 0 {
		return 1
	}
	return min(max((h.now-s.upAt)/h.Scene.SlowStart, 0.01), 1)
}

func (h *haproxy) full(s *server) bool {
	return h.Scene.InFlight > 0 && s.served >= max(1, int(float64(h.Scene.InFlight)*h.weight(s)))
}

func (h *haproxy) probe(s *server) {
	result := h.check(s.node)
	took := roundTrip
	if result == checkHangs || result == checkSilent {
		took = h.tuning.interval
	}
	h.after(took, func() {
		interval := h.tuning.interval
		if s.listed {
			h.checked(s, result == checkPasses)
			if s.health < fullHealth {
				interval = fastInterval
			}
		}
		h.after(interval, func() { h.probe(s) })
	})
}

func (h *haproxy) checked(s *server, passed bool) {
	switch {
	case !passed && s.health > checkRise:
		s.health--
	case !passed:
		h.markDown(s)
	case s.health+1 < checkRise:
		s.health++
	case s.down:
		s.down = false
		s.health = fullHealth
		s.upAt = h.now
		h.admit(s)
	default:
		s.health = min(s.health+1, fullHealth)
	}
}

func (h *haproxy) markDown(s *server) {
	s.down = true
	s.health = 0
	h.redistribute(s)
}

// redistribute chooses again for the streams that wait for a server which takes no more.
func (h *haproxy) redistribute(s *server) {
	for _, st := range slices.Clone(s.queue) {
		if h.stuckTo(st) != s {
			st.dequeue()
			h.dispatch(st)
		}
	}
}

func (c *haproxyCluster) send(t *try, index int) {
	h := c.proxies[index]
	st := &stream{try: t}
	if s := h.chooseInOutage(st); s != nil {
		st.inOutage = true
		h.connect(st, s)
	} else {
		h.dispatch(st)
	}
	if !c.tuning.abortsOnClose {
		t.leave = func() {}
	}
}

// chooseInOutage returns a server of the second backend, which has neither checks nor limits. It returns nil
// while the first backend has a usable server.
func (h *haproxy) chooseInOutage(st *stream) (best *server) {
	if slices.ContainsFunc(h.servers, (*server).usable) {
		return nil
	}
	h.turn++
	for i := range h.servers {
		switch s := h.servers[(h.turn+i)%len(h.servers)]; {
		case !s.listed:
		case s.name == st.cookie || h.stuck[st.key] == s.node:
			return s
		case !s.draining && (best == nil || s.served < best.served):
			best = s
		}
	}
	return best
}

// stuckTo returns the server that a stream's cookie or stick table names, if that is up.
func (h *haproxy) stuckTo(st *stream) *server {
	var n *node
	switch {
	case st.attempts > 0:
	case h.Scene.Kind == scene.Cookie:
		if i := slices.IndexFunc(h.nodes, func(n *node) bool { return n.name == st.cookie }); i >= 0 {
			n = h.nodes[i]
		}
	default:
		n = h.stuck[st.key]
	}
	if n == nil || !h.servers[n.number-1].up() {
		return nil
	}
	return h.servers[n.number-1]
}

func (h *haproxy) dispatch(st *stream) {
	s := h.stuckTo(st)
	switch {
	case s != nil:
	case !slices.ContainsFunc(h.servers, (*server).usable):
		st.leave = func() {}
		h.after(0, func() { h.finish(st.try, 503, "") })
		return
	case h.tuning.hashes:
		s = h.chooseByHash(st)
	default:
		s = h.chooseLeastBusy(st)
	}
	switch {
	case s == nil:
		h.enqueue(st, &h.queue)
	case h.full(s) || len(s.queue) > 0:
		h.enqueue(st, &s.queue)
	default:
		h.connect(st, s)
	}
}

// chooseLeastBusy returns nil if all servers are full. A retry avoids its last server.
func (h *haproxy) chooseLeastBusy(st *stream) (best *server) {
	var avoided *server
	var least float64
	h.turn++
	for i := range h.servers {
		s := h.servers[(h.turn+i)%len(h.servers)]
		load := 0.0
		if n := s.served + len(s.queue); n > 0 {
			load = float64(n+1) / h.weight(s)
		}
		switch {
		case !s.usable() || h.full(s):
		case s == st.last:
			avoided = s
		case best == nil || load < least:
			best = s
			least = load
		}
	}
	return cmp.Or(best, avoided)
}

// chooseByHash returns the first server on the ring that is below its part of the balance factor.
func (h *haproxy) chooseByHash(st *stream) *server {
	total := 0.0
	for _, s := range h.servers {
		if s.usable() {
			total += h.weight(s)
		}
	}
	slots := float64(((h.served+1)*h.tuning.factor + 99) / 100)
	hasSlot := func(s *server) bool {
		before := 0.0
		for _, other := range h.servers[:s.number-1] {
			if other.usable() {
				before += h.weight(other)
			}
		}
		return s.served < max(1, int(slots*(before+h.weight(s))/total+1e-9)-int(slots*before/total+1e-9))
	}
	at, _ := slices.BinarySearchFunc(h.ring, mix(h.keyName(st.key)), func(p ringPoint, hash uint64) int { return cmp.Compare(p.hash, hash) })
	var first *server
	for step := range h.ring {
		p := h.ring[(at+step)%len(h.ring)]
		s := h.servers[p.node.number-1]
		if !s.usable() || float64(p.index) >= ringPoints*h.weight(s) {
			continue
		}
		if s != st.last && hasSlot(s) {
			return s
		}
		first = cmp.Or(first, s)
	}
	return first
}

func (h *haproxy) enqueue(st *stream, queue *[]*stream) {
	st.queue = queue
	st.queuedAt = h.now
	*queue = append(*queue, st)
	if h.tuning.abortsOnClose {
		st.leave = st.dequeue
	}
	since := h.now
	h.after(h.tuning.queueTimeout, func() {
		if st.queue != nil && st.queuedAt == since {
			st.dequeue()
			h.finish(st.try, 503, "")
		}
	})
}

func (st *stream) dequeue() {
	if q := st.queue; q != nil {
		i := slices.Index(*q, st)
		*q = slices.Delete(*q, i, i+1)
		st.queue = nil
	}
}

// admit fills a server with the oldest streams of its own queue and the common one.
func (h *haproxy) admit(s *server) {
	for s.up() && !h.full(s) {
		var next *stream
		if len(s.queue) > 0 {
			next = s.queue[0]
		}
		if s.usable() && len(h.queue) > 0 && (next == nil || h.queue[0].queuedAt < next.queuedAt) {
			next = h.queue[0]
		}
		if next == nil {
			return
		}
		next.dequeue()
		h.connect(next, s)
	}
}

// attempt is a stream's connection to a server.
type attempt struct {
	job
	proxy  *haproxy
	stream *stream
	target *server
}

func (h *haproxy) connect(st *stream, s *server) {
	s.served++
	h.served++
	st.attempts++
	st.last = s
	a := &attempt{job: job{try: st.try}, proxy: h, stream: st, target: s}
	a.respond = a.responded
	if h.tuning.abortsOnClose {
		st.leave = func() { a.end(func() {}) }
	}
	switch {
	case s.silent > 0:
		h.after(connectTimeout, a.connectFailed)
	case !s.listens():
		h.after(roundTrip, a.connectFailed)
	default:
		s.process.conns = append(s.process.conns, a)
		h.after(h.tuning.serverTimeout, func() { a.fail(504) })
		s.process.submit(&a.job)
	}
}

func (a *attempt) reset()     { a.fail(502) }
func (a *attempt) closeIdle() {}

// end frees the attempt's slot and calls then, unless the attempt has already ended.
func (a *attempt) end(then func()) {
	if a.closed {
		return
	}
	a.closed = true
	a.target.served--
	a.proxy.served--
	then()
	a.proxy.admit(a.target)
}

func (a *attempt) connectFailed() {
	a.end(func() {
		h := a.proxy
		st := a.stream
		if !st.inOutage {
			h.markDown(a.target) // the passive check
		}
		switch {
		case !st.inOutage && st.attempts <= retries:
			h.dispatch(st)
		case st.inOutage && st.attempts <= outageRetries:
			h.after(turnAround, func() {
				if !st.ended || !h.tuning.abortsOnClose {
					h.connect(st, a.target)
				}
			})
		default:
			h.finish(a.try, 503, "")
		}
	})
}

// mayResend reports whether a request that has reached a server is retried after an error.
func (st *stream) mayResend() bool { return !st.post && !st.inOutage && st.attempts <= retries }

// fail ends an attempt that got no response.
func (a *attempt) fail(status int) {
	a.end(func() {
		if a.stream.mayResend() {
			a.proxy.dispatch(a.stream)
		} else {
			a.proxy.finish(a.try, status, "")
		}
	})
}

func (a *attempt) responded(status int) {
	a.end(func() {
		h := a.proxy
		cookie := ""
		switch {
		case status != statusOK && a.stream.mayResend():
			h.dispatch(a.stream)
			return
		case h.Scene.Kind == scene.Cookie:
			cookie = a.target.name
		case h.tuning.sticks && !a.stream.inOutage:
			h.stuck[a.key] = a.target.node
		}
		h.finish(a.try, status, cookie)
	})
}
