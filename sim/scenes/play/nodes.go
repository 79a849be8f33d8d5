package play

import (
	"fmt"
	"slices"

	"roost/sim/scenes/scene"
)

const (
	// roundTrip is the time of the network between a balancer and a node.
	roundTrip = 0.0002
	// firstRetransmission is the time after which the kernel first sends lost data again.
	firstRetransmission = 0.2
	// coldSpeed is the factor by which a process that must warm up is slower at first.
	coldSpeed = 4
)

// node is an entry of the registry.
type node struct {
	number   int // from 1
	name     string
	draining bool
	leaving  bool     // an operator has begun to take it out
	process  *process // nil if none runs
	stopped  bool     // no process starts
	outages  int      // that keep the process from starting
	silent   int      // outages in which the machine sends nothing
	silentAt float64  // when the first of those began
	flapping int      // events that cut it off most of the time
	isSpare  bool
	arrived  int // calls since the last line of the timeline
}

func (n *node) listens() bool { return n.process != nil && !n.process.closing }

// process is one life of a node's program. It has a queue and a memory without limits.
type process struct {
	*world
	node    *node
	began   float64
	ended   float64
	closing bool // it finishes its calls, and accepts no connection
	conns   []connection

	slow, failing  float64
	hung, unready  int // events that last
	stalled        int // those of hung that spare the checks
	running, calls int // at the workers, and in all
	waiting        []*job

	readyAt map[int]float64 // when the object or conversation of a key is there
	idle    map[int]int     // containers by key
}

// connection is a balancer's connection to a process.
type connection interface {
	reset()     // the process has died
	closeIdle() // the process is stopping
}

// job is a try at a process.
type job struct {
	*try
	respond func(status int)
	closed  bool // the balancer has closed the connection
	cold    bool
}

func (w *world) newNode() *node {
	number := len(w.nodes) + 1
	n := &node{number: number, name: fmt.Sprintf("n%d-%04x", number, mix(w.Seed<<20+uint64(number))&0xffff)}
	w.nodes = append(w.nodes, n)
	return n
}

// start starts a node's process, unless something prevents that.
func (w *world) start(n *node) {
	if n.process != nil || n.outages > 0 || n.stopped {
		return
	}
	n.process = &process{world: w, node: n, began: w.now, slow: 1, readyAt: map[int]float64{}, idle: map[int]int{}}
	if w.started != nil {
		w.started(n.process)
	}
}

// kill ends a node's process. Its connections are reset after a delay.
func (w *world) kill(n *node, delay float64) {
	if p := n.process; p != nil {
		n.process = nil
		p.ended = w.now
		w.after(delay, func() {
			for _, c := range p.conns {
				c.reset()
			}
		})
	}
}

// crash kills a node's process, and starts another after a time.
func (w *world) crash(n *node, downtime float64, silent bool) {
	n.outages++
	if silent {
		w.silence(n)
		w.kill(n, downtime)
	} else {
		w.kill(n, 0)
	}
	w.after(downtime, func() {
		n.outages--
		if silent {
			n.silent--
		}
		w.start(n)
	})
}

// cutOff loses a node's packets for a time. Its process goes on.
func (w *world) cutOff(n *node, seconds float64) {
	w.silence(n)
	w.after(seconds, func() { n.silent-- })
}

func (w *world) silence(n *node) {
	if n.silent == 0 {
		n.silentAt = w.now
	}
	n.silent++
}

// flap cuts a node off again and again.
func (w *world) flap(n *node, e scene.Event) {
	if e.Size >= e.Gap {
		n.flapping++
		w.after(e.For, func() { n.flapping-- })
	}
	for at := 0.0; at < e.For; at += e.Size + e.Gap {
		w.after(at, func() { w.cutOff(n, min(e.Size, e.For-at)) })
	}
}

// transmit calls arrive once data has passed between the process and a balancer. TCP doubles its pause after each loss.
func (p *process) transmit(arrive func()) {
	var send func(pause float64)
	send = func(pause float64) {
		switch {
		case !p.alive():
		case p.node.silent > 0:
			p.after(pause, func() { send(2 * pause) })
		default:
			arrive()
		}
	}
	send(firstRetransmission)
}

// terminate stops a node as SIGTERM does, kills it after a grace period, and then calls done.
func (w *world) terminate(n *node, grace float64, done func()) {
	n.stopped = true
	if p := n.process; p != nil {
		p.closing = true
		for _, c := range p.conns {
			c.closeIdle()
		}
	}
	deadline := w.now + grace
	var poll func()
	poll = func() {
		if n.process != nil && n.process.calls > 0 && w.now < deadline {
			w.after(0.1, poll)
			return
		}
		w.kill(n, 0)
		done()
	}
	w.after(0.1, poll)
}

// checkResult is what a health check finds.
type checkResult int

const (
	checkPasses  checkResult = iota
	checkFails               // with a bad status
	checkHangs               // after it has connected
	checkRefused             // by the machine
	checkSilent              // no packet returns
)

func (w *world) check(n *node) checkResult {
	switch {
	case n.silent > 0:
		return checkSilent
	case !n.listens():
		return checkRefused
	case w.Scene.HTTPCheck && (n.process.hung > n.process.stalled || n.process.timeOfCheck() > checkTimeout):
		return checkHangs
	case w.Scene.HTTPCheck && n.process.unready > 0:
		return checkFails
	}
	return checkPasses
}

// checkTimeout is Roost's default.
const checkTimeout = 1

