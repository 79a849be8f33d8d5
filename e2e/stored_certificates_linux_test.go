package e2e

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/cluster/certs/acmetest"
	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

const storedName = "stored.test"

// storedCertificates holds the expected contents of the folder certificates.
type storedCertificates struct {
	Served     []byte `json:"served"`         // as DER
	Kept       []byte `json:"kept,omitempty"` // the former one, from the second authority
	Thumbprint string `json:"thumbprint"`     // of the account's key
}

// certificateSite is a balancer that gets its certificates from an authority at a fixed address.
type certificateSite struct {
	*member
	secure string // the address of its TLS listener
}

func newCertificateSite(t *testing.T) *certificateSite {
	s := &certificateSite{member: newStoredMember(t, storedCache), secure: porttest.Free(t)}
	s.config = strings.Replace(storedConfig, "listeners: {", fmt.Sprintf("listeners: { secure: { address: %q, tls: true },", s.secure), 1)
	return s
}

// configure sets the authority and further settings of acme, and reloads the balancer if it runs.
func (s *certificateSite) configure(t *testing.T, authority, settings string) {
	pools, _, _ := strings.Cut(s.more, "\n")
	s.more = pools + fmt.Sprintf("\ntls: { acme: { directory: 'https://%s/dir', %s } }", authority, settings)
	if s.balancer != nil {
		s.write(t)
		s.must(t, "reload")
	}
}

// served returns the certificate for storedName, or nil. The handshake proves that the balancer has its key.
func (s *certificateSite) served() []byte {
	dialer := &net.Dialer{Timeout: patience}
	conn, err := tls.DialWithDialer(dialer, "tcp", s.secure, &tls.Config{ServerName: storedName, InsecureSkipVerify: true})
	if err != nil {
		return nil
	}
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0].Raw
}

// order makes the balancer get a certificate from a new authority at addr, and returns that certificate.
func (s *certificateSite) order(t *testing.T, addr string) []byte {
	const century = 100 * 365 * 24 * time.Hour
	authority := acmetest.Start(t, acmetest.Options{Lifetime: century})
	authority.ValidateAt(s.web, s.secure)
	directory, err := url.Parse(authority.Directory)
	if err != nil {
		t.Fatal(err)
	}
	porttest.Forward(t, listenOn(t, addr), func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", directory.Host)
	})
	s.configure(t, addr, fmt.Sprintf("ca: %q, names: [ %s ]", authority.CAFile, storedName))
	if s.balancer == nil {
		boot(t, s.member)
	}
	waittest.For(t, "the balancer serves a certificate from "+addr, func() bool {
		_, err := authority.Handshake(s.secure, storedName)
		return err == nil
	})
	return s.served()
}

func fillCertificates(t *testing.T, f *fixture) {
	s := newCertificateSite(t)
	var want storedCertificates
	if f.since("0.4.0") {
		want.Kept = s.order(t, storedAuthority2Addr)
	}
	want.Served = s.order(t, storedAuthorityAddr)
	want.Thumbprint = s.status(t).ACME.Thumbprint
	if want.Thumbprint == "" {
		t.Fatal("the balancer reports no account")
	}
	s.stopCleanly(t)
	f.keepState(t, s.state)
	f.writeJSON(t, "certificates.json", want)
}

// checkCertificates starts while both authorities are down.
func checkCertificates(t *testing.T, f *fixture) {
	var want storedCertificates
	f.readJSON(t, "certificates.json", &want)
	s := newCertificateSite(t)
	f.restoreState(t, s.state)
	s.configure(t, storedAuthorityAddr, "orders_per_hour: 1, names: [ "+storedName+", new.test ]")
	boot(t, s.member)
	waittest.For(t, "the balancer serves the stored certificate", func() bool { return bytes.Equal(s.served(), want.Served) })
	if got := s.status(t).ACME.Thumbprint; got != want.Thumbprint {
		t.Errorf("thumbprint of the account = %q, want %q", got, want.Thumbprint)
	}
	waittest.For(t, "the stored order has used up orders_per_hour", func() bool {
		return slices.ContainsFunc(s.status(t).ACME.Certificates, func(c core.AutoCertStatus) bool {
			return c.Name == "new.test" && c.Throttled && c.Error == ""
		})
	})
	if want.Kept != nil {
		s.configure(t, storedAuthority2Addr, "names: [ "+storedName+" ]")
		waittest.For(t, "the balancer serves the kept certificate", func() bool { return bytes.Equal(s.served(), want.Kept) })
	}
}
