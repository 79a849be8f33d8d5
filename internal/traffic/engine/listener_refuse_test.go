//go:build linux

package engine

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"

	"roost/internal/traffic/engine/enginetest"
)

// Far more clients are refused and stay connected than the limit on lingering connections allows.
// Like real clients, each sends its request at once and then reads.
func TestEveryRefusedClientGetsAReply(t *testing.T) {
	p := startProxy(t, func(s *setup) { s.listener.MaxConns = 1 }, node(t, func(c *net.TCPConn, _ int) {
		for br := bufio.NewReader(c); ; {
			if _, err := http.ReadRequest(br); err != nil {
				return
			}
			io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
		}
	}))
	c, br := p.dial(get)
	if res, err := http.ReadResponse(br, nil); err != nil || res.StatusCode != 200 {
		t.Fatalf("first client: response %v, error %v; want 200", res, err)
	}
	const clients, each = 50, 40
	var all sync.WaitGroup
	for range clients {
		all.Go(func() {
			for range each {
				c, err := net.Dial("tcp", p.addr)
				if err != nil {
					t.Error(err)
					return
				}
				defer c.Close() // deferred, because a close would free a lingering slot
				c = enginetest.Guard(c)
				io.WriteString(c, get) // may fail if the connection is already refused
				res, err := http.ReadResponse(bufio.NewReader(c), nil)
				if err != nil || res.StatusCode != 503 {
					t.Errorf("client over the limit: response %v, error %v; want 503", res, err)
					continue
				}
				if b, err := io.ReadAll(res.Body); err != nil || !strings.Contains(string(b), "too_many_connections") {
					t.Errorf("body of the 503 = %q, error %v; want too_many_connections", b, err)
				}
			}
		})
	}
	all.Wait()
	io.WriteString(c, get)
	if res, err := http.ReadResponse(br, nil); err != nil || res.StatusCode != 200 {
		t.Errorf("first client after the refusals: response %v, error %v; want 200", res, err)
	}
	if !t.Failed() {
		p.wait(2 + clients*each) // every refusal has a record
	}
}
