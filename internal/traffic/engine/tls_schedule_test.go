//go:build linux

package engine

import (
	"bufio"
	"crypto/tls"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
)

func setHandshakeLimits(e *Engine, change func(*handshakeScheduler)) {
	e.handshakes.mu.Lock()
	defer e.handshakes.mu.Unlock()
	change(&e.handshakes)
}

func (d *tlsProxy) awaitHandshakes(started, queued int) {
	d.t.Helper()
	waittest.For(d.t, "the expected handshakes are started and queued", func() bool {
		s := &d.e.handshakes
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.started == started && s.clients.Len() == queued
	})
}

// awaitIdleWorkers waits until no worker is left that could act on a change of the limits.
func (d *tlsProxy) awaitIdleWorkers() {
	d.t.Helper()
	waittest.For(d.t, "the workers have exited", func() (exited bool) {
		setHandshakeLimits(d.e, func(s *handshakeScheduler) { exited = s.workers == 0 })
		return exited
	})
}

// pausedClient has sent its ClientHello, and reads nothing until finish is called.
type pausedClient struct {
	net.Conn
	reader *bufio.Reader
	resume chan struct{}
	finish func() error // completes the handshake and a request
}

func (c *pausedClient) Read(b []byte) (int, error) {
	<-c.resume
	return c.reader.Read(b)
}

func (d *tlsProxy) pausedClient() *pausedClient {
	c := &pausedClient{Conn: d.dial(), resume: make(chan struct{})}
	c.reader = bufio.NewReader(c.Conn)
	done := make(chan error)
	go func() {
		s := tls.Client(c, d.client())
		io.WriteString(s, get) // if this fails, so does the read
		_, err := s.Read(make([]byte, 1))
		done <- err
	}()
	c.finish = sync.OnceValue(func() error {
		close(c.resume)
		return <-done
	})
	d.t.Cleanup(func() {
		c.Close()
		c.finish()
	})
	return c
}

// stalledClient returns a paused client that the proxy has answered.
func (d *tlsProxy) stalledClient() *pausedClient {
	d.t.Helper()
	c := d.pausedClient()
	if _, err := c.reader.Peek(1); err != nil {
		d.t.Fatal(err)
	}
	return c
}

// openSmallTLS returns a proxy with two loops, a stopped clock, and memory for two handshakes.
func openSmallTLS(t *testing.T) *tlsProxy {
	d := openTLS(t, echo, func(d *tlsProxy, _ *core.Snapshot) {
		d.loops = 2
		d.set.HeadTimeout = 10 * time.Second
	})
	t.Cleanup(d.clock.stop())
	setHandshakeLimits(d.e, func(s *handshakeScheduler) { s.assured = 2 })
	return d
}

// measureMemory gives the handshakes 48 MiB, and returns the bytes that count as used.
func (d *tlsProxy) measureMemory() *atomic.Int64 {
	var used atomic.Int64
	setHandshakeLimits(d.e, func(s *handshakeScheduler) {
		s.memory = 48 << 20
		s.memoryInUse = used.Load
	})
	return &used
}

func TestSlowHandshakesAreAdmittedAndKeptWhileMemoryIsFree(t *testing.T) {
	d := openSmallTLS(t)
	used := d.measureMemory()
	used.Store(32<<20 - startedHandshakeMemory) // there is always room for one more
	var clients []*pausedClient
	for range 6 {
		clients = append(clients, d.stalledClient())
	}
	used.Store(33 << 20)
	d.clock.advance(d.e, handshakeGrace+time.Second) // memory is short, but no client is queued
	clients = append(clients, d.pausedClient())
	d.awaitHandshakes(6, 1)
	d.awaitIdleWorkers()
	used.Store(30 << 20)
	d.clock.advance(d.e, handshakeGrace+time.Second)
	d.awaitHandshakes(7, 0)
	for i, c := range clients {
		if err := c.finish(); err != nil {
			t.Errorf("client %d: %v, want a response", i, err)
		}
	}
}

func TestEvictionFreesAPlaceAfterMemoryHasBecomeShort(t *testing.T) {
	d := openSmallTLS(t)
	used := d.measureMemory()
	for range 6 {
		d.stalledClient()
	}
	used.Store(33 << 20)
	queued := d.pausedClient()
	d.awaitHandshakes(6, 1)
	d.clock.advance(d.e, handshakeGrace+time.Second)
	if err := queued.finish(); err != nil {
		t.Errorf("queued client: %v, want a response", err)
	}
}

func TestGrowingHandshakeIsClosedWhenMemoryIsOverdrawn(t *testing.T) {
	d := openSmallTLS(t)
	used := d.measureMemory()
	first := d.stalledClient()
	second := d.stalledClient()
	growing := d.stalledClient()
	used.Store(43 << 20)
	send(t, growing.Conn, "\x14\x03\x03\x00\x01\x01") // ChangeCipherSpec does not end the handshake
	d.awaitHandshakes(2, 0)
	if f, s, g := first.finish(), second.finish(), growing.finish(); f != nil || s != nil || g == nil {
		t.Errorf("errors of the two assured clients and the third: %v, %v, %v; want only the last", f, s, g)
	}
}

