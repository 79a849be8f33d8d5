package enginetest

import (
	"bytes"
	"crypto/tls"
	"net"
	"testing"
	"time"

	"roost/internal/core"
)

// Lean sets up a client and a node that do not allocate, with an engine between them that has no
// record callback. Each call of ask sends a request on the same connection and reads the response.
// If secure is set, the client uses TLS.
func Lean(t testing.TB, open Open, secure bool) (ask func()) {
	return leanRequests(t, leanProxy(t, open, secure, "http/1.1"), secure, "hello")
}

// LeanWithAuth is like Lean, on a route with forward auth. The node is also the service.
func LeanWithAuth(t testing.TB, open Open) (ask func()) {
	return leanRequests(t, leanProxy(t, open, false, "http/1.1", func(s *Setup) {
		s.Routes = []*core.Route{{Keys: []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromField, Field: "date"}}}}, OnMissing: core.MissingReject}}
		s.Routes[0].Auth = &core.Auth{PoolID: "pool", Path: "/check", Copy: []string{"Date"}, Timeout: time.Minute}
	}), false, "hello")
}

// LeanForAllNodes is like Lean, on a route with send_to: all. The pool has the node three times, and first as unhealthy.
func LeanForAllNodes(t testing.TB, open Open) (ask func()) {
	return leanRequests(t, leanProxy(t, open, false, "http/1.1", func(s *Setup) {
		s.Routes = []*core.Route{{PoolID: "pool", SendToAll: true}}
		s.Edit = func(snapshot *core.Snapshot) {
			addr := snapshot.Pools[0].Nodes[0].Addr
			snapshot.Pools = Snapshot(s, addr, addr, addr).Pools
			snapshot.Pools[0].Nodes[0].Health = core.Unhealthy
		}
	}), false, "Content-Length: 0\r\n\r\n")
}

// leanRequests returns a function that sends a request, and reads up to end.
func leanRequests(t testing.TB, addr string, secure bool, end string) (ask func()) {
	suffix := []byte(end)
	c := leanClient(t, addr, secure, "http/1.1")
	req := []byte("GET /r/shop/cart HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: lean\r\nAccept: */*\r\n\r\n")
	b := make([]byte, 4096)
	return func() {
		c.Write(req)
		for have := 0; !bytes.HasSuffix(b[:have], suffix); {
			m, err := c.Read(b[have:])
			if err != nil {
				t.Fatal(err)
			}
			have += m
		}
	}
}

// Allocations returns the number of allocations per call of ask, after a warm-up. It counts those
// of the whole process, so the test must begin with budgettest.Delegate.
func Allocations(runs int, ask func()) float64 {
	for range 100 {
		ask()
	}
	return testing.AllocsPerRun(runs, ask)
}

// leanProxy starts an engine in front of a node that does not allocate, and returns the engine's
// address.
func leanProxy(t testing.TB, open Open, secure bool, protocol string, changes ...func(*Setup)) string {
	answer := []byte("HTTP/1.1 200 OK\r\nDate: Tue, 14 Nov 2023 22:13:20 GMT\r\nContent-Length: 5\r\n\r\nhello")
	n := RawNode(t, func(c net.Conn, _ int) {
		b := make([]byte, 4096)
		for have := 0; ; {
			m, err := c.Read(b[have:])
			if have += m; err != nil {
				return
			}
			if isCompleteRequest(b[:have]) {
				have = 0
				c.Write(answer)
			}
		}
	})
	p := Start(t, func(t testing.TB, o Options) Engine { o.Record = nil; return open(t, o) }, func(s *Setup) {
		for _, change := range changes {
			change(s)
		}
		if secure {
			s.TLS = &tls.Config{Certificates: []tls.Certificate{Cert(t)}, NextProtos: []string{protocol}}
		}
	}, n)
	return p.Addr
}

// isCompleteRequest reports whether b is a complete request. The body must not contain an empty
// line.
func isCompleteRequest(b []byte) bool {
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
	c = Guard(c)
	t.Cleanup(func() { c.Close() })
	if secure {
		return tls.Client(c, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}})
	}
	return c
}
