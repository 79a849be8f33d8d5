//go:build linux

package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func headOfLength(n int) string {
	return fmt.Sprintf("HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n", n)
}

// oneLargeBuffer is the memory that allows a single large buffer.
const oneLargeBuffer = 16 * grownBuffer

func newLoopWithMemory(t *testing.T, bytes int64) *sessionLoop {
	s := newSessionLoop(t, allowStalls)
	s.loop.engine.opts.TotalMemory = bytes
	return s
}

// slowDownload is like stalledDownload, but lets no time pass.
func (s *sessionLoop) slowDownload(head string, roundTrip time.Duration) (client, node *fakeFD) {
	client = s.send(1000, "GET /k HTTP/1.1\r\nHost: x\r\n\r\n")
	node = s.dialled[len(s.dialled)-1]
	node.roundTrip = roundTrip
	node.receive([]byte(head + strings.Repeat("x", 128<<10)))
	s.settle()
	return client, node
}

// transfer lets a node send n more bytes, and its client read all that have arrived.
func (s *sessionLoop) transfer(client, node *fakeFD, n int) {
	node.receive([]byte(strings.Repeat("x", n)))
	client.window += n + 128<<10
	client.changed = true
	s.settle()
}

func TestSlowClientGetsALargeBufferIfThatFreesItsNode(t *testing.T) {
	for _, c := range []struct {
		name      string
		head      string
		roundTrip time.Duration
		want      bool
	}{
		{"5 MB", headOfLength(5_000_000), 0, true},
		{"5 MB from a distant node", headOfLength(5_000_000), 20 * time.Millisecond, true},
		{"an unknown length", unlimitedHead, 0, false},
		{"a response that fits already", headOfLength(80_000), 0, false},
		{"more than the node can finish at once", headOfLength(8_000_000), 0, false},
		{"the start of a long download", longHead, 0, false},
	} {
		s := newLoopWithMemory(t, oneLargeBuffer)
		_, node := s.slowDownload(c.head, c.roundTrip)
		s.pass(largeBufferDelay + 2*slotTime)
		if got := node.receiveBuffer == grownBuffer; got != c.want || node.closed {
			t.Errorf("%s: large buffer %v, closed %v; want %v and false", c.name, got, node.closed, c.want)
		}
		if wantLocked := c.roundTrip == 0; node.locked != wantLocked {
			t.Errorf("%s: locked = %v, want %v", c.name, node.locked, wantLocked)
		}
	}
}

func TestLongDownloadGetsALargeBufferNearItsEnd(t *testing.T) {
	s := newLoopWithMemory(t, oneLargeBuffer)
	client, node := s.slowDownload(headOfLength(grownBuffer+300_000), 0)
	if s.pass(time.Second); node.receiveBuffer == grownBuffer {
		t.Fatal("the buffer is large at the start, want it small")
	}
	s.transfer(client, node, 400_000)
	node.receive(make([]byte, 100_000))
	if s.settle(); node.receiveBuffer != grownBuffer {
		t.Errorf("near the end, the buffer has %d bytes, want %d", node.receiveBuffer, grownBuffer)
	}
}

func TestLargeBuffersAreLimitedAndGivenBack(t *testing.T) {
	const length = 300_000
	for name, end := range map[string]func(s *sessionLoop, client, node *fakeFD){
		"the response ends": func(s *sessionLoop, client, node *fakeFD) { s.transfer(client, node, length-128<<10) },
		"the client leaves": func(_ *sessionLoop, client, _ *fakeFD) { client.receiveReset() },
	} {
		s := newLoopWithMemory(t, oneLargeBuffer)
		download := func() (client, node *fakeFD) {
			client, node = s.slowDownload(headOfLength(length), 0)
			s.pass(time.Second)
			return client, node
		}
		client, first := download()
		if _, second := download(); first.receiveBuffer != grownBuffer || second.receiveBuffer == grownBuffer {
			t.Fatalf("the buffers have %d and %d bytes, want only the first to be large", first.receiveBuffer, second.receiveBuffer)
		}
		end(s, client, first)
		s.settle()
		if _, third := download(); !first.closed || third.receiveBuffer != grownBuffer {
			t.Errorf("after %s, its node's connection is closed: %v, and the next buffer has %d bytes; want true and %d", name, first.closed, third.receiveBuffer, grownBuffer)
		}
	}
}

