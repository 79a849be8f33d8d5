package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

func sendToAll(s *Setup) { s.Routes = []*core.Route{{Name: "purge", PoolID: "pool", SendToAll: true}} }

// summary returns the status of a response to a request for all nodes, and its counts.
func summary(res *http.Response) string {
	return fmt.Sprintf("%d: %s nodes, %s failed", res.StatusCode, res.Header.Get("Roost-Nodes"), res.Header.Get("Roost-Failed"))
}

func (engine subject) TestRequestForAllNodesReachesEachWithItsBody(t *testing.T) {
	got := make(chan string, 6)
	var nodes []string
	for i, status := range []int{200, 404, 204} {
		nodes = append(nodes, Node(t, func(w http.ResponseWriter, r *http.Request) {
			body, _ := io.ReadAll(r.Body)
			got <- fmt.Sprintf("%d %s %s %s", i, r.Method, r.URL.Path, body)
			w.WriteHeader(status)
			io.WriteString(w, strings.Repeat("ignored ", 10_000))
		}))
	}
	p := engine.start(t, sendToAll, nodes...)
	_, br := p.Send(CRLF("PURGE /news HTTP/1.1", "Host: h") + CRLF("POST /tags HTTP/1.1", "Host: h", "Content-Length: 5") + "sport")
	for _, request := range []string{"PURGE /news ", "POST /tags sport"} {
		if res, _ := ReadAnswer(t, br, "POST"); summary(res) != "200: 3 nodes, 0 failed" {
			t.Fatalf("%s: got %q, want 200 with 0 of 3 nodes failed", request, summary(res))
		}
		for i := range nodes {
			if got, want := <-got, fmt.Sprintf("%d %s", i, request); got != want {
				t.Errorf("node index and request = %q, want %q", got, want)
			}
		}
	}
	if r := p.Wait(2); r.Status != 200 {
		t.Errorf("record = %+v, want status 200", r)
	}
	waittest.For(t, "no request is counted in flight", func() bool { return p.Snap.Load().Pools[0].Live.InFlight.Load() == 0 })
}

func (engine subject) TestRequestForAllNodesContinuesAfterFailuresAndReportsThem(t *testing.T) {
	var reached atomic.Bool
	p := engine.start(t, sendToAll, refusing(t),
		Node(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(405) }),
		Node(t, func(http.ResponseWriter, *http.Request) { reached.Store(true) }))
	_, br := p.Send(CRLF("BAN / HTTP/1.1", "Host: h"))
	res, body := ReadAnswer(t, br, "BAN")
	if summary(res) != "502: 3 nodes, 2 failed" || !strings.Contains(body, "nodes_failed") || !reached.Load() {
		t.Errorf("BAN: got %q %q, last node reached: %t; want 502 nodes_failed with 2 of 3 failed, and the last node reached", summary(res), body, reached.Load())
	}
	if cause := p.Wait(1).Cause; cause != "node n1: "+core.FaultRefused.String() {
		t.Errorf("recorded cause = %q, want the first failure, which is the refusal by n1", cause)
	}
}

func (engine subject) TestRequestForAllNodesIsRepeatedIfAnIdleConnectionWasClosed(t *testing.T) {
	p := engine.start(t, sendToAll, RawNode(t, func(c net.Conn, _ int) {
		br := bufio.NewReader(c)
		http.ReadRequest(br)
		io.WriteString(c, CRLF("HTTP/1.1 200 OK", "Content-Length: 0"))
		http.ReadRequest(br)
		c.Close()
	}))
	c := p.Dial()
	br := bufio.NewReader(c)
	for i := range 3 {
		io.WriteString(c, CRLF("PURGE /news HTTP/1.1", "Host: h"))
		if res, _ := ReadAnswer(t, br, "PURGE"); summary(res) != "200: 1 nodes, 0 failed" {
			t.Errorf("PURGE %d: got %q, want 200 with 0 of 1 nodes failed", i, summary(res))
		}
	}
}

func (engine subject) TestRequestForAllNodesFailsIfItsBodyCannotBeKept(t *testing.T) {
	read := func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) }
	p := engine.start(t, func(s *Setup) {
		sendToAll(s)
		s.Pool.ReplayBody = 1 << 10
	}, Node(t, read), Node(t, read))
	_, br := p.Send(CRLF("POST /tags HTTP/1.1", "Host: h", "Content-Length: 50000") + strings.Repeat("x", 50_000))
	if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != 413 {
		t.Errorf("POST to all nodes with a body over ReplayBody: got %s %q, want 413", summary(res), body)
	}
}

func (engine subject) TestRequestForAllNodesOutlivesAClientThatLeavesDuringItsAuthentication(t *testing.T) {
	checking := make(chan struct{})
	left := make(chan struct{})
	got := make(chan string, 1)
	service := Node(t, func(http.ResponseWriter, *http.Request) {
		close(checking)
		<-left
	})
	p := engine.startWithAuth(t, sendToAll, service, Node(t, func(_ http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		got <- string(body)
	}))
	c, _ := p.Send(CRLF("PURGE /news HTTP/1.1", "Host: h", "Content-Length: 3") + "tag")
	<-checking
	c.SetLinger(0)
	c.Close()
	p.Engine.Housekeeping() // the loop wakes up, and finds the reset
	close(left)
	if r := p.Wait(1); len(got) != 1 || <-got != "tag" {
		t.Errorf("the node has not received the request with its body; record: %+v", r)
	}
}
