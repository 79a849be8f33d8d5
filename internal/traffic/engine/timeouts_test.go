//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// These tests let timeouts expire on the fake kernel and clock, where a busy machine cannot change
// the result.

// shortTimeout is the timeout under test. It expires well before the others of a testLoop.
const shortTimeout = 2 * time.Second

// send connects a client whose socket takes window bytes, and sends first. Unlike testLoop.client,
// it lets no time pass.
func (s *sessionLoop) send(window int, first string) *fakeFD {
	c := &fakeFD{window: window, in: []byte(first)}
	s.socket.queue = append(s.socket.queue, c)
	s.settle()
	return c
}

// expire lets timeout pass, and returns the last record. It fails the test if the record is written
// early, or not at all.
func (s *sessionLoop) expire(timeout time.Duration) core.Record {
	s.t.Helper()
	const margin = 300 * time.Millisecond
	before := len(s.records)
	s.pass(timeout - margin)
	if len(s.records) > before {
		s.t.Fatalf("the exchange ended before the timeout of %v; record %+v", timeout, s.last())
	}
	s.pass(2 * margin)
	if len(s.records) == before {
		s.t.Fatalf("the exchange is still running after the timeout of %v", timeout)
	}
	return s.last()
}

// reply is a response as far as a client has received it.
type reply struct {
	status   int
	body     string
	complete bool
}

func replyOn(c *fakeFD) reply {
	res, err := http.ReadResponse(bufio.NewReader(bytes.NewReader(c.out)), nil)
	if err != nil {
		return reply{}
	}
	body, err := io.ReadAll(res.Body)
	return reply{res.StatusCode, string(body), err == nil}
}

// versionLoop is a loop whose clients and nodes use given versions of HTTP.
type versionLoop struct {
	*sessionLoop
	h2Clients, h2Nodes bool
}

// inVersions runs f with HTTP/1.1 and HTTP/2 on each side. extra lists nodes besides oneNode.
func inVersions(t *testing.T, change func(*setup), extra []string, f func(*testing.T, versionLoop)) {
	for name, s := range map[string]versionLoop{
		"HTTP1": {}, "HTTP2 clients": {h2Clients: true}, "HTTP2 nodes": {h2Nodes: true}, "HTTP2": {h2Clients: true, h2Nodes: true},
	} {
		t.Run(name, func(t *testing.T) {
			s.sessionLoop = newSessionLoop(t, func(set *setup) {
				change(set)
				if s.h2Nodes {
					h2Nodes(set)
				}
			}, extra...)
			f(t, s)
		})
	}
}

// get sends a request from a new client that reads at most window bytes. The returned function
// reports the response so far, and whether the connection or stream was cut off.
func (s versionLoop) get(path string, window int) func() (r reply, cut bool) {
	if !s.h2Clients {
		c := s.send(window, "GET "+path+" HTTP/1.1\r\nHost: h\r\n\r\n")
		return func() (reply, bool) { return replyOn(c), c.closed }
	}
	st := s.connect(windowOf(window)).request("GET", path)
	st.paused = true
	s.settle()
	return func() (reply, bool) {
		status, _ := strconv.Atoi(st.field(":status"))
		return reply{status, string(st.body), st.ended}, st.reset != ""
	}
}

