// Package demo implements 'roost demo', which shows the benefit of key affinity in half a minute.
// It sends the same function calls through Roost and through round robin, each with five nodes, and
// compares their cold starts before and after one node dies. In the last quarter of the run, an
// additional function suddenly becomes hot.
//
// Nodes, balancers and clients are real and use HTTP over loopback. The nodes count cold starts,
// and the clients measure latencies and failures. The round-robin proxy is a fair comparison: it
// reuses connections and skips nodes that refuse them.
//
// The load is open-loop: calls follow a fixed schedule, and latency is measured from the scheduled
// time. If the machine cannot sustain the rate, both sides show it.
package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"time"
)

// Options configures the demo. Zero fields take the listed defaults.
type Options struct {
	// Balance runs the balancer to demonstrate. It is required.
	Balance Balance
	// Out receives the output: redrawn in place on a terminal, and otherwise one line per second.
	Out   io.Writer
	Plain bool // print one line per second even on a terminal

	For       time.Duration // duration; 0 runs until the context is done
	Rate      float64       // calls per second per side; default 400, which two busy cores sustain
	Seed      uint64        // random seed; the same seed gives the same calls
	Nodes     int           // nodes per side; default 5
	Functions int           // default 200
	Cold      time.Duration // duration of a cold start; default 250 ms, like a small container
	// Capacity is the number of functions that a node keeps warm. The default is two fifths of all
	// functions: more than a node's share even with one node dead, but limited, like real memory.
	Capacity int
}

// Balance runs a balancer for nodes on a free loopback port until ctx is done. It calls listening
// once, with the balancer's address.
type Balance func(ctx context.Context, nodes []Node, listening func(addr string)) error

// Node identifies a demo node. Its name is the same in every run, but its address is not.
type Node struct{ Name, Addr string }

const (
	// MaxRate is the maximum of Options.Rate. It is far more than the demo needs; much higher rates
	// would only benchmark the machine.
	MaxRate = 2000
	// MaxFunctions is the maximum of Options.Functions. It bounds the per-function state.
	MaxFunctions = 10_000
	// killAfter is when a node is killed if the run has no fixed duration. Otherwise the node is
	// killed halfway through.
	killAfter = 10 * time.Second
)

func (o Options) withDefaults() Options {
	set := func(n *int, to int) {
		if *n == 0 {
			*n = to
		}
	}
	set(&o.Nodes, 5)
	set(&o.Functions, 200)
	set(&o.Capacity, max(o.Functions*2/5, 1))
	if o.Rate == 0 {
		o.Rate = 400
	}
	if o.Cold == 0 {
		o.Cold = 250 * time.Millisecond
	}
	return o
}

// Result holds the statistics of both sides.
type Result struct {
	Roost, RoundRobin Side
}

// Run runs the demo until its time is over or ctx is done, and prints the result. Cancellation is
// not an error.
func Run(ctx context.Context, o Options) (Result, error) {
	o = o.withDefaults()
	if !(o.Rate > 0 && o.Rate <= MaxRate) || o.Functions < 1 || o.Functions > MaxFunctions || o.Nodes < 2 || o.Capacity < 1 {
		return Result{}, fmt.Errorf("invalid demo options: use at most %d calls per second and %d functions, and at least 2 nodes with a positive capacity", MaxRate,
			MaxFunctions)
	}
	s := &demoRun{opts: o, victim: int(o.Seed % uint64(o.Nodes))}
	for i := range s.sides {
		s.sides[i].stats = newStats(o.Functions)
	}
	err := s.run(ctx)
	return s.result(), err
}

// demoRun holds the state of one run of the demo.
type demoRun struct {
	opts   Options
	victim int
	sides  [2]side
	start  time.Time
	killed bool
}

// side is one balancer with its own nodes.
type side struct {
	stats *stats
	nodes []*node
	addr  string // address of the balancer
}

const (
	sideRoost = iota
	sideRobin
)

func (s *demoRun) run(ctx context.Context) (err error) {
	for i := range s.sides {
		sd := &s.sides[i]
		for n := range s.opts.Nodes {
			nd, err := startNode(n, s.opts, sd.stats)
			if err != nil {
				return errors.Join(err, s.stopNodes())
			}
			sd.nodes = append(sd.nodes, nd)
		}
	}
	defer func() { err = errors.Join(err, s.stopNodes()) }()

	stopRobin, err := s.startRobin()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopRobin()) }()
	stopRoost, broke, err := s.startRoost(ctx)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stopRoost()) }()
	return s.play(ctx, broke)
}

func (s *demoRun) stopNodes() error {
	var errs []error
	for i := range s.sides {
		for _, n := range s.sides[i].nodes {
			errs = append(errs, n.kill())
		}
	}
	return errors.Join(errs...)
}

