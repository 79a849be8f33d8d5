package probe

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"net/http"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// connector runs the plain probes: TCP and HTTP/1.1 checks of an IP address, without TLS or a PROXY header. It waits for
// all of them in one call of poll.
//
// A goroutine and package net give the same results, and a test compares them. But they take twice the CPU time, and
// their garbage doubles the heap of a balancer that has thousands of nodes and nothing else to do.
type connector struct {
	prober   *Prober
	owner    *sync.WaitGroup
	requests chan *schedule // has room for all probes
	pending  chan struct{}  // signals new requests while the goroutine does not poll

	polling atomic.Bool // the goroutine needs a write to event
	mu      sync.Mutex  // keeps event open during a write
	event   int         // an eventfd that ends poll; -1 before the first request, and after the end
	closed  bool

	// These fields belong to the goroutine.
	active  []plainProbe
	polled  []unix.PollFd // event, followed by the sockets of active
	ended   []plainProbe
	request bytes.Buffer
	arrived arrivedBytes
	reader  bufio.Reader
}

// plainProbe is one probe of the connector.
type plainProbe struct {
	schedule *schedule
	socket   int
	deadline mono.Time
	request  *http.Request // nil until it has been sent

	// The outcome: the fraction of its memory that the node reports as used, and the reason for a failure.
	memory float64
	err    error
}

// progress is the state of a plainProbe after an event.
type progress int

const (
	waiting    progress = iota
	finished            // it has its outcome
	handedOver          // a goroutine has taken it, with its socket
)

// startConnector returns a connector whose goroutine runs until ctx is done.
func startConnector(ctx context.Context, p *Prober, owner *sync.WaitGroup) *connector {
	c := &connector{prober: p, owner: owner, requests: make(chan *schedule, p.answering.width+p.hanging.width), pending: make(chan struct{}, 1), event: -1}
	owner.Go(func() { c.run(ctx) })
	owner.Go(func() {
		<-ctx.Done()
		c.interrupt()
	})
	return c
}

// plainAddress returns the address of a target whose probes are plain, and otherwise the zero value.
func plainAddress(t *core.Target) netip.AddrPort {
	s := &t.Settings
	isPlainHTTP := s.Kind == core.HealthHTTP && s.Protocol != core.ProtocolH2C && !usesGRPC(t) && len(s.Path)+len(s.Host) <= maxPlainRequest
	if (s.Kind != core.HealthTCP && !isPlainHTTP) || s.TLS != nil || s.SendProxy != 0 || len(t.OtherAddrs) > 0 {
		return netip.AddrPort{}
	}
	addr, err := netip.ParseAddrPort(t.Addr)
	ip := addr.Addr().Unmap()
	isSpecial := ip.Zone() != "" || ip.IsUnspecified() || core.Forbidden(ip)
	if err != nil || isSpecial {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(ip, addr.Port())
}

// add queues the probe of s, and reports false if the connector cannot run it. The probe begins with the next flush.
func (c *connector) add(s *schedule) bool {
	if !s.plainAddr.IsValid() || !c.open() {
		return false
	}
	c.requests <- s
	return true
}

// open creates the eventfd if there is none yet, and reports whether it exists.
func (c *connector) open() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.event < 0 && !c.closed {
		if fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK); err == nil {
			c.event = fd
		}
	}
	return c.event >= 0
}

func (c *connector) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.event >= 0 {
		unix.Close(c.event)
	}
	c.event = -1
	c.closed = true
}

// flush begins the probes that were added.
func (c *connector) flush() {
	if len(c.requests) > 0 {
		c.interrupt()
	}
}

// interrupt makes the goroutine look for new and canceled probes.
func (c *connector) interrupt() {
	select {
	case c.pending <- struct{}{}:
	default: // a signal is already pending
	}
	if c.polling.Load() {
		c.mu.Lock()
		defer c.mu.Unlock()
		unix.Write(c.event, binary.NativeEndian.AppendUint64(make([]byte, 0, 8), 1)) // fails only if the goroutine has ended
	}
}

func (c *connector) run(ctx context.Context) {
	defer c.close()
	for ctx.Err() == nil {
		if len(c.active)+len(c.requests) == 0 {
			<-c.pending
		}
		for range len(c.requests) {
			c.begin(ctx, plainProbe{schedule: <-c.requests})
		}
		if len(c.active) > 0 {
			c.await(ctx)
		}
		c.reportEnded(ctx)
	}
	for _, k := range c.active {
		unix.Close(k.socket)
	}
}

