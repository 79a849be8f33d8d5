package pki_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"net"
	"net/url"
	"reflect"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki"
	"roost/internal/format/pki/pkitest"
)

func TestStapleMustMatchCertificateAndBeCurrent(t *testing.T) {
	ca := pkitest.New(t, "ca")
	leaf := ca.Issue(t, nil, "a.example")
	other := ca.Issue(t, nil, "b.example")
	from := time.Date(2026, 11, 1, 0, 0, 0, 0, time.UTC)
	until := from.AddDate(0, 0, 7)
	good := leaf.Staple(t, pkitest.Good, from, until)
	s, err := pki.ParseStaple(good, leaf.Cert)
	if err != nil || !s.From.Equal(from) || !s.Until.Equal(until) {
		t.Fatalf("ParseStaple = %+v, %v; want a staple valid from %v until %v", s, err, from, until)
	}
	if s, err := pki.ParseStaple(pem.EncodeToMemory(&pem.Block{Type: "OCSP RESPONSE", Bytes: good}), leaf.Cert); err != nil || !bytes.Equal(s.DER, good) {
		t.Errorf("ParseStaple of PEM did not return the original DER; error: %v", err)
	}
	if _, err := pki.ParseStaple([]byte(base64.StdEncoding.EncodeToString(good)), leaf.Cert); err == nil || !strings.Contains(err.Error(), "base64 -d") {
		t.Errorf("ParseStaple of base64 = %v, want an error that suggests base64 -d", err)
	}
	for at, want := range map[time.Time]string{from.Add(-time.Second): "not valid before 2026-11-01", from: "", until: "", until.Add(time.Second): "expired on 2026-11-08"} {
		if err := s.Stale(at); (err == nil && want != "") || (err != nil && (want == "" || !strings.Contains(err.Error(), want))) {
			t.Errorf("Stale(%v) = %v, want error text %q", at, err, want)
		}
	}
	for want, of := range map[string]struct {
		der  []byte
		leaf *x509.Certificate
	}{
		"for another certificate":    {good, other.Cert},
		"revoked the certificate on": {leaf.Staple(t, pkitest.Revoked, from, until), leaf.Cert},
		"OCSP status is unknown":     {leaf.Staple(t, pkitest.Unknown, from, until), leaf.Cert},
		"but a certificate":          {leaf.PEM, leaf.Cert},
		"not an OCSP response":       {append(good[:len(good):len(good)], 0), leaf.Cert},
		"has 16385 bytes":            {make([]byte, pki.MaxStaple+1), leaf.Cert},
		"OCSP status 3":              {[]byte{0x30, 3, 0x0a, 1, 3}, leaf.Cert}, // try later
		"not a basic OCSP":           {[]byte{0x30, 3, 0x0a, 1, 0}, leaf.Cert},
	} {
		if _, err := pki.ParseStaple(of.der, of.leaf); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseStaple = %v, want an error with %q", err, want)
		}
	}
}

