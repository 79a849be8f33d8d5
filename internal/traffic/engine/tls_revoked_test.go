//go:build linux

package engine

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"testing"

	"roost/internal/format/pki"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/enginetest"
)

// The listener's tls.Config accepts the revoked certificate, as does that of a handshake that began before the change.
func TestOnlyConnectionsWithRevokedCertificatesAreAborted(t *testing.T) {
	t.Parallel()
	ca := pkitest.New(t, "ca")
	stolen := ca.Issue(t, nil, "stolen")
	honest := ca.Issue(t, nil, "honest")
	var revoked pki.Revoked
	if err := revoked.Add(ca.Revoke(t, stolen.Cert), []*x509.Certificate{ca.Cert}); err != nil {
		t.Fatal(err)
	}
	for _, http2 := range []bool{false, true} {
		p := enginetest.Start(t, open, func(s *enginetest.Setup) {
			s.TLS = &tls.Config{Certificates: []tls.Certificate{enginetest.Cert(t)}, ClientCAs: ca.Pool(),
				ClientAuth: tls.RequireAndVerifyClientCert, NextProtos: []string{"h2", "http/1.1"}}
		}, enginetest.Node(t, func(http.ResponseWriter, *http.Request) {}))
		connect := func(leaf pkitest.Leaf) (*http.ClientConn, error) {
			transport := &http.Transport{ForceAttemptHTTP2: http2, TLSClientConfig: &tls.Config{InsecureSkipVerify: true, Certificates: []tls.Certificate{leaf.Pair}}}
			c, err := transport.NewClientConn(t.Context(), "https", p.Addr)
			if err == nil {
				t.Cleanup(func() { c.Close() })
			}
			return c, err
		}
		isServed := func(c *http.ClientConn) bool {
			req, _ := http.NewRequest("GET", "https://h/", nil)
			res, err := c.RoundTrip(req)
			return err == nil && res.Body.Close() == nil && res.StatusCode == 200
		}
		thief, err1 := connect(stolen)
		other, err2 := connect(honest)
		if err1 != nil || err2 != nil || !isServed(thief) || !isServed(other) {
			t.Fatalf("HTTP/2: %t: a client is not served before the revocation; errors: %v, %v", http2, err1, err2)
		}
		e := p.Engine.(*testEngine)
		e.AbortRevoked(e.allListeners()[0].id, func() pki.Revoked { return revoked })
		waittest.For(t, "the connection with the revoked certificate has ended", func() bool { return thief.Err() != nil })
		if !isServed(other) {
			t.Errorf("HTTP/2: %t: a client with a valid certificate has lost its connection", http2)
		}
		if late, err := connect(stolen); err == nil && isServed(late) {
			t.Errorf("HTTP/2: %t: a handshake that ended after the revocation is served", http2)
		}
	}
}
