package probe

import (
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
)

// serveHTTP starts a server with only the protocols that set enables. It uses TLS if conf is not nil.
func serveHTTP(t *testing.T, ln net.Listener, conf *tls.Config, h http.HandlerFunc, set func(*http.Protocols)) (addr string) {
	t.Helper()
	var protocols http.Protocols
	set(&protocols)
	s := httptest.NewUnstartedServer(h)
	if ln != nil {
		s.Listener.Close()
		s.Listener = ln
	}
	s.Config.Protocols, s.Config.ErrorLog = &protocols, log.New(io.Discard, "", 0)
	s.TLS = conf
	if conf != nil {
		s.EnableHTTP2 = protocols.HTTP2()
		s.StartTLS()
	} else {
		s.Start()
	}
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func onlyHTTP1(p *http.Protocols) { p.SetHTTP1(true) }
func onlyHTTP2(p *http.Protocols) { p.SetHTTP2(true); p.SetUnencryptedHTTP2(true) }

func TestNodesAreProbedInTheProtocolOfTheirPool(t *testing.T) {
	ca := pkitest.New(t, "ca")
	conf := func(alpn ...string) *tls.Config {
		return &tls.Config{Certificates: []tls.Certificate{ca.Issue(t, nil, "127.0.0.1").Pair}, NextProtos: alpn}
	}
	handler := func(w http.ResponseWriter, r *http.Request) {
		if r.Host != "app.example" || r.URL.Path != "/version" || r.UserAgent() != "roost-probe/1.2.3" {
			w.WriteHeader(http.StatusBadRequest)
		}
		io.WriteString(w, `{"version":"2.0.0"}`)
	}
	clear1 := serveHTTP(t, nil, nil, handler, onlyHTTP1)
	clear2 := serveHTTP(t, nil, nil, handler, onlyHTTP2)
	secure1 := serveHTTP(t, nil, conf("http/1.1"), handler, onlyHTTP1)
	secure2 := serveHTTP(t, nil, conf("h2"), handler, onlyHTTP2)
	settingsFirst := node(t, func(c net.Conn) { // sends SETTINGS first, as grpc-go does
		io.WriteString(c, "\x00\x00\x00\x04\x00\x00\x00\x00\x00")
		hangs(c)
	})
	for _, c := range []struct {
		name, addr string
		protocol   core.NodeProtocol
		want       string
	}{
		{"HTTP/1.1, auto", clear1, core.ProtocolAuto, "ok"},
		{"HTTP/1.1, http1", clear1, core.ProtocolHTTP1, "ok"},
		{"HTTP/1.1, h2c", clear1, core.ProtocolH2C, "GET /version: the node does not support HTTP/2, which the pool's protocol requires"},
		{"HTTP/2, auto", settingsFirst, core.ProtocolAuto, "GET /version: the node supports only HTTP/2; the pool needs protocol: h2c"},
		{"HTTP/2, h2c", clear2, core.ProtocolH2C, "ok"},
		{"TLS, HTTP/1.1, auto", secure1, core.ProtocolAuto, "ok"},
		{"TLS, HTTP/1.1, http1", secure1, core.ProtocolHTTP1, "ok"},
		{"TLS, HTTP/1.1, h2c", secure1, core.ProtocolH2C, "node rejected the TLS handshake: no application protocol"},
		{"TLS, HTTP/2, auto", secure2, core.ProtocolAuto, "ok"},
		{"TLS, HTTP/2, h2c", secure2, core.ProtocolH2C, "ok"},
	} {
		t.Run(c.name, func(t *testing.T) {
			tg := httpTarget(c.addr)
			tg.Settings.Host = "app.example"
			tg.Settings.Protocol = c.protocol
			tg.Settings.MinVersion = "2.0.0"
			if strings.HasPrefix(c.name, "TLS") {
				tg.Settings.TLS = &core.NodeTLS{CA: ca.PEM, ID: core.Digest{1}}
			}
			wantReason(t, tg, c.want)
		})
	}
}

// proxied is a listener whose connections begin with a PROXY header.
type proxied struct{ net.Listener }

func (p proxied) Accept() (net.Conn, error) {
	c, err := p.Listener.Accept()
	if err == nil && !readOwnHeader(c) {
		c.Close()
	}
	return c, err
}

func TestPROXYHeaderPrecedesHTTP2(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	tg := httpTarget(serveHTTP(t, proxied{ln}, nil, func(http.ResponseWriter, *http.Request) {}, onlyHTTP2))
	tg.Settings.Protocol = core.ProtocolH2C
	tg.Settings.SendProxy = 1
	wantReason(t, tg, "ok")
}

func TestMisbehavingHTTP2NodesFailTheProbe(t *testing.T) {
	tg := httpTarget(node(t, func(c net.Conn) { io.ReadFull(c, make([]byte, 24)); c.(*net.TCPConn).SetLinger(0); c.Close() }))
	tg.Settings.Protocol = core.ProtocolH2C
	if got := reason(t, tg); !strings.HasPrefix(got, "GET /version: ") {
		t.Errorf("probe of a node that resets the connection = %q, want an error that starts with \"GET /version: \"", got)
	}
	large := func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("X", strings.Repeat("x", 2*maxHead)) }
	tg = httpTarget(serveHTTP(t, nil, nil, large, onlyHTTP2))
	tg.Settings.Protocol = core.ProtocolH2C
	if got := reason(t, tg); !strings.HasPrefix(got, "GET /version: ") {
		t.Errorf("probe of a node with an oversized response head = %q, want an error that starts with \"GET /version: \"", got)
	}
}
