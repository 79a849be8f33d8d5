//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/traffic/engine/kernel"
)

const okWithBody = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"

// pair returns a testLoop with two clients and two idle connections to the node.
func pair(t *testing.T) (s *testLoop, clients, nodes [2]*fakeFD) {
	s = newTestLoop(t, nil, oneNode)
	for i := range clients {
		clients[i] = s.client(1<<20, getRequest)
	}
	for i := range nodes {
		nodes[i] = s.node(i)
		nodes[i].takeOutput(1 << 20)
		nodes[i].receive([]byte(okWithBody))
	}
	s.turns(3)
	for _, c := range clients {
		if got := string(c.takeOutput(1 << 20)); !strings.HasSuffix(got, "ok") {
			t.Fatalf("the first response is %q, want the body \"ok\"", got)
		}
	}
	s.kernel.batches = nil
	return s, clients, nodes
}

func TestWritesOfOneTurnAreBatchedInOneSyscall(t *testing.T) {
	s, clients, nodes := pair(t)
	for _, c := range clients {
		c.receive([]byte(getRequest))
	}
	s.turns(1)
	for _, n := range nodes {
		if got := string(n.takeOutput(1 << 20)); !strings.HasPrefix(got, "GET /k ") {
			t.Errorf("a node received %q within the turn, want GET /k", got)
		}
		n.receive([]byte(okWithBody))
	}
	s.turns(1)
	for _, c := range clients {
		if got := string(c.takeOutput(1 << 20)); !strings.HasSuffix(got, "ok") {
			t.Errorf("a client received %q within the turn, want the body \"ok\"", got)
		}
	}
	if !slices.Equal(s.kernel.batches, []int{2, 2}) {
		t.Errorf("writes per call of sendAll = %v, want [2 2]", s.kernel.batches)
	}
}

// A request in the outbox has not been sent, so it may be retried on another connection even if it is
// not idempotent.
func TestARequestThatDidNotLeaveTheOutboxIsSentAgain(t *testing.T) {
	s, clients, nodes := pair(t)
	for _, n := range nodes {
		n.receiveReset()
		n.changed = false // the loop gets no event before it writes
	}
	for _, c := range clients {
		c.receive([]byte("POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbody"))
	}
	s.turns(3)
	if len(s.dialled) != 4 {
		t.Fatalf("%d dials, want 4 (two of them new); records: %+v", len(s.dialled), s.records)
	}
	for i := range clients {
		n := s.node(2 + i)
		if got := string(n.takeOutput(1 << 20)); !strings.HasSuffix(got, "\r\n\r\nbody") {
			t.Errorf("the node received %q on the new connection, want the POST with its body", got)
		}
		n.receive([]byte(okWithBody))
	}
	s.turns(3)
	for _, c := range clients {
		if got := string(c.takeOutput(1 << 20)); !strings.HasPrefix(got, "HTTP/1.1 200 ") {
			t.Errorf("a client received %q, want status 200", got)
		}
	}
}

// The messages are larger than one prefetch, so the rest must follow the prefetched bytes.
func TestPrefetchedInputIsReadCompletelyAndInOrder(t *testing.T) {
	s, clients, nodes := pair(t)
	var b strings.Builder
	for b.Len() < 3*prefetchSize {
		fmt.Fprintf(&b, "%07d\n", b.Len())
	}
	long := b.String()
	for _, c := range clients {
		c.receive([]byte("POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 3072\r\n\r\n" + long))
	}
	s.turns(4)
	for _, n := range nodes {
		if _, body, _ := strings.Cut(string(n.takeOutput(1<<20)), "\r\n\r\n"); body != long {
			t.Errorf("the node received a body of %d bytes, want the %d sent, unchanged", len(body), len(long))
		}
		n.receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 3072\r\n\r\n" + long))
	}
	s.turns(4)
	for _, c := range clients {
		if _, body, _ := strings.Cut(string(c.takeOutput(1<<20)), "\r\n\r\n"); body != long {
			t.Errorf("a client received a body of %d bytes, want the %d sent, unchanged", len(body), len(long))
		}
	}
}

// kernelHook is a kernel that runs callbacks when the loop reads, and counts spliced bytes.
type kernelHook struct {
	*fakeLoop
	read    func(fd int32)
	readAll func()
	spliced int
	waited  []int // how much was spliced before each call of sendAll
}

func hookKernel(s *testLoop) *kernelHook {
	m := &kernelHook{fakeLoop: s.loop.kernel.(*fakeLoop), read: func(int32) {}, readAll: func() {}}
	s.loop.kernel = m
	return m
}

func (m *kernelHook) Recv(fd int32, b []byte) (int, syscall.Errno) {
	n, errno := m.fakeLoop.Recv(fd, b)
	m.read(fd)
	return n, errno
}

func (m *kernelHook) RecvAll(all []kernel.Op) {
	m.fakeLoop.RecvAll(all)
	m.readAll()
}

func (m *kernelHook) Splice(from, to int32, n int) (int, syscall.Errno) {
	n, errno := m.fakeLoop.Splice(from, to, n)
	m.spliced += n
	return n, errno
}

