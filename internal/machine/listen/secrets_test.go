package listen

import (
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/budgettest"
)

// tlsFiles holds the TLS files of one listener.
type tlsFiles struct {
	dir string
	tls core.TLS
	ca  *pkitest.Authority
}

func newTLSFiles(t *testing.T) *tlsFiles {
	t.Helper()
	h := &tlsFiles{dir: t.TempDir(), ca: pkitest.New(t, "ca")}
	h.tls.Certificates = []core.CertFile{{Cert: h.file("crt"), Key: h.file("key")}}
	h.issue(t)
	return h
}

func (h *tlsFiles) file(name string) string { return filepath.Join(h.dir, name) }

func (h *tlsFiles) issue(t *testing.T) pkitest.Leaf {
	t.Helper()
	leaf := h.ca.Issue(t, nil, "a.example")
	write(t, h.file("crt"), leaf.PEM)
	write(t, h.file("key"), leaf.KeyPEM)
	return leaf
}

func (h *tlsFiles) open(t *testing.T, j *journal) *Certs {
	t.Helper()
	c, err := OpenCerts(&h.tls, CertOptions{Log: j.log()})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func versions() map[string]uint16 {
	return map[string]uint16{"TLS 1.2": tls.VersionTLS12, "TLS 1.3": tls.VersionTLS13}
}

func TestClientCertificatesAreRequestedAndVerified(t *testing.T) {
	h := newTLSFiles(t)
	write(t, h.file("clients"), h.ca.PEM)
	h.tls.ClientCA = []string{h.file("clients")}
	c := h.open(t, newJournal(t))
	good := h.ca.Issue(t, nil, "client")
	bad := pkitest.New(t, "another").Issue(t, nil, "client")
	server := h.ca.Issue(t, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} }, "client")
	for auth, takes := range map[core.ClientAuth]string{core.ClientAuthOff: "none good bad server", core.ClientAuthOptional: "none good", core.ClientAuthRequired: "good"} {
		address := serve(t, c.TLS(0, auth, nil))
		for version, max := range versions() {
			for name, show := range map[string]*pkitest.Leaf{"none": nil, "good": &good, "bad": &bad, "server": &server} {
				conf := &tls.Config{MaxVersion: max}
				if show != nil { // send it even if the listener does not advertise its CA
					conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &show.Pair, nil }
				}
				if _, err := handshake(address, conf); (err == nil) != strings.Contains(takes, name) {
					t.Errorf("%s handshake with client auth %d and certificate %q = %v, want success only for: %s", version, auth, name, err, takes)
				}
			}
		}
	}
}

func TestClientOfRemovedCACannotResumeSession(t *testing.T) {
	for name, version := range versions() {
		t.Run(name, func(t *testing.T) {
			h := newTLSFiles(t)
			clients := pkitest.New(t, "clients")
			others := pkitest.New(t, "others")
			write(t, h.file("clients"), append(append([]byte{}, clients.PEM...), others.PEM...))
			h.tls.ClientCA = []string{h.file("clients")}
			j := newJournal(t)
			c := h.open(t, j)
			run(t, c)
			address := serve(t, c.TLS(0, core.ClientAuthRequired, nil))
			with := func(a *pkitest.Authority) *tls.Config {
				return &tls.Config{ServerName: "a.example", MaxVersion: version, Certificates: []tls.Certificate{a.Issue(t, nil, "client").Pair},
					ClientSessionCache: tls.NewLRUClientSessionCache(1)}
			}
			gone := with(clients)
			stays := with(others)
			for _, conf := range []*tls.Config{gone, stays} {
				for i := range 2 {
					if state, err := handshake(address, conf); err != nil || state.DidResume != (i == 1) {
						t.Fatalf("handshake %d: resumed = %v, error %v; want resumed = %v", i, state.DidResume, err, i == 1)
					}
				}
			}
			write(t, h.file("clients"), others.PEM)
			j.wait("client CAs reloaded")
			if state, err := handshake(address, gone); err == nil {
				t.Errorf("a client of the removed CA was served (resumed = %v)", state.DidResume)
			}
			if state, err := handshake(address, stays); err != nil || !state.DidResume {
				t.Errorf("client of the remaining CA: resumed = %v, error %v; want a resumed session", state.DidResume, err)
			}
			write(t, h.file("clients"), []byte("nothing"))
			j.wait("changed file cannot be used")
			if _, err := handshake(address, stays); err != nil {
				t.Errorf("handshake after the CA file became invalid = %v, want nil", err)
			}
		})
	}
}