func TestFastResponseKeepsItsNodeConnection(t *testing.T) {
	const length = 300_000
	s := newLoopWithMemory(t, oneLargeBuffer)
	client, node := s.slowDownload(headOfLength(length), 0)
	s.pass(largeBufferDelay / 2)
	s.transfer(client, node, length-128<<10)
	if s.pass(time.Second); len(s.records) != 1 || node.closed || node.receiveBuffer == grownBuffer {
		t.Errorf("%d responses have ended, node closed %v, buffer of %d bytes; want 1, and an idle connection without a large buffer", len(s.records), node.closed, node.receiveBuffer)
	}
}

func TestRefusedClientLingersWhileItKeepsSending(t *testing.T) {
	for pause, want := range map[time.Duration]time.Duration{time.Second: maxLinger + lingerFor, lingerFor + time.Second: lingerFor} {
		s := newSessionLoop(t, nil)
		client := s.send(1000, "PUT /k HTTP/1.1\r\nHost: x\r\nContent-Length: 100000000\r\n\r\n")
		s.node(0).receive([]byte("HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n"))
		s.settle()
		var open time.Duration
		for ; !client.closed && open < 2*maxLinger; open += pause {
			client.receive(make([]byte, 1000))
			s.pass(pause)
		}
		if (open - want).Abs() > time.Second {
			t.Errorf("with pauses of %v, the connection was closed after %v, want about %v", pause, open, want)
		}
	}
}

func TestReadersThatTakeNothingGoFirstWhenMemoryIsShort(t *testing.T) {
	for _, c := range []struct {
		name         string
		pause, waits time.Duration // since data last flowed, and since the transfer began
		head         string        // longHead is refused above the budget, so those transfers cannot exceed it far
		wantClosed   bool
	}{
		{"dead, at the budget", goneAfter, goneAfter, longHead, true},
		{"idle until now, at the budget", goneAfter, 0, longHead, false},
		{"paused, at the budget", pausedAfter, goneAfter, longHead, false},
		{"paused, far above the budget", pausedAfter, goneAfter, unlimitedHead, true},
		{"slow, far above the budget", 0, goneAfter, unlimitedHead, false},
	} {
		s := newLoopWithMemory(t, 4<<20)
		oldest, _ := s.slowDownload(longHead, 0)
		oldest.delivered = 1000
		s.pass(c.waits)
		oldest.deliveredAt = s.kernel.now.Add(-c.pause)
		for range 30 {
			s.slowDownload(c.head, 0)
		}
		if oldest.closed != c.wantClosed {
			t.Errorf("%s: the oldest client is closed: %v, want %v", c.name, oldest.closed, c.wantClosed)
		}
	}
}

func TestDeadReadersLeaveRoomForABurstUnlessLongPausesAreAllowed(t *testing.T) {
	for timeout, wantClosed := range map[time.Duration]bool{time.Minute: true, 10 * time.Minute: false} {
		s := newSessionLoop(t, func(s *setup) { s.listener.SendTimeout = timeout })
		s.loop.engine.opts.TotalMemory = 4 << 20
		var dead []*fakeFD
		for !s.loop.engine.transfersTight.Load() {
			client, _ := s.slowDownload(longHead, 0)
			client.delivered = 1000
			client.deliveredAt = s.kernel.now
			dead = append(dead, client)
			s.pass(measureEvery)
		}
		if s.loop.engine.transfersFull.Load() {
			t.Fatal("the readers exceed the budget, want only half of it")
		}
		s.pass(goneAfter + time.Second)
		if hasRoom := !s.loop.engine.transfersTight.Load(); hasRoom != wantClosed || dead[0].closed != wantClosed {
			t.Errorf("send timeout %v: half of the budget is free: %v, and the first reader is closed: %v; want both %v", timeout, hasRoom, dead[0].closed, wantClosed)
		}
	}
}
