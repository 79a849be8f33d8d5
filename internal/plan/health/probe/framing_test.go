package probe

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
)

// peekedConn reads through a buffer.
type peekedConn struct {
	net.Conn
	from *bufio.Reader
}

func (c peekedConn) Read(b []byte) (int, error) { return c.from.Read(b) }

// strictPort starts an HTTP server that responds with status, or with a cleartext 400 unless a
// connection has exactly the expected PROXY header and TLS. It counts its connections.
func strictPort(t *testing.T, proxy bool, conf *tls.Config, status int, conns *atomic.Int32) string {
	return node(t, func(c net.Conn) {
		defer c.Close()
		conns.Add(1)
		from := bufio.NewReader(c)
		next := func(b byte) bool {
			head, _ := from.Peek(1)
			return len(head) == 1 && head[0] == b
		}
		hasProxy := next('P')
		if hasProxy {
			from.ReadString('\n')
		}
		if hasProxy != proxy || next(0x16) != (conf != nil) {
			io.WriteString(c, "HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")
			io.Copy(io.Discard, from)
			return
		}
		c = peekedConn{c, from}
		if conf != nil {
			c = tls.Server(c, conf)
		}
		if _, err := http.ReadRequest(bufio.NewReader(c)); err == nil {
			fmt.Fprintf(c, "HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n", status)
		}
	})
}

func TestSeparatePortGetsOnlyTheFramingThatItAccepts(t *testing.T) {
	ca := pkitest.New(t, "ca")
	valid := &tls.Config{Certificates: []tls.Certificate{ca.Issue(t, nil, "127.0.0.1").Pair}}
	misnamed := &tls.Config{Certificates: []tls.Certificate{ca.Issue(t, nil, "other").Pair}}
	for _, c := range []struct {
		name   string
		kind   core.HealthKind
		routed bool
		proxy  bool
		conf   *tls.Config
		status int
		want   string
		conns  int32 // of the second probe; 0 for any
	}{
		{"both", core.HealthHTTP, false, true, valid, 200, "<nil>", 1},
		{"only TLS", core.HealthHTTP, false, false, valid, 200, "<nil>", 1},
		{"only PROXY", core.HealthHTTP, false, true, nil, 200, "<nil>", 1},
		{"neither", core.HealthHTTP, false, false, nil, 200, "<nil>", 1},
		{"neither, tcp", core.HealthTCP, false, false, nil, 200, "<nil>", 0},
		{"both, failing", core.HealthHTTP, false, true, valid, 503, "status 503", 1},
		{"neither, failing", core.HealthHTTP, false, false, nil, 503, "status 503", 1},
		{"wrong certificate", core.HealthTCP, false, true, misnamed, 200, "certificate is for other", 0},
		{"wrong certificate, no PROXY", core.HealthTCP, false, false, misnamed, 200, "certificate is for other", 0},
		{"a route's port", core.HealthHTTP, true, false, nil, 200, "not TLS", 1},
	} {
		var conns atomic.Int32
		tg := httpTarget(strictPort(t, c.proxy, c.conf, c.status, &conns))
		tg.Settings.Kind = c.kind
		tg.Settings.SendProxy = 1
		tg.Settings.TLS = &core.NodeTLS{CA: ca.PEM}
		tg.Settings.SeparatePort = !c.routed
		var last Dialect
		for range 2 {
			conns.Store(0)
			if _, err := New(Options{}).check(t.Context(), &tg, &last); !strings.Contains(fmt.Sprint(err), c.want) {
				t.Errorf("%s: check = %v, want %s", c.name, err, c.want)
			}
		}
		if c.conns != 0 && conns.Load() != c.conns {
			t.Errorf("%s: the second probe opened %d connections, want %d", c.name, conns.Load(), c.conns)
		}
	}
}

// A port forwarder accepts and closes connections for a stopped node.
func TestTCPProbeKeepsTLSIfTheSeparatePortOnlyCloses(t *testing.T) {
	tg := httpTarget(node(t, func(c net.Conn) { c.Close() }))
	tg.Settings.Kind = core.HealthTCP
	tg.Settings.TLS = &core.NodeTLS{Insecure: true}
	tg.Settings.SeparatePort = true
	if got := reason(t, tg); !strings.HasPrefix(got, tlsHandshake) {
		t.Errorf("probe = %q, want a failed handshake", got)
	}
}