func TestRevokedClientCannotResumeSession(t *testing.T) {
	for name, version := range versions() {
		for _, file := range []string{"clients", "revoked"} {
			t.Run(name+" "+file, func(t *testing.T) {
				h := newTLSFiles(t)
				j := newJournal(t)
				write(t, h.file("clients"), h.ca.PEM)
				write(t, h.file("revoked"), h.ca.Revoke(t))
				h.tls.ClientCA, h.tls.ClientCRL = []string{h.file("clients")}, []string{h.file("revoked")}
				c := h.open(t, j)
				run(t, c)
				address := serve(t, c.TLS(0, core.ClientAuthRequired, nil))
				client := func(leaf pkitest.Leaf) *tls.Config {
					conf := &tls.Config{ServerName: "a.example", MaxVersion: version, Certificates: []tls.Certificate{leaf.Pair}, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
					if _, err := handshake(address, conf); err != nil {
						t.Fatal(err)
					}
					return conf
				}
				leaf := h.ca.Issue(t, nil, "stolen")
				stolen := client(leaf)
				good := client(h.ca.Issue(t, nil, "good"))
				write(t, h.file(file), slices.Concat(h.ca.PEM, h.ca.Revoke(t, leaf.Cert)))
				j.wait("revocation lists reloaded")
				write(t, h.file(file), nil)
				j.wait("changed file cannot be used")
				for range 2 { // with its session, and without
					if _, err := handshake(address, stolen); err == nil {
						t.Error("a revoked client was served")
					}
					stolen.ClientSessionCache = nil
				}
				if state, err := handshake(address, good); err != nil || !state.DidResume {
					t.Errorf("unrevoked client: resumed = %v, error %v; want a resumed session", state.DidResume, err)
				}
			})
		}
	}
}

func TestSharedTicketKeysResumeSessionsDuringRotation(t *testing.T) {
	for name, version := range versions() {
		t.Run(name, func(t *testing.T) {
			key := func(c string) []byte { return []byte(strings.Repeat(c+"123456789", 8)) }
			here := newTLSFiles(t)
			there := newTLSFiles(t)
			there.ca = here.ca
			there.issue(t)
			j := newJournal(t)
			for _, h := range []*tlsFiles{here, there} {
				write(t, h.file("1"), key("a"))
				write(t, h.file("2"), key("b"))
				h.tls.TicketKeys = []string{h.file("1"), h.file("2")}
			}
			addresses := []string{}
			for _, h := range []*tlsFiles{here, there} {
				c := h.open(t, j)
				run(t, c)
				addresses = append(addresses, serve(t, c.TLS(0, core.ClientAuthOff, nil)))
			}
			client := &tls.Config{ServerName: "a.example", MaxVersion: version, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
			at := func(i int, resumed bool) {
				t.Helper()
				if state, err := handshake(addresses[i], client); err != nil || state.DidResume != resumed {
					t.Fatalf("handshake with listener %d: resumed = %v, error %v; want resumed = %v", i, state.DidResume, err, resumed)
				}
			}
			// A reload can come between the two writes, so each write waits for its own.
			change := func(h *tlsFiles, first, second string) {
				write(t, h.file("1"), key(first))
				j.wait("ticket keys reloaded")
				write(t, h.file("2"), key(second))
				j.wait("ticket keys reloaded")
			}
			at(0, false)
			at(1, true)
			change(here, "b", "a") // the other listener can still decrypt the tickets
			at(0, true)
			at(1, true)
			change(here, "c", "d") // keys that the other listener lacks
			at(0, false)
			at(1, false)
		})
	}
}

func TestOCSPResponseIsStapledOnlyWhileValid(t *testing.T) {
	h := newTLSFiles(t)
	h.tls.Certificates[0].OCSP = h.file("ocsp")
	now := time.Now()
	leaf := h.issue(t)
	good := leaf.Staple(t, pkitest.Good, now.Add(-time.Hour), now.Add(time.Hour))
	write(t, h.file("ocsp"), good)
	j := newJournal(t)
	c := h.open(t, j)
	run(t, c)
	address := serve(t, c.TLS(0, core.ClientAuthOff, nil))
	wantStaple := func(want []byte) {
		t.Helper()
		state, err := handshake(address, &tls.Config{ServerName: "a.example"})
		if err != nil || string(state.OCSPResponse) != string(want) {
			t.Errorf("stapled OCSP response has %d bytes, error %v; want the %d-byte response", len(state.OCSPResponse), err, len(want))
		}
	}
	awaitLogged := func(text string) {
		t.Helper()
		j.wait(text)
		c.reload() // waits for the reload that logged the line
	}
	wantStaple(good)
	write(t, h.file("ocsp"), leaf.Staple(t, pkitest.Good, now.Add(-2*time.Hour), now.Add(-time.Hour)))
	awaitLogged("it expired on")
	wantStaple(nil)
	write(t, h.file("ocsp"), leaf.Staple(t, pkitest.Revoked, now.Add(-time.Hour), now.Add(time.Hour)))
	awaitLogged("revoked the certificate")
	wantStaple(nil)
	write(t, h.file("ocsp"), good)
	c.reload() // a valid response is not logged
	wantStaple(good)
	renewed := h.issue(t) // its OCSP response is written later
	awaitLogged("it is for another certificate")
	wantStaple(nil)
	fresh := renewed.Staple(t, pkitest.Good, now.Add(-time.Hour), now.Add(time.Hour))
	write(t, h.file("ocsp"), fresh)
	c.reload()
	wantStaple(fresh)
	if err := os.Remove(h.file("ocsp")); err != nil {
		t.Fatal(err)
	}
	awaitLogged("no such file")
	wantStaple(nil)
}

func TestExpiringStapleIsRemovedInTime(t *testing.T) {
	h := newTLSFiles(t)
	h.tls.Certificates[0].OCSP = h.file("ocsp")
	now := time.Now()
	write(t, h.file("ocsp"), h.issue(t).Staple(t, pkitest.Good, now.Add(-time.Hour), now.Add(time.Hour)))
	j := newJournal(t)
	c := h.open(t, j)
	p := c.pairs[0]
	if p.cert.OCSPStaple == nil || p.updateStaple(now.Add(30*time.Minute), j.log()) {
		t.Error("a valid OCSP response is not stapled")
	}
	if !p.updateStaple(now.Add(2*time.Hour), j.log()) || p.cert.OCSPStaple != nil {
		t.Error("an expired OCSP response is still stapled")
	}
	if p.updateStaple(now.Add(2*time.Hour), j.log()) || len(j.lines) != 1 {
		t.Errorf("the expiry logged %d lines, want 1, and no change from a second updateStaple", len(j.lines))
	}
}

func TestUnusableAuxiliaryTLSFilesAreReported(t *testing.T) {
	h := newTLSFiles(t)
	write(t, h.file("text"), []byte("hello"))
	for want, set := range map[string]func(*core.TLS){
		"client CA " + h.file("text") + ": it contains neither PEM": func(x *core.TLS) { x.ClientCA = []string{h.file("crt"), h.file("text")} },
		"client CA " + h.file("none") + ": no such file":            func(x *core.TLS) { x.ClientCA = []string{h.file("none")} },
		"ticket key " + h.file("text") + ": it has 5 bytes":         func(x *core.TLS) { x.TicketKeys = []string{h.file("text")} },
	} {
		conf := h.tls
		set(&conf)
		if _, err := OpenCerts(&conf, CertOptions{Log: newJournal(t).log()}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("OpenCerts = %v, want an error containing %q", err, want)
		}
	}
}

// countingSigner is a key that counts concurrent signatures.
type countingSigner struct {
	crypto.Signer
	now, most *atomic.Int32
	enter     chan struct{} // signals the start of a signature
	leave     chan struct{} // lets a signature finish
}

func (c countingSigner) Sign(r io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	c.most.Store(max(c.most.Load(), c.now.Add(1)))
	defer c.now.Add(-1)
	c.enter <- struct{}{}
	<-c.leave
	return c.Signer.Sign(r, digest, opts)
}

// serveAll is like serve, but runs handshakes concurrently.
func serveAll(t *testing.T, config *tls.Config) (address string) {
	t.Helper()
	ln, err := Open("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer conn.Close()
				io.WriteString(tls.Server(conn, config), "ok")
			})
		}
	})
	t.Cleanup(func() {
		ln.Close()
		all.Wait()
	})
	return ln.Addr().String()
}

