package config

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki"
)

// readTLS declares the TLS settings, which are the same at the top level and in a listener.
func (d *decoder) readTLS(v value, t *core.TLS) {
	var auth, ca, crl value
	var clients clientFiles
	d.section(v,
		setting{name: "certificates", kind: "list of certificates", nested: true, read: func(v value) {
			d.eachItem(v, maxList, func(v value) {
				v.kind = "a block of settings, as in { cert: FILE, key: FILE }"
				d.readCertificate(v, t)
			})
		}, doc: "The certificates to choose from. The client gets the one for the name that it asks for (SNI), or the first if none matches. Files are read again when they change."},
		setting{name: "acme", kind: "an e-mail address, true, or a block of settings", nested: true, read: func(v value) { t.ACME = d.readACME(v) },
			doc: "Obtain and renew certificates automatically, for the hosts of the listener's routes and for announced names. Names that a file in `certificates` covers are left out. By turning it on, you accept the authority's terms of service. See [TLS](../guide/tls.md)."},
		choice(d, "min_version", "1.2", []string{"1.2", "1.3"}, []uint16{tls.VersionTLS12, tls.VersionTLS13}, &t.MinVersion,
			"The oldest version of TLS that clients may use. 1.0 and 1.1 are broken (RFC 8996). `1.3` excludes clients from before 2018."),
		choice(d, "client_auth", "off", []string{"off", "optional", "required"}, []core.ClientAuth{core.ClientAuthOff, core.ClientAuthOptional, core.ClientAuthRequired}, &t.ClientAuth,
			"Whether clients need a certificate. `optional` asks for one, and refuses clients with an invalid one. `required` also refuses clients without one. Keys can then be made from the certificate (`cert:cn`). Off by default, because browsers without a certificate would ask their users for one.").storeIn(&auth),
		setting{name: "client_ca", kind: "files", read: func(v value) {
			ca = v
			d.oneOrMore(v, maxList, func(v value) { d.readAuthorities(v, t, &clients) })
		}, doc: "The CAs that sign client certificates, PEM or DER. Files are read again when they change. If you remove a CA, the clients that it signed are refused, even when they resume an earlier session."},
		setting{name: "client_crl", kind: "files", read: func(v value) {
			crl = v
			d.oneOrMore(v, maxList, func(v value) {
				if name := d.fileName(v); name != "" && !d.readRevocations(v, name, t, &clients) {
					d.fail(v, CodeFile, "put CA certificates in client_ca", "the file has no revocation list")
				}
			})
		}, doc: "Certificate revocation lists, PEM or DER, up to 4 MiB each. Lists in the files of `client_ca` count too. Each list must be signed by a CA in `client_ca`, or by an intermediate CA whose certificate is in the list's file. Files are read again when they change. A client is refused if its certificate or an intermediate is listed, even when it resumes a session. Its open connections are closed. An outdated list stays in use."},
		setting{name: "ciphers", kind: "cipher suites, default or legacy", read: func(v value) { d.readCiphers(v, t) },
			doc: "The cipher suites of TLS 1.2, by the names of OpenSSL or IANA; their order has no effect. `default` stands for the secure ones, which apply without this setting. `legacy` adds those that old devices need: RSA key exchange, which has no forward secrecy, and CBC with SHA-256. RSA key exchange needs a certificate with an RSA key. CBC with SHA-384, CCM, DHE and PSK are not available."},
		setting{name: "ticket_keys", kind: "files", read: func(v value) {
			d.oneOrMore(v, pki.MaxTicketKeys, func(v value) { d.readTicketKey(v, t) })
		}, doc: "Keys for session tickets, 48 or 80 random bytes each, as in nginx (`openssl rand -out ticket.key 80`). The first encrypts, all decrypt. Balancers with the same keys resume each other's sessions. To change keys, add the new one as the second on all balancers, then make it the first, and remove the old one a day later. Without this setting each listener makes its own keys, and changes them every day."},
	)
	switch {
	case d.collect != nil || d.hasErrorIn(auth) || d.hasErrorIn(ca):
	case t.ClientAuth != core.ClientAuthOff && len(t.ClientCA) == 0:
		d.fail(auth, CodeMissing, "write client_ca: FILE", "client_auth needs a CA to verify client certificates")
	case t.ClientAuth == core.ClientAuthOff && len(t.ClientCA) > 0:
		d.fail(ca, CodeConflict, "write client_auth: required, or optional", "this setting has no effect without client_auth")
	case t.ClientAuth == core.ClientAuthOff && len(t.ClientCRL) > 0:
		d.fail(crl, CodeConflict, "write client_auth: required, or optional", "this setting has no effect without client_auth")
	default:
		for _, f := range clients.lists {
			if err := new(pki.Revoked).Add(f.text, clients.cas); err != nil {
				d.fail(f.at, CodeCertificate, "", "the revocation list cannot be used: %v", err)
			}
		}
	}
}

