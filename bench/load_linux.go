package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// Load is one run of the load generator.
type Load struct {
	Case    Case
	Port    int // the proxy's loopback port
	Seconds float64
	Warm    float64
	PIDs    []int // the proxy's processes, whose CPU time is measured
	Ours    []int // other bench processes, excluded from Sample.Others

	// MainThread counts only the first thread of the proxy. In the blind relay, the others belong to
	// the Go runtime, which a relay does not need.
	MainThread bool

	Sessions string // path of a file with a key or token on each line; if empty, each connection has its own key
}

const (
	// dialTimeout is the timeout for opening all connections, before measurement starts.
	dialTimeout = 5 * time.Second
	// grace is how long an open loop waits for outstanding responses after its window. Slower
	// responses count as errors.
	grace = time.Second
	// maxErrors is the number of errors at which a run is aborted.
	maxErrors = 100_000
)

// loader is a load generator that handles all its connections in one epoll loop.
//
// In a closed loop, each connection sends its next request after the previous response. In an open
// loop, request i is due at i/rate regardless of earlier requests, and is sent once it is due and a
// connection is idle. Its latency is measured from the due time, so that a stall is charged to
// every request it delayed (no coordinated omission).
type loader struct {
	load   Load
	poll   *poller
	conns  []loadConn
	idle   []int // FIFO of connections without a request; open loop only
	start  time.Time
	from   time.Duration // start of the measured window; earlier requests have no latency recorded
	next   int64         // number of the next request due; open loop only
	done   int64
	hist   Hist
	errors int64
	wrong  int64
	err    error // fatal error that ends the run
	open   int   // connections established
	body   []byte
	buf    [256 << 10]byte

	sessions [][]byte // if not nil, the requests that the connections send in turn
	sent     int      // number of those sent so far
}

func (l *Load) target() target { return l.Case.target(l.Port, nil) }

// runLoad runs a case against a proxy and prints a Sample.
func runLoad(load Load, out io.Writer) (err error) {
	var s Sample
	ctx := context.Background() // the parent process stops us
	switch {
	case load.Case.Kind == Idle:
		s, err = load.idle(ctx)
	case load.Case.Kind == Storm:
		s, err = load.storm(ctx)
	case load.Case.Kind == Flooded:
		s, err = load.flood(ctx)
	case load.Case.Gzip && load.Case.Downloads == 0:
		s, err = newGzipLoader(load).run(ctx)
	case load.Case.Front == TLS || load.Case.Streams > 0:
		l := &netLoader{load: load, to: load.target(), body: body(bodySize(load.Case.Path))}
		s, err = l.run(ctx)
	default:
		s, err = runLoader(load)
	}
	if err != nil {
		return err
	}
	return json.NewEncoder(out).Encode(s)
}

func runLoader(load Load) (s Sample, err error) {
	// Keep the default timer slack of 50 us from delaying due requests.
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, 1, 0, 0, 0); err != nil {
		return s, fmt.Errorf("set the timer slack: %w", err)
	}
	p, err := newPoller()
	if err != nil {
		return s, err
	}
	l := &loader{load: load, poll: p, conns: make([]loadConn, load.Case.Conns), body: body(bodySize(load.Case.Path))}
	l.sessions, err = load.sessionRequests()
	if err != nil {
		return s, err
	}
	return l.run()
}

func (l *loader) run() (Sample, error) {
	var s Sample
	c := &l.load.Case
	for i := range l.conns {
		l.conns[i] = loadConn{fd: -1, req: requestTo(appHost(c.Apps, i), *c, userKey(i))}
		if c.PerRequest {
			continue
		}
		if err := l.dial(i); err != nil {
			return s, err
		}
	}
	if !c.PerRequest {
		if err := l.established(); err != nil {
			return s, err
		}
	}
	l.from = seconds(l.load.Warm)
	end := l.from + seconds(l.load.Seconds)
	l.start = time.Now()
	for i := range l.conns {
		l.free(i, 0)
	}
	if err := l.until(l.from, end); err != nil {
		return s, err
	}
	n0 := l.done
	e0 := l.errors
	before, err := l.load.look(l.start)
	if err != nil {
		return s, err
	}
	if err := l.until(end, end); err != nil {
		return s, err
	}
	n1 := l.done
	after, err := l.load.look(l.start)
	if err != nil {
		return s, err
	}
	if c.Rate > 0 {
		if err := l.drain(end); err != nil {
			return s, err
		}
	}
	s = between(before, after, n1-n0, l.errors-e0, l.wrong, &l.hist)
	return s, nil
}