// dial opens a connection that stays idle until the test ends.
func dial(t *testing.T, address string) {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
}

func TestOnlySigningHoldsAPermit(t *testing.T) {
	h := newTLSFiles(t)
	permits := make(chan struct{}, 2)
	c, err := OpenCerts(&h.tls, CertOptions{Log: newJournal(t).log(), Permits: permits})
	if err != nil {
		t.Fatal(err)
	}
	p := c.pairs[0].cert.PrivateKey.(limitedSigner)
	slow := countingSigner{p.Signer, new(atomic.Int32), new(atomic.Int32), make(chan struct{}), make(chan struct{})}
	c.pairs[0].cert.PrivateKey = limitedSigner{slow, permits}
	address := serveAll(t, c.TLS(0, core.ClientAuthOff, nil))
	for range 5 { // idle clients
		dial(t, address)
	}
	const clients = 8
	done := make(chan error, clients)
	for range clients {
		go func() {
			_, err := handshake(address, &tls.Config{})
			done <- err
		}()
	}
	for range clients {
		<-slow.enter
		slow.leave <- struct{}{}
	}
	for range clients {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if most := slow.most.Load(); most > 2 || len(permits) != 0 {
		t.Errorf("%d concurrent signatures and %d permits still held, want at most 2 and 0", most, len(permits))
	}
}

func TestKeysOfEveryKindSignWithinPermits(t *testing.T) {
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	_, edKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for name, key := range map[string]crypto.Signer{"RSA": rsaKey, "Ed25519": edKey, "ECDSA": newKey(t)} {
		dir := t.TempDir()
		file := core.CertFile{Cert: filepath.Join(dir, "c"), Key: filepath.Join(dir, "k")}
		cert, keyPEM, _ := selfSigned(t, key, time.Now().Add(time.Hour), "a.example")
		write(t, file.Cert, cert)
		write(t, file.Key, keyPEM)
		c, err := OpenCerts(&core.TLS{Certificates: []core.CertFile{file}}, CertOptions{Log: newJournal(t).log(), Permits: make(chan struct{}, 1)})
		if err != nil {
			t.Fatal(err)
		}
		address := serve(t, c.TLS(0, core.ClientAuthOff, nil))
		for version, max := range versions() {
			if _, err := handshake(address, &tls.Config{MaxVersion: max}); err != nil {
				t.Errorf("handshake with an %s key and %s = %v, want nil", name, version, err)
			}
		}
	}
}

func TestWaitingForAPermitAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p := limitedSigner{nopSigner{}, make(chan struct{}, 1)}
	if n := testing.AllocsPerRun(100, func() { p.Sign(nil, nil, nil) }); n != 0 {
		t.Errorf("Sign made %v allocations, want 0", n)
	}
}

// nopSigner returns an empty signature.
type nopSigner struct{ crypto.Signer }

func (nopSigner) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) { return nil, nil }
