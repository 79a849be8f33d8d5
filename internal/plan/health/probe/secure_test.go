package probe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
)

// secureNode answers HTTP under TLS with 200.
func secureNode(t *testing.T, conf *tls.Config) (addr string) {
	t.Helper()
	s := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "well\n")
	}))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.TLS = conf
	s.StartTLS()
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestTLSNodesAreProbedWithVerification(t *testing.T) {
	ca := pkitest.New(t, "ca")
	good := ca.Issue(t, nil, "127.0.0.1")
	old := ca.Issue(t, func(c *x509.Certificate) { c.NotAfter = time.Now().Add(-time.Minute) }, "127.0.0.1")
	show := func(l pkitest.Leaf) *tls.Config { return &tls.Config{Certificates: []tls.Certificate{l.Pair}} }
	mutual := show(good)
	mutual.ClientAuth, mutual.ClientCAs = tls.RequireAndVerifyClientCert, ca.Pool()
	clear := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(clear.Close)
	trusts := core.NodeTLS{CA: ca.PEM, ID: core.Digest{1}}
	named := core.NodeTLS{CA: ca.PEM, ServerName: "app.internal", ID: core.Digest{2}}
	shows := core.NodeTLS{CA: ca.PEM, Cert: good.PEM, Key: core.Secret(good.KeyPEM), ID: core.Digest{3}}
	broken := core.NodeTLS{CA: []byte("x"), ID: core.Digest{4}}
	for _, c := range []struct {
		name, addr string
		tls        *core.NodeTLS
		tcp, http  string // expected error of each kind of probe; "" means success
	}{
		{"good", secureNode(t, show(good)), &trusts, "", ""},
		{"expired", secureNode(t, show(old)), &trusts, "valid only from", "valid only from"},
		{"another name", secureNode(t, show(good)), &named, "is for 127.0.0.1, not for app.internal", "is for 127.0.0.1, not for app.internal"},
		{"unknown authority", secureNode(t, show(pkitest.New(t, "x").Issue(t, nil, "127.0.0.1"))), &trusts, "unknown authority", "unknown authority"},
		{"clear text", clear.Listener.Addr().String(), &trusts, "the response is not TLS", "the response is not TLS"},
		{"hangs up", node(t, func(c net.Conn) { c.Read(make([]byte, 10_000)); c.Close() }), &trusts, "TLS handshake: the node closed", "TLS handshake: the node closed"},
		{"requires a client certificate", secureNode(t, mutual), &trusts, "", "certificate required"},
		{"gets a client certificate", secureNode(t, mutual), &shows, "", ""},
		{"invalid CA file", secureNode(t, show(good)), &broken, "read CA certificates", "read CA certificates"},
	} {
		for kind, want := range map[core.HealthKind]string{core.HealthTCP: c.tcp, core.HealthHTTP: c.http} {
			tg := httpTarget(c.addr)
			tg.Settings.Kind = kind
			tg.Settings.TLS = c.tls
			_, err := New(Options{}).check(context.Background(), &tg, new(Dialect))
			if (err == nil && want != "") || (err != nil && (want == "" || !strings.Contains(err.Error(), want))) {
				t.Errorf("%s, probe kind %d: error %v, want one with %q (none if empty)", c.name, kind, err, want)
			}
		}
	}
}