// between returns the sample for the interval between two readings.
func between(before, after cpuReading, requests, errors, wrong int64, latencies *Hist) Sample {
	s := Sample{Requests: requests, Seconds: (after.at - before.at).Seconds(), Errors: errors, Wrong: wrong, RSS: after.proxy.RSS,
		Others: before.machine.others(after.machine, after.all()-before.all(), int64(after.at-before.at))}
	s.count(latencies, before.proxy, after.proxy)
	if requests > 0 {
		s.Bench = float64(after.ours.Run-before.ours.Run) / 1e3 / float64(requests)
	}
	return s
}

// cpuReading is a reading of CPU usage at one end of the measured window.
type cpuReading struct {
	at          time.Duration
	proxy, ours Usage
	machine     Machine
}

func (s cpuReading) all() int64 { return s.proxy.Run + s.ours.Run }

func (l *Load) look(start time.Time) (s cpuReading, err error) {
	s.at = time.Since(start)
	s.proxy, err = usage(l.PIDs)
	if err != nil {
		return s, err
	}
	if l.MainThread {
		s.proxy.Run, err = mainThreadRun(l.PIDs[0])
		if err != nil {
			return s, err
		}
	}
	s.ours, err = usage(append(l.Ours, os.Getpid()))
	if err != nil {
		return s, err
	}
	s.machine, err = machine()
	return s, err
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// established waits until all connections are established.
func (l *loader) established() error {
	limit := time.Now().Add(dialTimeout)
	for l.open < len(l.conns) {
		events, err := l.poll.wait(time.Until(limit))
		if err != nil {
			return err
		}
		for _, ev := range events {
			c := &l.conns[ev.Fd]
			if ev.Events&(unix.EPOLLERR|unix.EPOLLHUP) != 0 {
				return errors.New("the proxy refuses connections")
			}
			if ev.Events&unix.EPOLLOUT != 0 && !c.up {
				c.up = true
				l.open++
			}
		}
		if len(events) == 0 && time.Now().After(limit) {
			return fmt.Errorf("%d of %d connections stand after %v", l.open, len(l.conns), dialTimeout)
		}
	}
	return nil
}

// until runs the load until time t. end is the end of the measured window. Both are relative to the
// start.
func (l *loader) until(t, end time.Duration) error {
	for {
		now := time.Since(l.start)
		if now >= t {
			return nil
		}
		wait := t - now
		if l.load.Case.Rate > 0 {
			wait = min(wait, l.fire(now, end))
		}
		if err := l.turn(wait); err != nil {
			return err
		}
	}
}

// drain waits for the responses to all open-loop requests that were due before the end of the
// window.
func (l *loader) drain(end time.Duration) error {
	limit := end + grace
	for {
		now := time.Since(l.start)
		l.fire(now, end)
		busy := int64(len(l.conns) - len(l.idle))
		late := max(int64(end.Seconds()*l.load.Case.Rate)-l.next, 0)
		if busy == 0 && late == 0 {
			return nil
		}
		if now >= limit {
			l.errors += busy + late
			return nil
		}
		if err := l.turn(limit - now); err != nil {
			return err
		}
	}
}

// fire sends the requests that are due, as long as there are idle connections. It returns the time
// until the next request is due.
func (l *loader) fire(now, end time.Duration) time.Duration {
	for {
		due := seconds(float64(l.next) / l.load.Case.Rate)
		if due >= end {
			return end
		}
		if due > now {
			return due - now
		}
		if len(l.idle) == 0 {
			return end // a response will wake us
		}
		i := l.idle[0]
		l.idle = append(l.idle[:0], l.idle[1:]...)
		l.next++
		l.send(i, due)
	}
}

// turn polls once and handles the ready connections.
func (l *loader) turn(wait time.Duration) error {
	events, err := l.poll.wait(max(wait, 0))
	if err != nil {
		return err
	}
	for _, ev := range events {
		if c := &l.conns[ev.Fd]; c.fd >= 0 && c.gen == ev.Pad {
			l.ready(int(ev.Fd))
		}
	}
	if l.errors > maxErrors {
		return fmt.Errorf("more than %d errors", maxErrors)
	}
	return l.err
}
