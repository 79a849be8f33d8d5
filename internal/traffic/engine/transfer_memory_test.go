package engine

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/traffic/engine/sockbuf"
)

const (
	longHead      = "HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n"
	unlimitedHead = "HTTP/1.1 200 OK\r\n\r\n"
)

func allowStalls(s *setup) { s.listener.SendTimeout = time.Hour }

// stalledDownload returns a client that reads 1,000 bytes, and its node, which has sent 128 KiB after the head.
func (s *testLoop) stalledDownload(head string, roundTrip time.Duration) (client, node *fakeFD) {
	client = s.client(1000, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	s.turns(5)
	node = s.dialled[len(s.dialled)-1]
	node.roundTrip = roundTrip
	node.receive([]byte(head + strings.Repeat("x", 128<<10)))
	s.turns(5)
	return client, node
}

// readMore lets a client accept more bytes, while its node sends as many.
func (s *testLoop) readMore(client, node *fakeFD, n int) {
	node.receive([]byte(strings.Repeat("x", n)))
	client.window += n
	client.changed = true
	s.turns(30)
}

func TestBuffersFollowTheRateOfTheClient(t *testing.T) {
	s := newTestLoop(t, allowStalls, "10.0.0.1:80")
	client, node := s.stalledDownload(longHead, 0)
	want := func(when string, level sockbuf.Level) {
		t.Helper()
		if !node.locked || node.receiveBuffer != level.Buffer() || client.unsentLimit != level.Piece() {
			t.Errorf("%s: locked %v, receive buffer %d, unsent limit %d; want true, %d, %d",
				when, node.locked, node.receiveBuffer, client.unsentLimit, level.Buffer(), level.Piece())
		}
	}
	want("stalled", sockbuf.Slow)
	s.readMore(client, node, 1500<<10)
	want("fast", sockbuf.Fast)
	s.run(10*time.Second, func() {})
	s.readMore(client, node, 300<<10)
	want("slow again", sockbuf.Slow)
}

func TestDistantNodeIsLeftToTheKernelUnlessTransfersCompete(t *testing.T) {
	s := newTestLoop(t, allowStalls, "10.0.0.1:80")
	s.loop.engine.opts.TotalMemory = 192 << 20
	var client, node *fakeFD
	for i := range 10 {
		if client, node = s.stalledDownload(longHead, 50*time.Millisecond); node.locked != (i > 8) {
			t.Errorf("beside %d other transfers, locked = %v", i, node.locked)
		}
	}
	if s.readMore(client, node, 1500<<10); node.locked {
		t.Error("the buffer stays locked for a fast client, want it unlocked")
	}
}

func TestSlowDistantNodeGetsNoLargerBufferWhileTransfersCompete(t *testing.T) {
	s := newTestLoop(t, allowStalls, "10.0.0.1:80")
	s.loop.engine.opts.TotalMemory = 64 << 20
	for range 4 {
		s.stalledDownload(longHead, 0)
	}
	for roundTrip, wantLocked := range map[time.Duration]bool{2 * time.Millisecond: true, 200 * time.Millisecond: false} {
		client, node := s.stalledDownload(longHead, roundTrip)
		s.run(time.Second, nil)
		client.window += 200 << 10
		if s.readMore(client, node, 1000); node.locked != wantLocked {
			t.Errorf("after 128 KiB with a round trip of %v, locked = %v, want %v", roundTrip, node.locked, wantLocked)
		}
	}
}

func TestDeadReadersWithinTheBudgetAreRecordedAsTimeouts(t *testing.T) {
	for wantCause, messages := range map[string]struct{ request, head string }{
		errClientWriteTimeout.Error(): {getRequest, longHead},
		causeWriteTimeout:             {upgrade, switched},
	} {
		s := newSessionLoop(t, func(s *setup) { s.listener.SendTimeout = usualSendTimeout })
		s.loop.engine.opts.TotalMemory = 4 << 20
		for i := 0; !s.loop.engine.transfersTight.Load(); i++ {
			client := s.send(1000, messages.request)
			client.delivered = 1000
			client.deliveredAt = s.kernel.now
			s.node(i).receive([]byte(messages.head))
			s.settle()
			s.node(i).receive(make([]byte, 128<<10))
			s.settle()
			s.pass(measureEvery)
		}
		s.pass(goneAfter + time.Second)
		if r := s.last(); !r.Aborted || r.Reason != "" || r.Cause != wantCause {
			t.Errorf("record = %+v, want Aborted without a reason, and with cause %q", r, wantCause)
		}
	}
}

func TestLargeTransfersAreRefusedNearTheMemoryLimit(t *testing.T) {
	s := newTestLoop(t, allowStalls, "10.0.0.1:80")
	s.loop.engine.opts.TotalMemory = 4 << 20
	hasStatus := func(client *fakeFD, status string) bool {
		return bytes.HasPrefix(client.out, []byte("HTTP/1.1 "+status))
	}
	var served []*fakeFD
	for range 30 {
		if client, _ := s.stalledDownload(longHead, 0); hasStatus(client, "200") {
			served = append(served, client)
		}
	}
	if r := s.last(); len(served) < 15 || len(served) > 20 || r.Status != 503 || r.Reason != "out_of_resources" {
		t.Fatalf("%d of 30 downloads are served, and the last record is %+v; want 15 to 20, and a refusal", len(served), r)
	}
	upload := s.client(1000, "PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n")
	if s.turns(5); !hasStatus(upload, "503") {
		t.Errorf("an upload got %q, want a 503", upload.out)
	}
	if !upload.locked {
		t.Error("the receive buffer of the refused upload can still grow, want it locked")
	}

	// Responses without a length cannot be refused, so the newest are reset.
	for range 10 {
		s.stalledDownload(unlimitedHead, 0)
	}
	if r := s.last(); !r.Aborted || r.Reason != "out_of_resources" || served[0].closed || s.failures() != 0 {
		t.Errorf("record %+v, oldest client closed: %v, %d node failures; want a reset of another, and 0", r, served[0].closed, s.failures())
	}

	for _, client := range served {
		client.receiveReset()
	}
	if client, _ := s.stalledDownload(longHead, 0); !hasStatus(client, "200") {
		t.Errorf("after the others have left, a download got %.40q, want a 200", client.out)
	}
}

func TestSocketsThatAreNotChargedRefuseNoTransfer(t *testing.T) {
	s := newTestLoop(t, allowStalls, "10.0.0.1:80")
	s.loop.engine.opts.TotalMemory = 4 << 20
	s.loop.engine.opts.TotalOmitsSockets = true
	for i := range 30 {
		if client, _ := s.stalledDownload(longHead, 0); !bytes.HasPrefix(client.out, []byte("HTTP/1.1 200")) {
			t.Fatalf("download %d got %.40q, want a 200", i, client.out)
		}
	}
}

func TestBroadcastThatIsOnItsWayResetsNoClient(t *testing.T) {
	s := newTestLoop(t, func(s *setup) {
		s.pool.HeadTimeout = time.Hour
		s.pool.BodyTimeout = time.Hour
	}, "10.0.0.1:80")
	s.loop.engine.opts.TotalMemory = 1 << 20
	const message = 18 << 10
	var clients []*fakeFD
	for range 60 {
		client := s.client(1<<20, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
		client.unacknowledged = message
		clients = append(clients, client)
	}
	for _, node := range s.dialled {
		node.receive([]byte(unlimitedHead + strings.Repeat("x", message)))
	}
	s.run(deliveryTime/2, nil)
	if !s.loop.engine.transfersFull.Load() {
		t.Fatal("the messages fit into the budget, want them to exceed it")
	}
	for i, client := range clients {
		if client.closed {
			t.Fatalf("client %d was reset, want it to get its message", i)
		}
	}
	s.run(2*deliveryTime, nil)
	open := slices.DeleteFunc(clients, func(c *fakeFD) bool { return c.closed })
	if len(open) < 30 || len(open) > 40 {
		t.Errorf("%d clients that acknowledge nothing are left, want the 30 to 40 that fit", len(open))
	}
}

func TestNearNodeGetsItsBufferOnceMemoryIsNoLongerTight(t *testing.T) {
	s := newTestLoop(t, allowStalls, "10.0.0.1:80")
	s.loop.engine.opts.TotalMemory = 16 << 20
	var others []*fakeFD
	for range 55 {
		client, _ := s.stalledDownload(longHead, 0)
		others = append(others, client)
	}
	client, node := s.stalledDownload(longHead, 0)
	if s.readMore(client, node, 64<<10); node.receiveBuffer != 0 {
		t.Fatalf("while memory is tight, the receive buffer has grown to %d", node.receiveBuffer)
	}
	for _, other := range others[35:] {
		other.receiveReset()
	}
	for _, other := range others[:35] {
		other.window += 64 << 10
		other.changed = true
	}
	s.run(time.Second, nil)
	if s.readMore(client, node, 64<<10); node.receiveBuffer != 0 || s.loop.engine.transfersTight.Load() {
		t.Fatalf("beside 35 transfers, the receive buffer is %d; want no growth, although memory is not tight", node.receiveBuffer)
	}
	for _, other := range others[:35] {
		other.receiveReset()
	}
	s.run(time.Second, nil)
	if s.readMore(client, node, 64<<10); node.receiveBuffer != sockbuf.Slow.Buffer() {
		t.Errorf("after the others have left, the receive buffer is %d, want %d", node.receiveBuffer, sockbuf.Slow.Buffer())
	}
}

func TestClientMayFinishItsUploadAfterAnEarlyResponse(t *testing.T) {
	for _, tc := range []struct {
		stalled, mebibytes int
		wantClosed         bool
	}{{0, 8, false}, {0, 17, false}, {55, 1, true}} {
		s := newTestLoop(t, allowStalls, "10.0.0.1:80")
		s.loop.engine.opts.TotalMemory = 16 << 20
		for range tc.stalled {
			s.stalledDownload(longHead, 0)
		}
		client := s.client(1000, "PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 100000000\r\n\r\n")
		s.turns(5)
		s.node(tc.stalled).receive([]byte("HTTP/1.1 401 Unauthorized\r\nContent-Length: 0\r\n\r\n"))
		s.turns(5)
		client.receive(make([]byte, tc.mebibytes<<20))
		if s.run(time.Second, nil); !bytes.HasPrefix(client.out, []byte("HTTP/1.1 401")) || client.closed != tc.wantClosed {
			t.Errorf("after %d MiB more, beside %d stalled downloads: response %q, closed %v; want a 401 and %v",
				tc.mebibytes, tc.stalled, client.out, client.closed, tc.wantClosed)
		}
	}
}