func (m *kernelHook) SendAll(all []kernel.Op) {
	m.waited = append(m.waited, m.spliced)
	m.spliced = 0
	m.fakeLoop.SendAll(all)
}

// The client is read twice in one turn. In between, the node has an event that also reports its socket
// as writable.
func TestOutboxDataIsSentOnce(t *testing.T) {
	for seed := range uint64(8) {
		s := newTestLoop(t, serveTCP, oneNode)
		c := s.client(1<<20, "hello ")
		n := s.node(0)
		s.turns(3)
		n.takeOutput(1 << 20)
		s.kernel.rnd = rand.New(rand.NewPCG(seed, 1)) // determines the order of events
		s.loop.requeue(s.conn(c))                     // as if it had used up its read budget in the last turn
		c.receive([]byte("one "))
		n.receive([]byte("ack"))
		m := hookKernel(s)
		more := true
		m.read = func(fd int32) {
			if fd == n.fd && more {
				more = false
				c.receive([]byte("two "))
			}
		}
		s.turns(4)
		if got := string(n.takeOutput(1 << 20)); got != "one two " {
			t.Errorf("seed %d: the node received %q, want \"one two \"", seed, got)
		}
		s.end()
	}
}

// A node that closed its idle connection did not get the request, whichever event comes first.
func TestARequestOnAConnectionThatHasEndedIsSentOnAnother(t *testing.T) {
	for seed := range uint64(8) {
		s, clients, nodes := pair(t)
		s.kernel.rnd = rand.New(rand.NewPCG(seed, 1))
		for _, n := range nodes {
			n.receiveEOF()
		}
		for _, c := range clients {
			c.receive([]byte("POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbody"))
		}
		s.turns(3)
		if len(s.dialled) != 4 || len(clients[0].out)+len(clients[1].out) > 0 {
			t.Errorf("seed %d: %d dials, responses %.40q and %.40q; want 4 dials and no response yet", seed, len(s.dialled), clients[0].out, clients[1].out)
		}
		s.end()
	}
}

// TLS may write at any time, which can block a client after its response has been prefetched.
func TestPrefetchedResponseReachesClientThatBecameBlocked(t *testing.T) {
	s, clients, nodes := pair(t)
	for _, c := range clients {
		c.receive([]byte(getRequest))
	}
	s.turns(1)
	for _, n := range nodes {
		n.takeOutput(1 << 20)
		n.receive([]byte(okWithBody))
	}
	m := hookKernel(s)
	m.readAll = func() {
		m.readAll = func() {}
		clients[0].window = 0
		s.loop.write(s.conn(clients[0]), []byte("update "), nil)
	}
	s.turns(2)
	clients[0].window = 1 << 20
	clients[0].changed = true
	s.turns(2)
	if got := string(clients[0].out); !strings.HasPrefix(got, "update HTTP/1.1 200 ") || !strings.HasSuffix(got, "ok") {
		t.Errorf("the client received %q, want \"update \" and then the whole response", got)
	}
}

func TestSmallResponseDoesNotWaitForLargeOnes(t *testing.T) {
	t.Parallel()
	s := newTestLoop(t, func(set *setup) {
		set.pool.IdleConns = 100
		set.pool.HeadTimeout = time.Hour
	}, oneNode)
	s.nodeWindow = 1 << 30
	const many = 20
	for range many {
		s.client(1<<30, getRequest)
	}
	small := s.client(1<<30, getRequest)
	for i := range many {
		s.node(i).receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 100000000\r\n\r\n"))
		s.node(i).receive(bytes.Repeat([]byte("a"), 8<<20))
	}
	s.turns(3)
	m := hookKernel(s)
	s.node(many).receive([]byte(okWithBody))
	s.turns(1)
	if got := string(small.out); !strings.HasSuffix(got, "ok") {
		t.Errorf("the client of the small response received %q within the turn, want the body \"ok\"", got)
	}
	if most := 2 * readBudget * 2 * kernel.PipeSize; slices.Max(m.waited) > most { // in and out, of two connections
		t.Errorf("the small response waited behind %d spliced bytes, want at most %d", slices.Max(m.waited), most)
	}
}

func TestOnlyTheEndOfTheLastResponseClosesTheSocket(t *testing.T) {
	for _, c := range []struct {
		connection string
		want       bool
	}{{"close", true}, {"keep-alive", false}} {
		s := newTestLoop(t, nil, oneNode)
		client := s.client(1<<20, "GET /k HTTP/1.1\r\nHost: h\r\nConnection: "+c.connection+"\r\n\r\n")
		s.node(0).receive([]byte("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na"))
		s.turns(2)
		s.node(0).receive([]byte("b"))
		s.turns(2)
		if !strings.HasSuffix(string(client.out), "ab") || client.sentLast != c.want || client.closed != c.want {
			t.Errorf("Connection: %s: received %q, sent as last %v, closed %v; want the body \"ab\" and both %v", c.connection, client.out, client.sentLast, client.closed, c.want)
		}
	}
}
