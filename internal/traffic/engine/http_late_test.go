package engine

import (
	"bufio"
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

const purgeRequest = "PURGE /k HTTP/1.1\r\nHost: h\r\n\r\n"

// newCachesLoop returns a loop with three caches, n1 to n3, and a head timeout of a minute.
func newCachesLoop(t *testing.T, change func(*setup)) *sessionLoop {
	return newSessionLoop(t, func(set *setup) {
		set.pool.HeadTimeout = time.Minute
		set.listener.IdleTimeout = time.Hour
		if change != nil {
			change(set)
		}
	}, "192.0.2.12:80", "192.0.2.13:80")
}

// respond makes the node of the nth connection respond to a PURGE, which it must have received.
func (s *sessionLoop) respond(n, status int) {
	s.t.Helper()
	s.settle()
	if got := s.node(n).takeOutput(1 << 20); !bytes.Contains(got, []byte("PURGE /k HTTP/1.1\r\n")) {
		s.t.Fatalf("connection %d to a node got %.100q, want the PURGE", n, got)
	}
	s.node(n).receive(fmt.Appendf(nil, "HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 %d X\r\nConnection: close\r\nFrom: %d\r\nContent-Length: 0\r\n\r\n", status, n))
	s.settle()
}

// editNodes publishes a snapshot with changed nodes.
func (s *sessionLoop) editNodes(edit func([]core.NodeView)) {
	next := *s.snap.Load()
	next.Pools = slices.Clone(next.Pools)
	next.Pools[0].Nodes = slices.Clone(next.Pools[0].Nodes)
	edit(next.Pools[0].Nodes)
	next.Pools[0].Seal()
	s.snap.Store(&next)
}

// expectReply checks the status and the counts of a response for three nodes, and returns its header.
func (s *sessionLoop) expectReply(client *fakeFD, status, failed int) http.Header {
	s.t.Helper()
	s.settle()
	res, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(client.out)), nil)
	if err != nil || res.StatusCode != status || res.Header.Get("Roost-Nodes") != "3" || res.Header.Get("Roost-Failed") != fmt.Sprint(failed) {
		s.t.Fatalf("the client got %q, want status %d with %d of 3 nodes failed", client.out, status, failed)
	}
	return res.Header
}

func TestPurgeReachesAllNodesWhateverTheyRespond(t *testing.T) {
	for _, c := range []struct {
		statuses     [3]int
		want, failed int
	}{
		{[3]int{412, 200, 404}, 200, 0},
		{[3]int{412, 412, 412}, 200, 0},
		{[3]int{403, 200, 200}, 502, 1},
		{[3]int{501, 500, 204}, 502, 2},
		{[3]int{403, 403, 412}, 502, 2},
		{[3]int{200, 403, 403}, 502, 2},
		{[3]int{403, 405, 403}, 502, 3},
		{[3]int{302, 302, 302}, 502, 3},
		{[3]int{401, 401, 401}, 401, 3},
		{[3]int{405, 405, 405}, 405, 3},
		{[3]int{503, 503, 503}, 503, 3},
	} {
		t.Run(fmt.Sprint(c.statuses), func(t *testing.T) {
			s := newCachesLoop(t, nil)
			client := s.client(1<<20, purgeRequest)
			for n, status := range c.statuses {
				s.respond(n, status)
			}
			header := s.expectReply(client, c.want, c.failed)
			if isError := c.want != 200 && c.want != 502; isError != (header.Get("From") == "2") {
				t.Errorf("header = %v, want that of the last node: %t", header, isError)
			}
		})
	}
}

func TestSlowNodeDelaysAPurgeByOneSecondAndItsResponseCounts(t *testing.T) {
	for _, c := range []struct{ slow, others, want, failed int }{{200, 200, 200, 0}, {412, 200, 200, 0}, {500, 200, 502, 1}, {403, 403, 403, 3}} {
		t.Run(fmt.Sprint(c.slow), func(t *testing.T) {
			s := newCachesLoop(t, nil)
			client := s.client(1<<20, purgeRequest)
			s.pass(1250 * time.Millisecond)
			s.respond(1, c.others)
			s.respond(2, c.others)
			s.pass(30 * time.Second)
			s.respond(0, c.slow)
			s.expectReply(client, c.want, c.failed)
		})
	}
}

func TestLateResponseCountsWhileTheNextNodeHasItsTurn(t *testing.T) {
	s := newCachesLoop(t, nil)
	client := s.client(1<<20, purgeRequest)
	s.pass(1250 * time.Millisecond)
	s.node(1).receive([]byte("HTTP/1.1 20"))
	s.pass(1250 * time.Millisecond)
	s.respond(0, 200)
	s.node(1).receive([]byte("0 OK\r\n\r\n"))
	s.respond(2, 200)
	s.expectReply(client, 200, 0)
}

func TestWaitForAHungNodeEnds(t *testing.T) {
	for name, c := range map[string]struct {
		end    func(*sessionLoop)
		broken uint64
	}{
		"at the head timeout": {func(s *sessionLoop) { s.pass(time.Minute) }, 1},
		"when it closes":      {func(s *sessionLoop) { s.node(0).receiveEOF() }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newCachesLoop(t, nil)
			client := s.client(1<<20, purgeRequest)
			s.pass(1250 * time.Millisecond)
			s.respond(1, 200)
			s.respond(2, 200)
			c.end(s)
			s.expectReply(client, 502, 1)
			if r := s.last(); r.Node != "n1" || !s.node(0).closed || s.live().Broken.Load() != c.broken {
				t.Errorf("record %+v, connection closed: %t, %d failures of the node; want node n1, true and %d", r, s.node(0).closed, s.live().Broken.Load(), c.broken)
			}
		})
	}
}

func TestUnhealthyNodeMayFinishItsWork(t *testing.T) {
	s := newCachesLoop(t, nil)
	s.editNodes(func(nodes []core.NodeView) { nodes[0].Health = core.Unhealthy })
	client := s.client(1<<20, purgeRequest)
	s.respond(0, 200)
	s.respond(1, 200)
	s.pass(10 * time.Second)
	s.respond(2, 200)
	s.expectReply(client, 200, 0)
}

func TestHungHTTP2NodeDoesNotHoldUpAPurge(t *testing.T) {
	s := newCachesLoop(t, h2Nodes)
	client := s.client(1<<20, purgeRequest)
	slow := s.atNode("/k")
	s.pass(1250 * time.Millisecond)
	s.atNode("/k").respond(nil)
	s.atNode("/k").respond(nil)
	s.pass(10 * time.Second)
	slow.respond(nil)
	s.expectReply(client, 200, 0)
}

// A change of health or position in the middle must not make the request skip or repeat a node.
func TestPurgeReachesUnhealthyNodesLastAndEachNodeOnce(t *testing.T) {
	s := newCachesLoop(t, nil)
	var order []string
	dial := s.kernel.onDial
	s.kernel.onDial = func(addr string) *fakeFD {
		order = append(order, addr)
		return dial(addr)
	}
	s.editNodes(func(nodes []core.NodeView) { nodes[0].Health = core.Unhealthy })
	client := s.client(1<<20, purgeRequest)
	s.editNodes(func(nodes []core.NodeView) {
		nodes[0].Health = core.Healthy
		slices.Reverse(nodes)
	})
	for n := range 3 {
		s.respond(n, 200)
	}
	s.expectReply(client, 200, 0)
	if got, want := strings.Join(order, " "), "192.0.2.13:80 192.0.2.11:80 192.0.2.12:80"; got != want {
		t.Errorf("the nodes were dialed in the order %s, want %s", got, want)
	}
}
