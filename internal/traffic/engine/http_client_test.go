//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

func TestNodeIsClosedWhenItsClientDisconnects(t *testing.T) {
	for name, response := range map[string]string{
		"before the head": "",
		"between chunks":  "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nfirst\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			received := make(chan bool)
			closed := make(chan error, 1)
			p := startProxy(t, func(s *setup) {
				s.pool.HeadTimeout = time.Hour
				s.pool.BodyTimeout = time.Hour
			}, node(t, func(c *net.TCPConn, _ int) {
				http.ReadRequest(bufio.NewReader(c))
				io.WriteString(c, response)
				close(received)
				_, err := c.Read(make([]byte, 1))
				closed <- err
			}))
			client, br := p.dial(getRequest)
			<-received
			for line := ""; response != "" && line != "first\r\n"; { // unread bytes would turn the close into a reset
				var err error
				if line, err = br.ReadString('\n'); err != nil {
					t.Fatal(err)
				}
			}
			client.Close()
			if err := <-closed; err != io.EOF {
				t.Fatalf("the node read %v, want EOF", err)
			}
			if r := p.wait(1); r.Fault != core.FaultClientGone {
				t.Errorf("record = %+v, want fault %v", r, core.FaultClientGone)
			}
		})
	}
}

func TestHalfClosedClientGetsItsResponse(t *testing.T) {
	const chunked = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n"
	for _, tc := range []struct {
		before, after string // sent by the node before and after the client's FIN
		status        int
		body          string
	}{
		{"", "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nab", 200, "ab"},
		{"HTTP/1.1 103 Early Hints\r\n\r\n", chunked + "0\r\n\r\n", 200, "ab"},
		{"", "HTTP/1.1 103 Early Hints\r\n\r\n" + chunked + "0\r\n\r\n", 200, "ab"},
		{chunked, "2\r\ncd\r\n0\r\n\r\n", 200, "abcd"},
		{chunked, "0\r\n\r\n", 200, "ab"},
		{chunked + "0\r\nSum: 1\r\n", "\r\n", 200, "ab"},
		{"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nab", "cd", 200, "abcd"},
		{"", "not HTTP\r\n", 502, ""},
	} {
		s := newTestLoop(t, nil, oneNode)
		c := s.client(1<<20, getRequest)
		s.node(0).receive([]byte(tc.before))
		s.turns(3)
		c.receiveEOF()
		s.run(2*time.Second, nil)
		s.node(0).receive([]byte(tc.after))
		s.turns(3)

		br := bufio.NewReader(bytes.NewReader(c.out))
		res, err := http.ReadResponse(br, nil)
		if err == nil && res.StatusCode == 103 {
			res, err = http.ReadResponse(br, nil)
		}
		if err != nil {
			t.Fatalf("the half-closed client received %q, want a valid response: %v", c.out, err)
		}
		body, err := io.ReadAll(res.Body)
		if err != nil || res.StatusCode != tc.status || (tc.status == 200 && string(body) != tc.body) {
			t.Errorf("the half-closed client received %q, error %v; want status %d and body %q", c.out, err, tc.status, tc.body)
		}
	}
}

func TestRequestOfAClientThatClosesAtOnceReachesItsNode(t *testing.T) {
	s := newSessionLoop(t, nil)
	s.dialsHang = true
	c := s.send(1<<20, "POST /k HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nping")
	c.receiveEOF()
	s.turns(3)
	if len(c.out) > 0 {
		t.Fatalf("the client is probed before the request was sent: %q", c.out)
	}
	n := s.node(0)
	n.connecting = false
	n.changed = true
	s.turns(3)
	if !bytes.HasSuffix(n.out, []byte("ping")) || string(c.out) != "H" {
		t.Errorf("the node received %q and the client %q; want the body \"ping\" and the probe \"H\"", n.out, c.out)
	}
}

func TestUTF8InATargetIsPercentEncoded(t *testing.T) {
	const raw, encoded = "/café/à?q=日", "/caf%C3%A9/%C3%A0?q=%E6%97%A5"
	s := newSessionLoop(t, nil)
	s.client(1<<20, "POST "+raw+" HTTP/1.1\r\nHost: h\r\nContent-Length: 4\r\n\r\nbody")
	s.connect().request("POST", raw, "content-length", "4").finish([]byte("body"))
	s.settle()
	for i := range 2 {
		n := s.node(i)
		if out := string(n.out); !strings.HasPrefix(out, "POST "+encoded+" HTTP/1.1\r\nHost: h\r\n") || !strings.HasSuffix(out, "\r\n\r\nbody") {
			t.Errorf("the node received %q, want POST %s with its body", out, encoded)
		}
		n.receive(withLength(nil))
		s.settle()
		if r := s.last(); string(r.Key) != "/caf%C3%A9/%C3%A0" {
			t.Errorf("key = %q, want the percent-encoded path", r.Key)
		}
	}
}