func TestTicketKeysUseNginxFormat(t *testing.T) {
	seen := map[[32]byte]bool{}
	for _, n := range []int{48, 80} {
		file := []byte(strings.Repeat("0123456789abcdef", 5)[:n])
		key, err := pki.TicketKey(file)
		if err != nil || seen[key] {
			t.Errorf("TicketKey of %d bytes = %x, %v; want a distinct key", n, key, err)
		}
		seen[key] = true
	}
	random := []byte(strings.Repeat("\xf0\x01\x9e", 80/3) + "ab")
	for want, file := range map[string]string{"it has 0 bytes": "", "it has 79 bytes": strings.Repeat("?", 78) + "y", "not random": strings.Repeat("\x00", 80),
		"not in base64": base64.StdEncoding.EncodeToString(random) + "\n", "not in hex": hex.EncodeToString(random) + "\r\n", "saved as text": "\xff\xfe" + string(random)} {
		if _, err := pki.TicketKey([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("TicketKey = %v, want an error with %q", err, want)
		}
	}
}

func TestSPIFFEIDsAreParsedStrictly(t *testing.T) {
	for uri, want := range map[string]string{
		"spiffe://example.org/ns/prod/sa/Web_1.a-b":   "example.org/ns/prod/sa/Web_1.a-b",
		"SPIFFE://a_b-1.c/x":                          "a_b-1.c/x",
		"spiffe://example.org":                        "",
		"spiffe://example.org/":                       "",
		"spiffe:///x":                                 "",
		"spiffe://Example.org/x":                      "",
		"spiffe://example.org:1/x":                    "",
		"spiffe://u@example.org/x":                    "",
		"spiffe://example.org/x/":                     "",
		"spiffe://example.org//x":                     "",
		"spiffe://example.org/./x":                    "",
		"spiffe://example.org/../x":                   "",
		"spiffe://example.org/.../x":                  "example.org/.../x",
		"spiffe://example.org/%61":                    "",
		"spiffe://example.org/x?y":                    "",
		"spiffe://example.org/x#y":                    "",
		"spiffe://exämple.org/x":                      "",
		"https://example.org/x":                       "",
		"spiffe:/":                                    "",
		"":                                            "",
		"spiffe://" + strings.Repeat("a", 255) + "/x": strings.Repeat("a", 255) + "/x",
		"spiffe://" + strings.Repeat("a", 256) + "/x": "",
		"spiffe://a/" + strings.Repeat("b", 2048-len("spiffe://a/")): "a/" + strings.Repeat("b", 2048-len("spiffe://a/")),
		"spiffe://a/" + strings.Repeat("b", 2049-len("spiffe://a/")): "",
	} {
		if id, ok := pki.SPIFFE(uri); (id != want && (ok || want != "")) || ok != (want != "") {
			t.Errorf("SPIFFE(%.80q) = %.80q, %t; want %.80q, %t", uri, id, ok, want, want != "")
		}
	}
}

func TestNamesComeOnlyFromVerifiedCertificates(t *testing.T) {
	leaf := pkitest.New(t, "ca").Issue(t, func(c *x509.Certificate) {
		c.Subject = pkix.Name{CommonName: "device-7", Organization: []string{"acme", "more"}, OrganizationalUnit: []string{"west"}}
		c.URIs = []*url.URL{{Scheme: "spiffe", Host: "example.org", Path: "/device/7"}}
		c.EmailAddresses = []string{"seven@example.org"}
	}, "seven.example.org", "10.0.0.7")
	want := &core.CertNames{CommonName: "device-7", Orgs: []string{"acme", "more"}, OrgUnits: []string{"west"}, DNS: []string{"seven.example.org"},
		URIs: []string{"spiffe://example.org/device/7"}, Emails: []string{"seven@example.org"}, SPIFFE: "example.org/device/7"}
	if got := pki.Names([][]*x509.Certificate{{leaf.Cert}}); !reflect.DeepEqual(got, want) {
		t.Errorf("Names = %+v, want %+v", got, want)
	}
	if got := pki.Names(nil); got != nil {
		t.Errorf("Names without a verified chain = %+v, want nil", got)
	}
	leaf.Cert.URIs = append(leaf.Cert.URIs, leaf.Cert.URIs[0])
	if got := pki.Names([][]*x509.Certificate{{leaf.Cert}}); got.SPIFFE != "" || len(got.URIs) != 2 {
		t.Errorf("Names of a certificate with two URIs = %+v, want both URIs and no SPIFFE ID", got)
	}
}

func TestCAFileMayContainOnlyCertificates(t *testing.T) {
	ca := pkitest.New(t, "ca")
	leaf := ca.Issue(t, nil, "a.example")
	if all, err := pki.Certificates(append(append([]byte("a comment\n"), ca.PEM...), leaf.PEM...)); err != nil || len(all) != 2 {
		t.Errorf("Certificates returned %d certificates, error %v; want 2", len(all), err)
	}
	for want, text := range map[string][]byte{
		"contains neither PEM":    []byte("hello"),
		"but a private key":       append(append([]byte{}, ca.PEM...), leaf.KeyPEM...),
		"line 1 of the file: the": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: []byte("x")}),
	} {
		if _, err := pki.Certificates(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Certificates = %v, want an error with %q", err, want)
		}
	}
}

// handshake performs a TLS handshake with a node on loopback. If node is nil, the node responds in clear text.
func handshake(t *testing.T, node *tls.Config, ours *core.NodeTLS, addr string) (tls.ConnectionState, error) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	done := make(chan struct{})
	go func() {
		defer close(done)
		far, err := ln.Accept()
		if err != nil {
			return
		}
		defer far.Close()
		if node == nil {
			far.Read(make([]byte, 10_000))
			far.Write([]byte("HTTP/1.1 400 Bad Request\r\n\r\n"))
			return
		}
		tls.Server(far, node).Handshake()
	}()
	near, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { <-done }()
	defer near.Close()
	near.SetDeadline(time.Now().Add(20 * time.Second))
	conf, err := pki.NodeConfig(ours)
	if err != nil {
		t.Fatal(err)
	}
	c := tls.Client(near, pki.ForNode(conf, addr, "http/1.1"))
	err = c.Handshake()
	return c.ConnectionState(), err
}

