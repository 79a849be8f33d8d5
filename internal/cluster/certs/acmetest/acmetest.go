// Package acmetest runs pebble, the test authority of Let's Encrypt, inside a test. It resolves
// every name to 127.0.0.1, so it dials only loopback.
package acmetest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"
	"github.com/miekg/dns"

	"roost/internal/testkit/porttest"
)

// Options configures an Authority.
type Options struct {
	Lifetime time.Duration // of certificates; 0 for 90 days
	// If AccountID is set, accounts need external account binding with it.
	AccountID  string
	AccountKey []byte
	// Wrap, if set, changes pebble's behavior to that of another authority.
	Wrap func(pebble http.Handler) http.Handler
}

// Authority is a running pebble.
type Authority struct {
	Directory string         // its URL
	CA        string         // PEM certificate that verifies Directory
	CAFile    string         // a file with CA
	Roots     *x509.CertPool // verifies the certificates that it issues

	// Down makes all requests fail.
	Down atomic.Bool
	// BeforeValidation, if set, is called before each challenge is validated.
	BeforeValidation atomic.Pointer[func()]

	orders, accounts, requests atomic.Int64
	http, alpn                 atomic.Pointer[string]
	store                      *db.MemoryStore
}

// Start runs an authority until the test ends. Call ValidateAt before the first order.
func Start(t testing.TB, o Options) *Authority {
	t.Helper()
	// pebble has these settings only in the environment. All tests use the same values.
	os.Setenv("PEBBLE_VA_NOSLEEP", "1")
	os.Setenv("PEBBLE_WFE_NONCEREJECT", "0")
	os.Setenv("PEBBLE_AUTHZREUSE", "0")
	a := &Authority{store: db.NewMemoryStore(), Roots: x509.NewCertPool()}
	quiet := log.New(io.Discard, "", 0)
	issuer := ca.New(quiet, a.store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: uint64(o.Lifetime.Seconds())}})
	a.Roots.AddCert(issuer.GetRootCert(0).Cert)
	if o.AccountID != "" {
		if err := a.store.AddExternalAccountKeyByID(o.AccountID, base64.RawURLEncoding.EncodeToString(o.AccountKey)); err != nil {
			t.Fatal(err)
		}
	}
	validator := va.New(quiet, forward(t, &a.http), forward(t, &a.alpn), false, resolveToLoopback(t), a.store)
	front := wfe.New(quiet, a.store, validator, issuer, []string{"pebble.test"}, false, o.AccountID != "", 0, 0)
	handler := a.observe(front.Handler())
	if o.Wrap != nil {
		handler = o.Wrap(handler)
	}
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = quiet
	server.StartTLS()
	t.Cleanup(server.Close)
	// acmez caches directories by URL for the whole process, and an earlier authority may have had this port.
	a.Directory = server.URL + wfe.DirectoryPath + "?" + rand.Text()[:8]
	a.CAFile = filepath.Join(t.TempDir(), "authority.pem")
	a.CA = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	if err := os.WriteFile(a.CAFile, []byte(a.CA), 0o644); err != nil {
		t.Fatal(err)
	}
	return a
}

func (a *Authority) observe(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		a.requests.Add(1)
		if a.Down.Load() {
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusServiceUnavailable)
			io.WriteString(w, `{"type":"urn:ietf:params:acme:error:serverInternal","detail":"down for maintenance"}`)
			return
		}
		switch {
		case r.URL.Path == "/order-plz":
			a.orders.Add(1)
		case r.URL.Path == "/sign-me-up":
			a.accounts.Add(1)
		case strings.HasPrefix(r.URL.Path, "/chalZ/"):
			if f := a.BeforeValidation.Load(); f != nil {
				(*f)()
			}
		}
		next.ServeHTTP(w, r)
	})
}

// Orders returns the number of orders so far.
func (a *Authority) Orders() int { return int(a.orders.Load()) }

// Accounts returns the number of registrations so far.
func (a *Authority) Accounts() int { return int(a.accounts.Load()) }

// Requests returns the number of requests so far, including those while it was down.
func (a *Authority) Requests() int { return int(a.requests.Load()) }

// ValidateAt sets the addresses that stand for ports 80 and 443 of every name. A challenge whose
// address is "" fails.
func (a *Authority) ValidateAt(http, alpn string) {
	a.http.Store(&http)
	a.alpn.Store(&alpn)
}

// SuggestRenewal sets the renewal information for a certificate.
func (a *Authority) SuggestRenewal(cert *x509.Certificate, start, end time.Time) error {
	return a.store.SetARIResponse(cert.SerialNumber,
		fmt.Sprintf(`{"suggestedWindow":{"start":%q,"end":%q}}`, start.Format(time.RFC3339), end.Format(time.RFC3339)))
}

// Handshake returns the certificate that address serves for name, if this authority has issued it.
func (a *Authority) Handshake(address, name string) (*x509.Certificate, error) {
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: time.Minute}, "tcp", address, &tls.Config{ServerName: name, RootCAs: a.Roots})
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return c.ConnectionState().PeerCertificates[0], nil
}

func listen(t testing.TB) net.Listener {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return ln
}

// forward returns a port whose connections go to the current value of to. pebble's ports are fixed
// when it starts.
func forward(t testing.TB, to *atomic.Pointer[string]) (port int) {
	ln := listen(t)
	to.Store(new(""))
	porttest.Forward(t, ln, func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", *to.Load())
	})
	return ln.Addr().(*net.TCPAddr).Port
}

func resolveToLoopback(t testing.TB) (address string) {
	ln := listen(t)
	started := make(chan struct{})
	server := &dns.Server{Listener: ln, NotifyStartedFunc: func() { close(started) }, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		reply := new(dns.Msg).SetReply(q)
		if question := q.Question[0]; question.Qtype == dns.TypeA {
			reply.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: question.Name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: net.IPv4(127, 0, 0, 1)}}
		}
		w.WriteMsg(reply)
	})}
	var serving sync.WaitGroup
	serving.Go(func() { server.ActivateAndServe() })
	<-started
	t.Cleanup(func() { server.Shutdown(); serving.Wait() })
	return ln.Addr().String()
}