// clientFiles holds the contents of client_ca and client_crl, to check that they belong together.
type clientFiles struct {
	cas   []*x509.Certificate
	lists []revocationFile
}

type revocationFile struct {
	at   value
	text []byte
}

// readAuthorities reads the name of a CA file and validates its contents.
func (d *decoder) readAuthorities(v value, t *core.TLS, clients *clientFiles) {
	name := d.fileName(v)
	if name == "" {
		return
	}
	text, err := d.read(name)
	if err == nil {
		var cas []*x509.Certificate
		cas, err = pki.ClientAuthorities(text)
		clients.cas = append(clients.cas, cas...)
	}
	if err != nil {
		d.fail(v, CodeFile, "", "the CA certificates cannot be used: %v", err)
	} else {
		d.readRevocations(v, name, t, clients)
	}
	t.ClientCA = append(t.ClientCA, name)
}

func (d *decoder) readTicketKey(v value, t *core.TLS) {
	name := d.fileName(v)
	if name == "" {
		return
	}
	text, err := d.read(name)
	if err == nil {
		_, err = pki.TicketKey(text)
	}
	if err != nil {
		d.fail(v, CodeFile, "", "the ticket key cannot be used: %v", err)
	} else {
		d.checkPrivate(v, name)
	}
	v.addComment("the key in the file is not shown")
	t.TicketKeys = append(t.TicketKeys, name)
}

func (d *decoder) readCertificate(v value, t *core.TLS) {
	var f core.CertFile
	var cert, key, ocsp value
	d.section(v,
		setting{name: "cert", kind: "file", required: true, read: func(v value) { cert = v; f.Cert = d.fileName(v) },
			doc: "The certificate and its chain, PEM or DER, in any order. The key may be in the same file."},
		setting{name: "key", kind: "file", required: true, read: func(v value) { key = v; f.Key = d.fileName(v) },
			doc: "The private key of the certificate, PEM or DER, not encrypted."},
		setting{name: "ocsp", kind: "file", read: func(v value) { ocsp = v; f.OCSP = d.fileName(v) },
			doc: "An OCSP response for the certificate, DER, which is sent to clients that ask for it (OCSP stapling). Roost does not fetch it: let a job do that, for example with `openssl ocsp -respout`. The file is read again when it changes. A response that is too old, or for another certificate, is left out with a warning."},
	)
	if f.Cert != "" && f.Key != "" {
		if !d.onlyForRenderedListeners(f) {
			d.checkCertificate(cert, key, ocsp, f)
		}
		t.Certificates = append(t.Certificates, f)
	}
}

// readRevocations adds the file to t.ClientCRL if it contains revocation lists. It returns false if
// the file is readable and valid but contains none.
func (d *decoder) readRevocations(v value, name string, t *core.TLS, clients *clientFiles) bool {
	text, err := d.read(name)
	lists, parseErr := pki.RevocationLists(text)
	if err = cmp.Or(err, parseErr); err != nil {
		d.fail(v, CodeFile, "", "the revocation list cannot be used: %v", err)
		return true
	}
	for _, list := range lists {
		if !list.NextUpdate.IsZero() && d.now().After(list.NextUpdate) {
			d.warn(v, CodeCertificate, "", "the revocation list was due for an update on %s; it stays in use", list.NextUpdate.Format(time.DateOnly))
			break
		}
	}
	if len(lists) > 0 && !slices.Contains(t.ClientCRL, name) {
		t.ClientCRL = append(t.ClientCRL, name)
		clients.lists = append(clients.lists, revocationFile{v, text})
	}
	return len(lists) > 0
}

