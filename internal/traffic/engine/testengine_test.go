package engine

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
)

// testEngine adapts an Engine to enginetest.Engine.
type testEngine struct {
	*Engine
	clock   testClock
	dials   atomic.Pointer[func()]
	stop    context.CancelFunc
	running sync.WaitGroup
}

// loopsOfTests is large enough to spread connections over several loops.
const loopsOfTests = 2

func open(t testing.TB, o enginetest.Options) enginetest.Engine {
	return openOn(t, o, loopsOfTests, openKernel)
}

func openKernel() (kernel.Kernel, error) { return kernel.Open(slog.New(slog.DiscardHandler)) }

func openOnPoll(t testing.TB, o enginetest.Options) enginetest.Engine {
	return openOn(t, o, loopsOfTests, func() (kernel.Kernel, error) { return openPollOfMacOS() })
}

func openOn(t testing.TB, o enginetest.Options, loops int, system func() (kernel.Kernel, error)) *testEngine {
	t.Helper()
	c := &testEngine{}
	e, err := newEngine(Options{Snapshot: o.Snapshot, Record: o.Record, Log: o.Log, Loops: loops, Relay: o.Relay, Clock: clockOf(c.clock.now)}, func() (kernel.Kernel, error) {
		k, err := system()
		return &dialHook{k, &c.dials}, err
	})
	if err != nil {
		t.Fatal(err)
	}
	if loops == loopsOfTests {
		// Keep the first few clients on one loop. Cases about reuse need them to share connections to nodes.
		e.loops[0].nextSpread = never
	}
	c.Engine = e
	ctx, stop := context.WithCancel(context.Background())
	c.stop = stop
	c.running.Go(func() { e.Run(ctx) })
	return c
}

func (c *testEngine) Housekeeping() {
	onLoops(c.Engine, func(l *loop) {
		l.lastHousekeeping = -never / 2
		l.lastSweep = -never / 2
		l.housekeeping()
	})
}

func (c *testEngine) Advance(d time.Duration) { c.clock.advance(c.Engine, d) }

func (c *testEngine) StopClock() (resume func()) { return c.clock.stop() }

func (c *testEngine) OnDial(f func()) { c.dials.Store(&f) }

func (c *testEngine) Stop(t testing.TB) {
	c.stop()
	c.running.Wait()
	if n := c.Panics.Load(); n > 0 {
		t.Errorf("the engine recovered from %d panics, want 0", n)
	}
	if n := c.heldBodies.Load(); n != 0 {
		t.Errorf("%d bytes of request bodies still count as held", n)
	}
	for _, l := range c.loops {
		if len(l.bridges) != 0 || l.parked != 0 || l.parkedTunnels != 0 || len(l.throttle.backlogs) != 0 {
			t.Errorf("loop %d leaked %d bridges, %d parked requests, %d parked tunnels, %d backlogs; want none", l.id, len(l.bridges), l.parked, l.parkedTunnels, len(l.throttle.backlogs))
		}
		if l.slab.used != 0 || l.buffers.Lent != 0 || l.pipes.open != 0 || l.wheel.n != 0 || len(l.queues) != 0 || l.stats.idleNodeConns.Load() != 0 || l.clientCount.Load() != 0 {
			t.Errorf("loop %d leaked %d connections, %d buffers, %d pipes, %d deadlines, %d queues, %d idle node connections, %d clients; want none",
				l.id, l.slab.used, l.buffers.Lent, l.pipes.open, l.wheel.n, len(l.queues), l.stats.idleNodeConns.Load(), l.clientCount.Load())
		}
	}
}

// dialHook is a kernel that runs a callback before each dial.
type dialHook struct {
	kernel.Kernel
	dials *atomic.Pointer[func()]
}

func (k *dialHook) Dial(to *kernel.Target) (int32, syscall.Errno) {
	if f := k.dials.Load(); f != nil {
		(*f)()
	}
	return k.Kernel.Dial(to)
}

// Wait never keeps the processor: there are not enough for the loops of all tests that run at a time.
func (k *dialHook) Wait(events []kernel.Event, d time.Duration, _ bool) (int, syscall.Errno) {
	return k.Kernel.Wait(events, d, false)
}

// OpenDefault opens an engine on the system's own kernel interface, for the contract tests in package reactor_test.
func OpenDefault(t testing.TB, o enginetest.Options) enginetest.Engine { return open(t, o) }

// OpenOnPoll opens an engine on poll(2) with the behaviour of macOS, for the same tests.
func OpenOnPoll(t testing.TB, o enginetest.Options) enginetest.Engine { return openOnPoll(t, o) }

// OpenWith16Loops is like OpenDefault, with the loops of a large machine.
func OpenWith16Loops(t testing.TB, o enginetest.Options) enginetest.Engine {
	return openOn(t, o, 16, openKernel)
}