func TestNodeCertificateIsVerifiedAgainstServerNameOrHost(t *testing.T) {
	ca := pkitest.New(t, "the authority")
	old := func(c *x509.Certificate) {
		c.NotBefore, c.NotAfter = time.Now().AddDate(0, -2, 0), time.Now().AddDate(0, -1, 0)
	}
	named := ca.Issue(t, nil, "app.internal")
	byIP := ca.Issue(t, nil, "10.0.0.1", "2001:db8::1", "localhost")
	trusts := core.NodeTLS{CA: ca.PEM, MinVersion: tls.VersionTLS12}
	with := func(change func(*core.NodeTLS)) core.NodeTLS {
		n := trusts
		change(&n)
		return n
	}
	for _, c := range []struct {
		name string
		node *tls.Config
		ours core.NodeTLS
		addr string
		want string // part of the error; "" for none
		sni  string
	}{
		{"by its host", config(named), trusts, "app.internal:443", "", "app.internal"},
		{"by the pool's name", config(named), with(func(n *core.NodeTLS) { n.ServerName = "app.internal" }), "10.9.9.9:443", "", "app.internal"},
		{"by IPv4", config(byIP), trusts, "10.0.0.1:443", "", ""},
		{"by IPv6", config(byIP), trusts, "[2001:db8::1]:443", "", ""},
		{"by IPv6 with a zone", config(byIP), trusts, "[2001:db8::1%eth0]:443", "", ""},
		{"unix socket", config(byIP), trusts, "unix:/run/app.sock", "", "localhost"},
		{"wrong name", config(named), trusts, "db.internal:443", "its certificate is for app.internal, not for db.internal", "db.internal"},
		{"wrong address", config(byIP), trusts, "10.0.0.2:443", "its certificate is for localhost, 10.0.0.1, 2001:db8::1, not for 10.0.0.2", ""},
		{"many names", config(ca.Issue(t, nil, "a", "b", "c", "d")), trusts, "x:443", "is for a, b, c, others, not for x", "x"},
		{"no name", config(ca.Issue(t, nil)), trusts, "x:443", `is for "", not for x`, "x"},
		{"expired", config(ca.Issue(t, old, "app.internal")), trusts, "app.internal:443", "the certificate of app.internal is valid only from ", "app.internal"},
		{"unknown CA", config(pkitest.New(t, "another").Issue(t, nil, "app.internal")), trusts, "app.internal:443", `signed by an unknown authority, "CN=another"`, "app.internal"},
		{"unknown CA without verification", config(pkitest.New(t, "another").Issue(t, nil, "x")), core.NodeTLS{Insecure: true}, "app.internal:443", "", "app.internal"},
		{"clear text", nil, trusts, "app.internal:443", "the response is not TLS", ""},
		{"TLS version too old", &tls.Config{Certificates: []tls.Certificate{named.Pair}, MaxVersion: tls.VersionTLS12}, with(func(n *core.NodeTLS) { n.MinVersion = tls.VersionTLS13 }), "app.internal:443",
			"node rejected the TLS handshake: protocol version not supported", "app.internal"},
		{"ALPN mismatch", &tls.Config{Certificates: []tls.Certificate{named.Pair}, NextProtos: []string{"mqtt"}}, trusts, "app.internal:443", "node rejected the TLS handshake: no application protocol", "app.internal"},
		{"node closes the connection", &tls.Config{GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) { h.Conn.Close(); return nil, nil }}, trusts, "app.internal:443",
			"node closed the connection during the TLS handshake", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			var sni string
			if c.node != nil && c.node.GetConfigForClient == nil {
				c.node.GetConfigForClient = func(h *tls.ClientHelloInfo) (*tls.Config, error) { sni = h.ServerName; return nil, nil }
			}
			_, err := handshake(t, c.node, &c.ours, c.addr)
			if err != nil {
				err = pki.Explain(err)
			}
			if (err == nil && c.want != "") || (err != nil && (c.want == "" || !strings.Contains(err.Error(), c.want))) {
				t.Errorf("handshake error = %v, want error text %q", err, c.want)
			}
			if sni != c.sni {
				t.Errorf("the node received SNI %q, want %q", sni, c.sni)
			}
		})
	}
}

func config(l pkitest.Leaf) *tls.Config { return &tls.Config{Certificates: []tls.Certificate{l.Pair}} }