// respond lets the first node send a response to its request for path. body may be shorter than
// length.
func (s versionLoop) respond(path string, length int, body string) {
	if s.h2Nodes {
		st := s.atNode(path).head(false, ":status", "200", "content-length", strconv.Itoa(length))
		st.unsent = []byte(body)
		st.ends = len(body) == length
	} else {
		s.node(0).receive(fmt.Appendf(nil, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", length, body))
	}
	s.settle()
}

// attempts returns the number of GET requests that have reached nodes.
func (s versionLoop) attempts() (n int) {
	for _, node := range s.nodes {
		n += len(node.streams)
	}
	for _, fd := range s.dialled {
		n += bytes.Count(fd.out, []byte("GET /"))
	}
	return n
}

func TestEachTimeoutHasItsOwnErrorReply(t *testing.T) {
	for code, c := range map[string]struct {
		change func(*setup)
		send   string
		status int
	}{
		"head_timeout": {func(s *setup) { s.listener.HeadTimeout = shortTimeout }, "GET / HTTP/1.1\r\nHos", 408},
		"body_timeout": {func(s *setup) { s.listener.BodyTimeout = shortTimeout }, "PUT / HTTP/1.1\r\nHost: h\r\nContent-Length: 3\r\n\r\na", 408},
		"node_timeout": {func(s *setup) { s.pool.HeadTimeout = shortTimeout }, getRequest, 504},
	} {
		t.Run(code, func(t *testing.T) {
			s := newSessionLoop(t, c.change)
			client := s.send(1<<20, c.send)
			if r := s.expire(shortTimeout); r.Reason != code || (c.status >= 502 && r.Cause == "") {
				t.Errorf("record = %+v, want reason %s, and a cause if the node failed", r, code)
			}
			got := replyOn(client)
			if got.status != c.status || !got.complete || !strings.Contains(got.body, `"`+code+`"`) {
				t.Errorf("the client received %+v, want a complete %d with %q", got, c.status, code)
			}
			if host, _, _ := strings.Cut(oneNode, ":"); strings.Contains(got.body, host) {
				t.Errorf("the response reveals the node's address: %q", got.body)
			}
		})
	}
}

func TestQueueTimeoutGetsErrorReply(t *testing.T) {
	inVersions(t, func(s *setup) {
		s.pool.MaxInFlight = 1
		s.pool.QueueLen = 10
		s.pool.QueueTimeout = shortTimeout
	}, nil, func(t *testing.T, s versionLoop) {
		first := s.get("/first", 1<<20)
		second := s.get("/second", 1<<20)
		s.expire(shortTimeout)
		if got, _ := second(); got.status != 503 || !got.complete || !strings.Contains(got.body, "pool_full") {
			t.Errorf("the queued request got %+v, want a complete 503 with pool_full", got)
		}
		s.respond("/first", 0, "")
		if got, _ := first(); got.status != 200 || !got.complete {
			t.Errorf("the first request got %+v, want a complete 200", got)
		}
	})
}

func TestTimedOutRequestIsNotRetried(t *testing.T) {
	others := []string{otherNode, "192.0.2.13:80"}
	inVersions(t, func(s *setup) { s.pool.HeadTimeout = shortTimeout }, others, func(t *testing.T, s versionLoop) {
		for want := 1; want <= 2; want++ {
			response := s.get("/report", 1<<20)
			s.expire(shortTimeout)
			if got, _ := response(); got.status != 504 || !got.complete || s.attempts() != want {
				t.Errorf("request %d got %+v after %d attempts in all, want a complete 504 and %[1]d attempts", want, got, s.attempts())
			}
		}
	})
}

func TestNodeStallInMidBodyAbortsResponse(t *testing.T) {
	inVersions(t, func(s *setup) { s.pool.BodyTimeout = shortTimeout }, nil, func(t *testing.T, s versionLoop) {
		response := s.get("/", 1<<20)
		s.respond("/", 10, "01234")
		if r := s.expire(shortTimeout); r.Fault != core.FaultTimeout || !r.Aborted {
			t.Errorf("record = %+v, want Aborted with fault %v", r, core.FaultTimeout)
		}
		if got, cut := response(); got != (reply{200, "01234", false}) || !cut {
			t.Errorf("the client received %+v, cut off %v; want a 200 that is cut off after \"01234\"", got, cut)
		}
	})
}

func TestClientThatStopsReadingIsDisconnected(t *testing.T) {
	inVersions(t, func(s *setup) { s.listener.SendTimeout = shortTimeout }, nil, func(t *testing.T, s versionLoop) {
		response := s.get("/", 4<<10)
		s.respond("/", 200<<20, strings.Repeat("a", 1<<20))
		if r := s.expire(shortTimeout); r.Fault != core.FaultClientSlow || !r.Aborted {
			t.Errorf("record = %+v, want Aborted with fault %v", r, core.FaultClientSlow)
		}
		if _, cut := response(); !cut {
			t.Error("the client is still connected after the send timeout")
		}
	})
}

func TestHTTP2ClientThatGivesNoWindowLosesItsStream(t *testing.T) {
	for size, fault := range map[int]core.Fault{100: core.NoFault, 1 << 20: core.FaultClientSlow} {
		s := versionLoop{sessionLoop: newSessionLoop(t, func(s *setup) { s.listener.SendTimeout = shortTimeout }), h2Clients: true}
		response := s.get("/", 0)
		s.respond("/", size, strings.Repeat("a", size))
		s.pass(2 * shortTimeout)
		if _, cut := response(); !cut {
			t.Errorf("response of %d bytes: the stream was not reset after the send timeout", size)
		}
		if r := s.last(); r.Fault != fault || r.Status != 200 {
			t.Errorf("response of %d bytes: record = %+v, want status 200 and fault %v", size, r, fault)
		}
	}
}

func TestIdleConnectionIsClosedWithoutReply(t *testing.T) {
	s := versionLoop{sessionLoop: newSessionLoop(t, func(s *setup) { s.listener.IdleTimeout = shortTimeout })}
	served := s.send(1<<20, getRequest)
	s.respond("/k", 0, "")
	if got := replyOn(served); got.status != 200 || !got.complete {
		t.Fatalf("the client received %+v, want a complete 200", got)
	}
	served.takeOutput(1 << 20)
	silent := s.send(1<<20, "")
	s.pass(shortTimeout + time.Second)
	for name, c := range map[string]*fakeFD{"served": served, "silent": silent} {
		if !c.closed || c.aborted || len(c.out) > 0 {
			t.Errorf("%s client after the idle timeout: closed %v, reset %v, received %q; want a clean close without data", name, c.closed, c.aborted, c.out)
		}
	}
}

func TestNodeThatStopsReadingTheBodyAndNeverRespondsTimesOut(t *testing.T) {
	s := newSessionLoop(t, func(s *setup) {
		s.pool.BodyTimeout = shortTimeout
		s.pool.HeadTimeout = shortTimeout
		s.pool.MaxTries = 1
	})
	s.nodeWindow = 1000
	c := s.send(1<<20, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: 1000000000\r\n\r\n"+strings.Repeat("a", 1<<20))
	s.expire(shortTimeout) // the two timeouts do not add up
	if got := replyOn(c); got.status != 504 || !got.complete {
		t.Errorf("the client received %+v, want a complete 504", got)
	}
}

func TestLateBodyWithAKeyIsRejected(t *testing.T) {
	s := newSessionLoop(t, func(s *setup) {
		s.key = core.KeyOp{From: core.FromJSON, Name: "org"}
		s.listener.BodyTimeout = shortTimeout
	})
	c := s.send(1<<20, "POST / HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n")
	r := s.expire(shortTimeout)
	if got := replyOn(c); got.status != 408 || !got.complete || r.Tries != 0 {
		t.Errorf("the client received %+v after %d attempts, want a complete 408 and no attempt", got, r.Tries)
	}
}

func TestRawClientWithLateKeyIsReset(t *testing.T) {
	for _, c := range []struct {
		key  core.KeyOp
		send string
	}{
		{core.KeyOp{From: core.FromBytes, End: 8}, "short"},
		{core.KeyOp{From: core.FromBytes, End: 8}, ""},
		{core.KeyOp{From: core.FromBytes, Name: "\n"}, "no end of line"},
	} {
		s := newSessionLoop(t, func(s *setup) {
			serveTCP(s)
			s.key = c.key
			s.listener.HeadTimeout = shortTimeout
		})
		client := s.send(1<<20, c.send)
		if r := s.expire(shortTimeout); r.Reason != "peek_timeout" || r.Proto != "TCP" || r.Status != 0 || !r.Aborted {
			t.Errorf("client sent %q: record = %+v, want an aborted TCP connection with reason peek_timeout and no status", c.send, r)
		}
		if !client.aborted || len(client.out) > 0 {
			t.Errorf("client sent %q: reset %v, received %q; want a reset without data", c.send, client.aborted, client.out)
		}
	}
}

func TestRawConnectionTriesNextNodeAfterRefusalAndConnectTimeout(t *testing.T) {
	const refusing, silent = "192.0.2.21:80", "192.0.2.22:80"
	s := newSessionLoop(t, func(s *setup) {
		serveTCP(s)
		s.pool.ConnectTimeout = shortTimeout
	}, refusing, silent)
	dial := s.kernel.onDial
	s.kernel.onDial = func(addr string) *fakeFD {
		switch addr {
		case refusing:
			return &fakeFD{connectErrno: syscall.ECONNREFUSED}
		case silent:
			return &fakeFD{connecting: true}
		}
		return dial(addr)
	}
	c := s.send(1<<20, "once")
	c.receiveEOF()
	for _, fd := range s.kernel.fds {
		if fd != nil && fd.connectErrno != 0 {
			fd.connecting = false
			fd.changed = true
		}
	}
	s.pass(shortTimeout + time.Second)
	node := s.node(0)
	node.receive(node.takeOutput(100))
	node.receiveEOF()
	s.settle()
	if string(c.out) != "once" || !c.closed || c.aborted {
		t.Errorf("the client received %q, closed %v, reset %v; want \"once\" and a clean close", c.out, c.closed, c.aborted)
	}
	if r := s.last(); r.Node != "n3" || r.Tries != 3 || r.Why != core.WhyRetry || r.Aborted {
		t.Errorf("record = %+v, want a retry that reached n3 on try 3, and no abort", r)
	}
}

func TestHalfClosedTunnelTimesOut(t *testing.T) {
	s := newSessionLoop(t, func(s *setup) { s.pool.BodyTimeout = shortTimeout })
	c := s.send(1<<20, upgrade)
	s.node(0).receive([]byte(switched))
	s.node(0).receiveEOF()
	s.settle()
	if !c.writeClosed {
		t.Error("the client did not get the node's close")
	}
	if r := s.expire(shortTimeout); !r.Upgraded || !r.Aborted || r.Cause != causeHalfClosedTimeout {
		t.Errorf("record = %+v, want Upgraded and Aborted with cause %q", r, causeHalfClosedTimeout)
	}
}

func TestTunnelEndsWhenASideStopsReading(t *testing.T) {
	s := newSessionLoop(t, func(s *setup) { s.listener.SendTimeout = shortTimeout })
	s.send(1000, upgrade)
	s.node(0).receive([]byte(switched))
	s.settle()
	s.node(0).receive(make([]byte, 1<<20))
	if r := s.expire(shortTimeout); !r.Aborted || r.Cause != causeWriteTimeout || r.BytesOut == 0 {
		t.Errorf("record = %+v, want Aborted with cause %q and BytesOut above 0", r, causeWriteTimeout)
	}
}

// A node is not read while its client is blocked, so its silence does not show that it is lost.
func TestSlowClientStillGetsResponseOfUnhealthyNode(t *testing.T) {
	const size = 4 << 20 // more than the buffers and the pipe hold
	s := newSessionLoop(t, serveTCP)
	c := s.send(1000, "x")
	s.node(0).receive(make([]byte, size))
	s.settle()
	s.live().LastData.Store(mono.Of(s.kernel.now.Add(-time.Minute)))
	s.changePool(func(p *core.PoolView) { p.Nodes[0].Health = core.Unhealthy })
	s.live().Lost.Store(mono.Of(s.kernel.now))
	if !s.live().IsLost() {
		t.Fatal("the node does not count as lost")
	}
	s.pass(time.Second) // several rounds of evict
	c.window = size
	c.changed = true
	s.settle()
	if len(c.out) != size || c.closed {
		t.Errorf("the slow client received %d bytes, closed %v; want %d and false", len(c.out), c.closed, size)
	}
}
