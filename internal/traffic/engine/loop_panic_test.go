//go:build linux

package engine

import (
	"crypto/tls"
	"io"
	"net"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/engine/enginetest"
)

func TestPanicAbortsOnlyItsConnection(t *testing.T) {
	n := &enginetest.PausingHandler{}
	p := enginetest.Start(t, open, func(s *enginetest.Setup) { s.Pool.IdleConns = 0 }, enginetest.Node(t, n.ServeHTTP))
	e := p.Engine.(*testEngine)
	c, br := p.Send(enginetest.CRLF("GET /ok HTTP/1.1", "Host: h"))
	enginetest.ReadAnswer(t, br, "GET")
	e.OnDial(func() { panic("a bug") })
	for i := range 4 { // on either loop
		_, broken := p.Send(enginetest.CRLF("POST / HTTP/1.1", "Host: h", "Content-Length: 4") + "body")
		if b, err := io.ReadAll(broken); err == nil || len(b) > 0 {
			t.Errorf("the connection that panicked read %q, error %v; want a reset without data", b, err)
		}
		if r := p.Wait(i + 2); !r.Aborted {
			t.Errorf("record after the panic = %+v, want Aborted", r)
		}
	}
	e.OnDial(func() {})
	if got := enginetest.RoundTrip(t, c, br); got != "200" {
		t.Errorf("another connection got %q after the panics, want 200", got)
	}
	if n := e.Panics.Swap(0); n != 4 {
		t.Errorf("Panics = %d, want 4", n)
	}
}

// A raw connection dials its node during accept, or later from the callback of a DNS lookup or a TLS handshake.
func TestPanicInAcceptDNSOrHandshakeAbortsOnlyItsConnection(t *testing.T) {
	echoes := enginetest.RawNode(t, func(c net.Conn, _ int) { io.Copy(c, c) })
	_, port, _ := net.SplitHostPort(echoes)
	cert := enginetest.Cert(t)
	for name, change := range map[string]func(*enginetest.Setup){
		"in accept":        func(*enginetest.Setup) {},
		"after DNS lookup": func(s *enginetest.Setup) { s.Edit = withNodeAddr("localhost:" + port) },
		"after handshake":  func(s *enginetest.Setup) { s.TLS = &tls.Config{Certificates: []tls.Certificate{cert}} },
	} {
		t.Run(name, func(t *testing.T) {
			p := enginetest.Start(t, open, func(s *enginetest.Setup) {
				change(s)
				edit := s.Edit
				s.Listener.Protocol = core.ServesTCP
				s.Edit = func(s *core.Snapshot) {
					s.Listeners[0].Routes[0].Keys[0].Ops[0] = core.KeyOp{From: core.FromClientIP}
					if edit != nil {
						edit(s)
					}
				}
			}, echoes)
			e := p.Engine.(*testEngine)
			roundTrip := func() error { // a reset is reported only once: by the dial, the write or the read
				c, err := net.Dial("tcp", p.Addr)
				if err != nil {
					return err
				}
				defer c.Close()
				c = enginetest.Guard(c)
				if strings.HasSuffix(name, "handshake") {
					c = tls.Client(c, &tls.Config{InsecureSkipVerify: true})
				}
				if _, err = io.WriteString(c, "x"); err == nil {
					_, err = io.ReadFull(c, make([]byte, 1))
				}
				return err
			}
			e.OnDial(func() { panic("a bug") })
			for i := range 4 {
				if err := roundTrip(); err == nil {
					t.Error("the connection was served although its dial panicked")
				}
				if r := p.Wait(i + 1); !r.Aborted {
					t.Errorf("record after the panic = %+v, want Aborted", r)
				}
			}
			e.OnDial(func() {})
			if err := roundTrip(); err != nil {
				t.Errorf("a connection after the panics failed: %v", err)
			}
			if n := e.Panics.Swap(0); n != 4 {
				t.Errorf("Panics = %d, want 4", n)
			}
		})
	}
}

func withNodeAddr(addr string) func(*core.Snapshot) {
	return func(s *core.Snapshot) { s.Pools[0].Nodes[0].Addr = addr }
}
