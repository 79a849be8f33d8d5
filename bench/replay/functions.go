package main

import (
	"container/list"
	"fmt"
	"io"
	"math"
	"strings"
)

const (
	coldStart     = 1.0   // seconds until a new container runs
	keepAlive     = 600.0 // seconds that an idle container is kept, unless its memory is needed
	minutesPerDay = 1440
)

// function is one line of a .fn trace.
type function struct {
	memory    int   // MB
	durations []int // milliseconds, at percentiles 0, 1, 25, 50, 75, 99 and 100
	calls     []int // by minute of the day
}

func readFunctions(r io.Reader, o *options) (*scene, error) {
	var all []function
	err := readLines(r, 3, func(fields []string) error {
		var columns [3][]int
		for i, want := range []int{1, 7, minutesPerDay} {
			var err error
			columns[i], err = parseNumbers(strings.Split(fields[i], ","), math.MaxInt32)
			if err != nil {
				return err
			}
			if len(columns[i]) != want {
				return fmt.Errorf("field %d has %d numbers, want %d", i+1, len(columns[i]), want)
			}
		}
		all = append(all, function{max(32, columns[0][0]), columns[1], columns[2]})
		return nil
	})
	if err != nil {
		return nil, err
	}
	return functionScene(all, o)
}

// duration returns the quantile q of the function's durations, in seconds.
func (f *function) duration(q float64) float64 {
	at := [...]float64{0, .01, .25, .5, .75, .99, 1}
	i := 1
	for q > at[i] {
		i++
	}
	seconds := func(ms int) float64 { return float64(min(max(ms, 1), 120_000)) / 1000 }
	low, high := seconds(f.durations[i-1]), seconds(f.durations[i])
	return low * math.Pow(high/low, (q-at[i-1])/(at[i]-at[i-1]))
}

// functionScene generates the calls and sizes the pool for them.
func functionScene(all []function, o *options) (*scene, error) {
	from := int(o.number("hour", 10, 0, 23) * 60)
	minutes := int(o.number("minutes", 30, 11, float64(minutesPerDay-from)))
	burst := o.number("burst", 60, 0, 60)
	sc := &scene{keys: len(all), nodes: 16, warmUp: 600, length: float64(60 * minutes), missName: "cold starts"}
	rnd := traceRand()
	var cores, memory float64 // average use; memory includes one container per called function
	for key, f := range all {
		timer := rnd.Float64() * 60
		before := len(sc.arrivals)
		for minute, calls := range f.calls[from : from+minutes] {
			if len(sc.arrivals)+calls > maxRequests {
				return nil, fmt.Errorf("more than %d calls; play fewer minutes", maxRequests)
			}
			begin := rnd.Float64() * (60 - burst)
			for range calls {
				at := begin + rnd.Float64()*burst
				if calls == 1 { // most of these are timers
					at = timer
				}
				d := f.duration(rnd.Float64())
				sc.arrivals = append(sc.arrivals, arrival{at: float64(60*minute) + at, key: key, duration: d})
				cores = cores + d/sc.length
				memory = memory + d/sc.length*float64(f.memory)
			}
		}
		if len(sc.arrivals) > before {
			memory += float64(f.memory)
		}
	}
	sc.sortArrivals()
	cores = cores / o.number("busy", 0.6, 0.01, 1)
	memory = memory * o.number("mem", 1.5, 0.01, 100)
	sc.newModel = func(p *player) model {
		nodes := make(functionNodes, p.nodes)
		for i := range nodes {
			nodes[i] = &functionNode{player: p, functions: all, memory: int(memory) / p.nodes, idleOf: map[int][]*list.Element{},
				cpu: processor{player: p, cores: cores / float64(p.nodes)}}
		}
		return nodes
	}
	return sc, nil
}

// functionNodes models nodes that run each call in its own container, as fn, OpenWhisk and Lambda
// do. A call's delay is its latency minus its own duration.
type functionNodes []*functionNode

type functionNode struct {
	*player
	functions        []function
	cpu              processor
	memory           int
	busyMem, idleMem int
	idle             list.List               // of idleContainer, oldest first
	idleOf           map[int][]*list.Element // the elements of idle, by function
	waiting          []*request              // calls waiting for memory
}

type idleContainer struct {
	key   int
	since float64
}

func (nodes functionNodes) start(r *request) {
	if n := nodes[r.node]; !n.admit(r) {
		n.waiting = append(n.waiting, r)
	}
}

// admit runs a call in an idle container or a new one. It reports false if there is no memory for
// that.
func (n *functionNode) admit(r *request) bool {
	for n.idle.Len() > 0 && n.now-n.idle.Front().Value.(idleContainer).since > keepAlive {
		n.evictOldest()
	}
	need := n.functions[r.key].memory
	run := func() { n.cpu.run(r.duration, func() { n.release(r) }) }
	if idle := n.idleOf[r.key]; len(idle) > 0 {
		n.idle.Remove(idle[len(idle)-1])
		n.idleOf[r.key] = idle[:len(idle)-1]
		n.idleMem = n.idleMem - need
		n.busyMem = n.busyMem + need
		n.countMisses(r, 0, 1)
		run()
		return true
	}
	if n.busyMem > 0 && n.busyMem+need > n.memory {
		return false
	}
	for n.busyMem += need; n.busyMem+n.idleMem > n.memory && n.idle.Len() > 0; {
		n.evictOldest()
	}
	n.countMisses(r, 1, 1)
	n.events.push(n.now+coldStart, run)
	return true
}

func (n *functionNode) evictOldest() {
	key := n.idle.Remove(n.idle.Front()).(idleContainer).key
	n.idleOf[key] = n.idleOf[key][1:]
	n.idleMem -= n.functions[key].memory
}

// release finishes a call and keeps its container idle.
func (n *functionNode) release(r *request) {
	memory := n.functions[r.key].memory
	n.idleMem = n.idleMem + memory
	n.busyMem = n.busyMem - memory
	n.idleOf[r.key] = append(n.idleOf[r.key], n.idle.PushBack(idleContainer{r.key, n.now}))
	n.finish(r, n.now-r.at-r.duration)
	for len(n.waiting) > 0 && n.admit(n.waiting[0]) {
		n.waiting = n.waiting[1:]
	}
}

// processor shares its cores equally among the running jobs. A job uses at most one core.
type processor struct {
	*player
	cores    float64
	jobs     heap[func()] // ordered by the progress at which they finish
	progress float64      // CPU time of a job that has run from the start
	since    float64      // when progress was updated
	version  int          // incremented to cancel the last scheduled event
}

func (c *processor) speed() float64 { return min(1, c.cores/float64(max(1, len(c.jobs)))) }

func (c *processor) run(seconds float64, done func()) {
	c.advance()
	c.jobs.push(c.progress+seconds, done)
	c.schedule()
}

func (c *processor) advance() {
	c.progress += (c.now - c.since) * c.speed()
	c.since = c.now
}

func (c *processor) schedule() {
	c.version++
	if len(c.jobs) == 0 {
		return
	}
	version := c.version
	c.events.push(c.now+max(0, c.jobs[0].at-c.progress)/c.speed(), func() {
		if version == c.version {
			c.advance()
			done := c.jobs.pop().value
			c.schedule()
			done()
		}
	})
}