func TestHandshakeOrder(t *testing.T) {
	const older, newer, node, resumed = 0, 1, 2, 3
	for delay, want := range map[time.Duration][]int{0: {resumed, node, older, newer}, 2 * newestFirstAfter: {resumed, node, newer, older}} {
		s := handshakeScheduler{maxWorkers: 2, assured: 8, maxQueuedBytes: 1 << 20, clock: func() mono.Time { return mono.Time(delay) }}
		all := []*handshake{older: {conn: &tlsConn{}}, newer: {conn: &tlsConn{}},
			node:    {nodeConfig: func() (*tls.Config, error) { return nil, nil }},
			resumed: {step: func() (struct{}, bool) { return struct{}{}, false }}}
		for i, h := range all {
			s.add(h)
			if start := s.addWorker(); start != (i < 2) {
				t.Errorf("add %d starts a worker: %v, want two workers", i, start)
			}
		}
		var got []int
		for h := s.next(); h != nil; h = s.next() {
			got = append(got, slices.Index(all, h))
		}
		if !slices.Equal(got, want) || s.queuedBytes != 0 {
			t.Errorf("after %v: order %v with %d bytes left, want %v and 0", delay, got, s.queuedBytes, want)
		}
	}
}

func TestHandshakeLimitsFollowMemory(t *testing.T) {
	for _, memory := range []int{96 << 20, 1 << 30} {
		e := &Engine{opts: Options{Memory: int64(memory), Loops: 64}}
		e.initHandshakes()
		if got := e.handshakes.assured*startedHandshakeMemory + e.handshakes.maxQueuedBytes; got < memory/4 || got > memory/3 {
			t.Errorf("handshakes may use %d of %d bytes, want a quarter to a third", got, memory)
		}
	}
}

func TestHandshakesUseAllWorkersAndSkipClientsThatLeft(t *testing.T) {
	var computed atomic.Int64
	proceed := make(chan struct{})
	release := sync.OnceFunc(func() { close(proceed) })
	defer release()
	d := openTLS(t, echo, func(d *tlsProxy, _ *core.Snapshot) {
		d.permits = make(chan struct{}, 3)
		d.conf.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
			computed.Add(1)
			<-proceed
			return nil, nil
		}
	})
	clients := []*pausedClient{d.pausedClient(), d.pausedClient(), d.pausedClient(), d.pausedClient()}
	d.awaitHandshakes(3, 1)
	leaving := d.pausedClient()
	d.awaitHandshakes(3, 2)
	leaving.Close()
	d.awaitHandshakes(3, 1)
	release()
	for _, c := range clients {
		if err := c.finish(); err != nil {
			t.Error(err)
		}
	}
	if s := d.e.Loops()[0]; computed.Load() != 4 || s.FailedHandshakes != 1 || s.PendingHandshakes != 0 {
		t.Errorf("%d handshakes computed, %d failed, %d pending; want 4, 1, 0", computed.Load(), s.FailedHandshakes, s.PendingHandshakes)
	}
}

func TestStalledHandshakeIsEvictedOnlyForQueuedClients(t *testing.T) {
	d := openSmallTLS(t)
	d.measureMemory().Store(33 << 20)
	protected := d.stalledClient()
	slow := d.stalledClient()
	d.clock.advance(d.e, handshakeGrace+time.Second)
	if err := slow.finish(); err != nil {
		t.Errorf("slow client with an empty queue: %v, want a response", err)
	}
	stalled := d.stalledClient()
	queued := d.pausedClient()
	d.awaitHandshakes(2, 1)
	d.clock.advance(d.e, handshakeGrace+time.Second)
	if q, p, s := queued.finish(), protected.finish(), stalled.finish(); q != nil || p != nil || s == nil {
		t.Errorf("errors of the queued, protected and stalled clients: %v, %v, %v; want only the last", q, p, s)
	}
}

func TestHandshakeIsNotEvictedIfAllClientsAreSlow(t *testing.T) {
	d := openSmallTLS(t)
	first := d.stalledClient()
	d.clock.advance(d.e, 9*time.Second)
	first.finish()
	_ = d.stalledClient()
	slow := d.stalledClient()
	_ = d.pausedClient()
	d.awaitHandshakes(2, 1)
	d.clock.advance(d.e, handshakeGrace+time.Second)
	if err := slow.finish(); err != nil {
		t.Errorf("client that is faster than the last one: %v, want a response", err)
	}
}

func TestQueueTimeDoesNotShortenAHandshake(t *testing.T) {
	d := openSmallTLS(t)
	setHandshakeLimits(d.e, func(s *handshakeScheduler) { s.assured = 0 })
	late := d.pausedClient()
	d.awaitHandshakes(0, 1)
	d.clock.advance(d.e, 30*time.Second)
	d.awaitIdleWorkers()
	setHandshakeLimits(d.e, func(s *handshakeScheduler) { s.assured = 1 })
	d.stalledClient().Close() // starts a worker
	late.reader.Peek(1)
	d.clock.advance(d.e, 9*time.Second)
	if err := late.finish(); err != nil {
		t.Errorf("after 30 s in the queue and 9 s in the handshake: %v, want a response", err)
	}
	d.stalledClient()
	d.clock.advance(d.e, 11*time.Second)
	d.awaitHandshakes(0, 0) // an evictable handshake still has a deadline
}

func TestFullHandshakeQueueDropsItsOldestClient(t *testing.T) {
	d := openSmallTLS(t)
	first := d.stalledClient()
	_ = d.stalledClient()
	oldest := d.pausedClient()
	d.awaitHandshakes(2, 1)
	setHandshakeLimits(d.e, func(s *handshakeScheduler) { s.maxQueuedBytes = s.queuedBytes })
	newest := d.pausedClient()
	if o, f, n := oldest.finish(), first.finish(), newest.finish(); o == nil || f != nil || n != nil {
		t.Errorf("errors of the oldest queued, a started and the newest client: %v, %v, %v; want only the first", o, f, n)
	}
}