// cipherSuites returns the configurable TLS 1.2 cipher suites. RC4 and 3DES are excluded because
// they are broken.
func cipherSuites() []*tls.CipherSuite {
	return slices.DeleteFunc(append(tls.CipherSuites(), tls.InsecureCipherSuites()...), func(s *tls.CipherSuite) bool {
		return !slices.Contains(s.SupportedVersions, tls.VersionTLS12) || strings.Contains(s.Name, "RC4") || strings.Contains(s.Name, "3DES")
	})
}

// opensslName turns TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA into ECDHE-RSA-AES128-SHA.
func opensslName(s *tls.CipherSuite) string {
	return strings.NewReplacer("TLS_RSA_WITH_", "", "TLS_", "", "WITH_", "", "AES_", "AES", "CBC_", "", "POLY1305_SHA256", "POLY1305", "_", "-").Replace(s.Name)
}

func (d *decoder) readCiphers(v value, t *core.TLS) {
	all := cipherSuites()
	add := func(s *tls.CipherSuite) {
		if !slices.Contains(t.Ciphers, s.ID) {
			t.Ciphers = append(t.Ciphers, s.ID)
		}
	}
	d.oneOrMore(d.splitList(v, maxList), maxList, func(v value) {
		text, ok := d.text(v)
		if !ok {
			return
		}
		for name := range strings.SplitSeq(strings.ToUpper(text), ":") { // colon-separated, as in nginx and HAProxy
			i := slices.IndexFunc(all, func(s *tls.CipherSuite) bool { return s.Name == name || opensslName(s) == name })
			switch {
			case i >= 0:
				add(all[i])
			case name == "DEFAULT", name == "LEGACY":
				for _, s := range all {
					if name == "LEGACY" || !s.Insecure {
						add(s)
					}
				}
			default:
				var names []string
				for _, s := range all {
					names = append(names, opensslName(s))
				}
				d.fail(v, CodeUnknown, "choose from default, legacy, "+strings.Join(names, ", "), "%s is not a supported TLS 1.2 cipher suite", quoted(name))
			}
		}
	})
}

// checkRSACiphers warns about listeners that allow RSA key exchange, but have no RSA key for it.
func (d *decoder) checkRSACiphers(f *configDraft) {
	exchangesRSA := func(id uint16) bool { return strings.HasPrefix(tls.CipherSuiteName(id), "TLS_RSA_") }
	mayBeRSA := func(c core.CertFile) bool {
		chain, _ := d.read(c.Cert) // checkCertificate reports the errors
		key, _ := d.read(c.Key)
		pair, _, _ := pki.KeyPair(chain, key)
		return pair.Leaf == nil || pair.Leaf.PublicKeyAlgorithm == x509.RSA
	}
	for _, l := range f.listeners {
		const message = "listener %s allows ciphers with RSA key exchange, but old clients cannot use them, because %s"
		switch t := l.conf.TLS; {
		case t == nil || !slices.ContainsFunc(t.Ciphers, exchangesRSA):
		case t.ACME != nil && t.ACME.KeyType != "rsa":
			d.warn(l.at, CodeCertificate, "write key_type: rsa in acme", message, l.conf.Name, "its automatic certificates have ECDSA keys")
		case t.ACME == nil && !slices.ContainsFunc(t.Certificates, mayBeRSA):
			d.warn(l.at, CodeCertificate, "add a certificate with an RSA key", message, l.conf.Name, "none of its certificates has an RSA key")
		}
	}
}

func hasCertificates(t *core.TLS) bool { return len(t.Certificates) > 0 || t.ACME != nil }