// startRoost starts the balancer under demonstration. It outlives ctx, so that the last calls
// complete. broke is closed when the balancer exits for any reason.
func (s *demoRun) startRoost(ctx context.Context) (stop func() error, broke <-chan struct{}, err error) {
	var nodes []Node
	for _, n := range s.sides[sideRoost].nodes {
		nodes = append(nodes, Node{n.name, n.addr()})
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	up := make(chan string, 1)
	ended := make(chan struct{})
	var failed error
	go func() {
		defer close(ended)
		failed = s.opts.Balance(ctx, nodes, func(addr string) { up <- addr })
	}()
	stop = func() error {
		cancel()
		<-ended
		if failed != nil {
			return fmt.Errorf("run the balancer: %w", failed)
		}
		return nil
	}
	select {
	case s.sides[sideRoost].addr = <-up:
		return stop, ended, nil
	case <-ended:
		if err := stop(); err != nil {
			return nil, nil, err
		}
		return nil, nil, errors.New("the balancer exited before it started listening")
	}
}

// startRobin starts the round-robin proxy.
func (s *demoRun) startRobin() (stop func() error, err error) {
	var addrs []string
	for _, n := range s.sides[sideRobin].nodes {
		addrs = append(addrs, n.addr())
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for round robin: %w", err)
	}
	s.sides[sideRobin].addr = ln.Addr().String()
	robin := newRobin(addrs, s.clients())
	closeAll := serveHTTP(ln, robin)
	return func() error {
		defer robin.tr.CloseIdleConnections()
		return closeAll()
	}, nil
}

// serveHTTP serves h until stop is called, which closes all connections.
func serveHTTP(ln net.Listener, h http.Handler) (stop func() error) {
	srv := &http.Server{Handler: h, ErrorLog: discard, ReadHeaderTimeout: callTimeout}
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(ln) }()
	return sync.OnceValue(func() error {
		err := srv.Close()
		if e := <-ended; !errors.Is(e, http.ErrServerClosed) {
			err = errors.Join(err, e)
		}
		return err
	})
}

// play generates load, updates the display and kills a node. When the time is over, it waits for
// the last calls.
func (s *demoRun) play(ctx context.Context, broke <-chan struct{}) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.start = time.Now()
	for i := range s.sides {
		s.sides[i].stats.begin(s.start)
	}
	var wg sync.WaitGroup
	wg.Go(func() {
		defer cancel()
		s.load(ctx)
	})
	kill := time.After(s.killTime())
	hot := time.After(s.hotTime())
	v := newView(s.opts)
	tick := time.NewTicker(v.every())
	defer tick.Stop()
	v.begin(s.state())
	var failed error
	for ctx.Err() == nil {
		select {
		case <-kill:
			s.kill()
			v.kill(s.state())
		case <-hot:
			v.hot(s.state())
		case <-tick.C:
			v.show(s.state())
		case <-broke:
			failed = errors.New("the balancer exited during the demo")
			cancel()
		case <-ctx.Done():
		}
	}
	wg.Wait()
	v.end(s.state())
	return errors.Join(failed, v.failed)
}

func (s *demoRun) killTime() time.Duration {
	if s.opts.For > 0 {
		return s.opts.For / 2
	}
	return killAfter
}

// hotTime returns when the hot function gets its first call.
func (s *demoRun) hotTime() time.Duration { return s.killTime() * 3 / 2 }

// kill kills the same node on both sides, closing its listener and all its connections.
func (s *demoRun) kill() {
	s.killed = true
	at := time.Since(s.start)
	for i := range s.sides {
		s.sides[i].stats.kill(s.victim, at)
	}
	for i := range s.sides {
		s.sides[i].nodes[s.victim].kill() // close errors are irrelevant
	}
}

// rand returns the load's source of randomness.
func (s *demoRun) rand() *rand.Rand { return rand.New(rand.NewPCG(s.opts.Seed, 0x726f6f7374)) }

func (s *demoRun) result() Result {
	now := time.Since(s.start)
	return Result{s.sides[sideRoost].stats.snapshot(now), s.sides[sideRobin].stats.snapshot(now)}
}

// state returns the data to display.
func (s *demoRun) state() state {
	st := state{opts: s.opts, at: time.Since(s.start), victim: s.victim, killed: s.killed, Result: s.result()}
	for i, sd := range s.sides {
		for n, nd := range sd.nodes {
			warm := nd.warm()
			if s.killed && n == s.victim {
				warm = -1
			}
			st.warm[i] = append(st.warm[i], warm)
		}
	}
	return st
}