func TestInvalidNodeTLSFilesAreReported(t *testing.T) {
	leaf := pkitest.New(t, "ca").Issue(t, nil, "a")
	for want, n := range map[string]core.NodeTLS{
		"read CA certificates for nodes": {CA: []byte("x")}, "read client certificate for nodes": {Cert: leaf.PEM, Key: core.Secret(leaf.PEM)},
	} {
		if _, err := pki.NodeConfig(&n); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("NodeConfig = %v, want an error with %q", err, want)
		}
	}
}

// FuzzStaple checks that an accepted response has a start time and contains the certificate's serial number.
func FuzzStaple(f *testing.F) {
	leaf := pkitest.New(f, "ca").Issue(f, nil, "a.example")
	for status := range 3 {
		f.Add(leaf.Staple(f, status, time.Unix(1e9, 0), time.Unix(2e9, 0)))
	}
	f.Fuzz(func(t *testing.T, der []byte) {
		s, err := pki.ParseStaple(der, leaf.Cert)
		if err == nil && (s.From.IsZero() || !strings.Contains(string(der), string(leaf.Cert.SerialNumber.Bytes()))) {
			t.Errorf("ParseStaple(%x) = %+v, want an error for a response without a start time or the serial number", der, s)
		}
	})
}

func FuzzTicketKey(f *testing.F) {
	f.Add([]byte(strings.Repeat("0123456789abcdef", 3)))
	f.Add([]byte(strings.Repeat("0123456789abcdef", 5)))
	f.Add(make([]byte, 48))
	f.Fuzz(func(t *testing.T, file []byte) {
		key, err := pki.TicketKey(file)
		if err == nil && ((len(file) != 48 && len(file) != 80) || key == [32]byte{}) {
			t.Errorf("TicketKey of %d bytes = %x, want a nonzero key, and only from 48 or 80 bytes", len(file), key)
		}
	})
}

// FuzzSPIFFE checks that an accepted ID equals the host and path that net/url parses, and that the URI has no other parts.
func FuzzSPIFFE(f *testing.F) {
	f.Add("spiffe://example.org/ns/a")
	f.Add("SPIFFE://a/../b?c#d")
	f.Fuzz(func(t *testing.T, uri string) {
		id, ok := pki.SPIFFE(uri)
		if !ok {
			return
		}
		u, err := url.Parse(uri)
		if err != nil || u.Scheme != "spiffe" || u.Host+u.Path != id || u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.Port() != "" {
			t.Errorf("SPIFFE(%q) = %q, but url.Parse = %#v, %v; want the same host and path, and no other parts", uri, id, u, err)
		}
	})
}

// A node may list only its root CA in the handshake, and still trust the intermediate CA that signed our certificate.
func TestClientCertificateIsSentWhicheverAuthoritiesTheNodeNames(t *testing.T) {
	root := pkitest.New(t, "root")
	intermediate := pkitest.New(t, "intermediate")
	ours := intermediate.Issue(t, nil, "proxy")
	node := config(root.Issue(t, nil, "node"))
	var received []*x509.Certificate
	node.ClientAuth, node.ClientCAs = tls.RequestClientCert, root.Pool()
	node.VerifyConnection = func(s tls.ConnectionState) error {
		received = s.PeerCertificates
		return nil
	}
	if _, err := handshake(t, node, &core.NodeTLS{CA: root.PEM, Cert: ours.PEM, Key: ours.KeyPEM}, "node:443"); err != nil {
		t.Fatal(err)
	}
	if len(received) != 1 || !received[0].Equal(ours.Cert) {
		t.Errorf("the node received %d client certificates, want exactly ours", len(received))
	}
}

func TestNodesMayRequireAnyGroupAndX25519NeedsOneHello(t *testing.T) {
	leaf := pkitest.New(t, "ca").Issue(t, nil, "app")
	for _, group := range []tls.CurveID{tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024,
		tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521} {
		node := config(leaf)
		node.CurvePreferences = []tls.CurveID{group}
		state, err := handshake(t, node, &core.NodeTLS{Insecure: true}, "app:443")
		if err != nil || state.CurveID != group {
			t.Errorf("handshake with a node that requires %v: group %v, error %v", group, state.CurveID, err)
		}
		if state.HelloRetryRequest && (group == tls.X25519 || group == tls.X25519MLKEM768) {
			t.Errorf("a node that requires %v needed a second ClientHello, want a key share for it in the first", group)
		}
	}
}