// timeOfCheck estimates how long an HTTP check takes under the current load.
func (p *process) timeOfCheck() float64 {
	s := &p.Scene
	if !s.ChecksQueue {
		return 0
	}
	const quickCall = 0.2
	ahead := 0
	for _, j := range p.waiting {
		if !j.closed || !s.Cancels {
			ahead++
		}
	}
	return p.slow * (min(s.Service, quickCall) + s.Service*float64(ahead)/float64(s.Workers))
}

// isSpare reports whether p, which may be nil, belongs to the fallback pool.
func (p *process) isSpare() bool { return p != nil && p.node.isSpare }

func (p *process) alive() bool { return p.node.process == p }

// submit accepts a request.
func (p *process) submit(j *job) {
	p.node.arrived++
	p.calls++
	j.reached = p.node
	if p.isSpare() {
		p.after(0.002, func() { p.end(j, statusOK) })
		return
	}
	if p.hung == 0 && j.chance(forFailure+p.node.number) < p.failing {
		p.after(0.002, func() { p.end(j, statusError) })
		return
	}
	if p.Scene.Kind == scene.Cache && j.key != noKey {
		if _, ok := p.readyAt[j.key]; !ok {
			p.readyAt[j.key] = p.now + p.coldStart(j)
		}
		if wait := p.readyAt[j.key] - p.now; wait > 0 {
			p.after(wait, func() { p.enqueue(j, len(p.waiting)) })
			return
		}
	}
	p.enqueue(j, len(p.waiting))
}

func (p *process) enqueue(j *job, at int) {
	p.waiting = slices.Insert(p.waiting, at, j)
	p.work()
}

// coldStart counts a cold start, and returns its wait. The first processes stand for a pool that has run
// for long, so they already have each key that comes to them first.
func (p *process) coldStart(j *job) (wait float64) {
	seen := p.seen[j.key]
	p.seen[j.key] = true
	if p.now < scene.CountsFrom/2 || (!seen && !j.fresh && p.began == 0) {
		return 0
	}
	if j.counts() {
		p.cold++
	}
	j.cold = true
	if p.observer != nil {
		p.observer.noteColdStart(p, j.key)
	}
	return p.Scene.ColdWait
}

// work gives waiting jobs to free workers.
func (p *process) work() {
	for p.alive() && p.hung == 0 && p.running < p.Scene.Workers && len(p.waiting) > 0 {
		j := p.waiting[0]
		p.waiting = p.waiting[1:]
		switch {
		case j.closed && p.Scene.Cancels:
			p.calls--
			if j.cold {
				p.idle[j.key]++
			}
		case p.prepare(j):
			p.run(j)
		}
	}
}

// prepare finds a job's container or history. It returns false if the job waits for a new container.
func (p *process) prepare(j *job) bool {
	switch {
	case j.key == noKey || j.cold:
	case p.Scene.Kind == scene.Conversations:
		if _, ok := p.readyAt[j.key]; !ok && j.turn > 0 {
			p.coldStart(j)
		}
		p.readyAt[j.key] = p.now
		p.seen[j.key] = true
	case p.Scene.Kind != scene.Functions:
	case p.idle[j.key] > 0:
		p.idle[j.key]--
	default:
		if wait := p.coldStart(j); j.cold {
			p.after(wait, func() { p.enqueue(j, 0) })
			return false
		}
	}
	return true
}

func (p *process) run(j *job) {
	if j.downtime > 0 {
		p.logf("a request crashes n%d", p.node.number)
		p.crashes++
		p.crash(p.node, j.downtime, false)
		return
	}
	j.runs++
	if j.runs > 1 && j.post && j.counts() {
		p.twice++
	}
	p.running++
	p.after(p.timeOf(j), func() { p.complete(j) })
}

func (p *process) timeOf(j *job) float64 {
	seconds := j.work * p.slow
	if j.cold {
		// The cost of a lost conversation grows with its history.
		seconds *= 1 + p.Scene.ColdWork*max(1, float64(j.turn)/3)
	}
	if age := p.now - p.began; p.began > 0 && age < p.Scene.WarmUp {
		seconds *= coldSpeed - (coldSpeed-1)*age/p.Scene.WarmUp
	}
	return seconds
}

func (p *process) complete(j *job) {
	switch {
	case !p.alive():
	case p.hung > 0:
		p.after(0.25, func() { p.complete(j) })
	default:
		p.running--
		if p.Scene.Kind == scene.Functions {
			p.idle[j.key]++
		}
		if j.broken {
			p.end(j, statusError)
		} else {
			p.end(j, statusOK)
		}
		p.work()
	}
}

func (p *process) end(j *job, status int) {
	if !p.alive() {
		return
	}
	p.calls--
	if j.link != nil && status == statusOK {
		status = statusSwitching
	}
	if j.beacon && status == statusOK && !j.succeeded && p.now-j.began < j.patience {
		j.succeeded = true
		j.took = p.now - j.began
	}
	p.transmit(func() {
		if !j.closed {
			j.server = p
			j.respond(status)
		}
	})
}

// appendResponse appends a process's response.
func (p *process) appendResponse(b []byte, status int) []byte {
	switch {
	case status == statusSwitching:
		return append(b, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"...)
	case p.Scene.GRPC:
		b = append(b, "HTTP/1.1 200 OK\r\nContent-Type: application/grpc\r\nGrpc-Status: "+grpcStatus(status)+"\r\n"...)
	case status == statusOK:
		b = append(b, "HTTP/1.1 200 OK\r\n"...)
	default:
		b = append(b, "HTTP/1.1 500 Internal Server Error\r\n"...)
	}
	if p.closing {
		b = append(b, "Connection: close\r\n"...)
	}
	return append(b, "Content-Length: 0\r\n\r\n"...)
}

func grpcStatus(status int) string {
	if status == statusOK {
		return "0"
	}
	return "14" // UNAVAILABLE
}
