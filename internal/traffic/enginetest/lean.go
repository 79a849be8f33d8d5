package enginetest

import (
	"bytes"
	"crypto/tls"
	"net"
	"testing"
	"time"
)

// Lean is a node and a client that allocate nothing themselves, with an engine between them whose records nobody asks for.
// Each call of ask is a request on the same connection, over TLS if it is to be secure, and its answer.
func Lean(t testing.TB, open Open, secure bool) (ask func()) {
	c := leanClient(t, leanProxy(t, open, secure, "http/1.1"), secure, "http/1.1")
	req := []byte("GET /r/shop/cart HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: lean\r\nAccept: */*\r\n\r\n")
	b := make([]byte, 4096)
	return func() {
		c.Write(req)
		for have := 0; !bytes.HasSuffix(b[:have], []byte("hello")); {
			m, err := c.Read(b[have:])
			if err != nil {
				t.Fatal(err)
			}
			have += m
		}
	}
}

// Allocations is how many ask needs, once it was called often. What else allocates in the process now and then is not counted, nor
// that a collection emptied a pool: the least of several rounds.
func Allocations(runs int, ask func()) float64 {
	for range 100 {
		ask()
	}
	least := testing.AllocsPerRun(runs, ask)
	for range 4 {
		if least > 0 {
			least = min(least, testing.AllocsPerRun(runs, ask))
		}
	}
	return least
}

// leanProxy is an engine in front of a node that allocates nothing. It gives the engine's address.
func leanProxy(t testing.TB, open Open, secure bool, protocol string) string {
	answer := []byte("HTTP/1.1 200 OK\r\nDate: Tue, 14 Nov 2023 22:13:20 GMT\r\nContent-Length: 5\r\n\r\nhello")
	n := RawNode(t, func(c net.Conn, _ int) {
		b := make([]byte, 4096)
		for have := 0; ; {
			m, err := c.Read(b[have:])
			if have += m; err != nil {
				return
			}
			if asked(b[:have]) {
				have = 0
				c.Write(answer)
			}
		}
	})
	p := Start(t, func(t testing.TB, o Options) Engine { o.Record = nil; return open(t, o) }, func(s *Setup) {
		if secure {
			s.TLS = &tls.Config{Certificates: []tls.Certificate{Cert(t)}, NextProtos: []string{protocol}}
		}
	}, n)
	return p.Addr
}

// asked tells whether b is a request with all of its body, which has no empty line in it.
func asked(b []byte) bool {
	end := []byte("\r\n\r\n")
	if bytes.Contains(b, []byte("\r\nTransfer-Encoding: chunked\r\n")) {
		end = []byte("\r\n0\r\n\r\n")
	}
	return bytes.HasSuffix(b, end)
}

func leanClient(t testing.TB, addr string, secure bool, protocol string) net.Conn {
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	c.SetDeadline(time.Now().Add(time.Minute))
	t.Cleanup(func() { c.Close() })
	if secure {
		return tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}})
	}
	return c
}