// begin opens a socket and starts to connect it.
func (c *connector) begin(ctx context.Context, k plainProbe) {
	t := &k.schedule.target
	k.deadline = mono.Now().Add(t.Settings.Timeout)
	var err error
	if k.socket, err = connectTo(k.schedule.plainAddr, isBare(t)); err != nil {
		k.err = connectionError{explain(ctx, t, connectStep, err)}
		c.ended = append(c.ended, k)
		return
	}
	c.active = append(c.active, k)
}

// await waits for events once, and moves the probes that have finished from active to ended.
func (c *connector) await(ctx context.Context) {
	// A probe times out only if its socket is not ready after the deadline, so a stalled balancer blames no node.
	before := mono.Now()
	err := c.poll(before)
	if err == unix.EINTR {
		return
	}
	remaining := c.active[:0]
	for i, k := range c.active {
		state := finished
		switch events := c.polled[i+1].Revents; {
		case err != nil:
			k.err = unix.ENOMEM // or the limit on files was lowered; neither is the node's fault
		case k.schedule.canceled.Load():
		case events != 0 && k.request == nil:
			state = c.connected(ctx, &k, events)
		case events != 0:
			state = c.readResponse(ctx, &k)
		case k.deadline <= before:
			k.err = k.timeoutError(ctx)
		default:
			state = waiting
		}
		switch state {
		case waiting:
			remaining = append(remaining, k)
		case finished:
			unix.Close(k.socket)
			c.ended = append(c.ended, k)
		}
	}
	clear(c.active[len(remaining):])
	c.active = remaining
}

// poll waits for an event of an active probe, for the first of their deadlines, or for an interruption.
func (c *connector) poll(now mono.Time) error {
	deadline := mono.Never
	c.polled = append(c.polled[:0], unix.PollFd{Fd: int32(c.event), Events: unix.POLLIN})
	for _, k := range c.active {
		deadline = min(deadline, k.deadline)
		wanted := unix.PollFd{Fd: int32(k.socket), Events: unix.POLLOUT}
		if k.request != nil {
			wanted.Events = unix.POLLIN
		}
		c.polled = append(c.polled, wanted)
	}
	c.polling.Store(true)
	defer c.polling.Store(false)
	select {
	case <-c.pending: // came too early for the eventfd
		deadline = now
	default:
	}
	if len(c.ended) > 0 {
		deadline = now
	}
	timeout := unix.NsecToTimespec(int64(max(0, deadline.Sub(now))))
	_, err := unix.Ppoll(c.polled, &timeout, nil)
	if c.polled[0].Revents != 0 {
		var count [8]byte
		unix.Read(c.event, count[:]) // only resets it
	}
	return err
}

// connected continues a probe whose connect has ended.
func (c *connector) connected(ctx context.Context, k *plainProbe, events int16) progress {
	t := &k.schedule.target
	err := connectError(k.socket, k.schedule.plainAddr, events)
	switch {
	case err != nil && !wasAccepted(err):
		k.err = connectionError{explain(ctx, t, connectStep, err)}
	case t.Settings.Kind == core.HealthHTTP:
		return c.sendRequest(ctx, k, err)
	}
	return finished
}

func (k *plainProbe) timeoutError(ctx context.Context) error {
	t := &k.schedule.target
	if k.request == nil {
		return connectionError{explain(ctx, t, connectStep, os.ErrDeadlineExceeded)}
	}
	return explain(ctx, t, requestStep(t, k.request), os.ErrDeadlineExceeded)
}

// reportEnded reports the probes that have ended. Options.Report may block, for example during a large reload. The active
// probes cannot send their requests meanwhile, so that time does not count against their nodes.
func (c *connector) reportEnded(ctx context.Context) {
	const noticeable = 10 * time.Millisecond
	began := mono.Now()
	for i := range c.ended {
		c.report(ctx, &c.ended[i])
	}
	clear(c.ended)
	c.ended = c.ended[:0]
	if blocked := mono.Now().Sub(began); blocked >= noticeable {
		for i := range c.active {
			c.active[i].deadline = c.active[i].deadline.Add(blocked)
		}
	}
}

// report passes on the outcome of a probe, unless the probe was canceled, and schedules the target's next probe.
func (c *connector) report(ctx context.Context, k *plainProbe) {
	s := k.schedule
	if ctx.Err() == nil && !s.canceled.Load() {
		c.prober.reportResult(&s.target, core.ProbeResult{Memory: k.memory}, k.err)
	}
	c.prober.finish(s)
}
