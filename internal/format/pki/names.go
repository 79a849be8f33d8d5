package pki

import (
	"crypto/x509"
	"strings"

	"roost/internal/core"
)

// Names returns the names in a client's certificate, given the chains that the handshake verified
// (tls.ConnectionState.VerifiedChains). It returns nil if there are none, so a certificate from an
// unknown CA yields no routing key.
func Names(verified [][]*x509.Certificate) *core.CertNames {
	if len(verified) == 0 || len(verified[0]) == 0 {
		return nil
	}
	c := verified[0][0]
	n := &core.CertNames{CommonName: c.Subject.CommonName, Orgs: c.Subject.Organization, OrgUnits: c.Subject.OrganizationalUnit,
		DNS: c.DNSNames, Emails: c.EmailAddresses}
	for _, u := range c.URIs {
		n.URIs = append(n.URIs, u.String())
	}
	if len(n.URIs) == 1 { // an SVID has exactly one URI (X509-SVID, 2)
		n.SPIFFE, _ = SPIFFE(n.URIs[0])
	}
	return n
}

const (
	maxSPIFFE = 2048 // maximum bytes in an ID (SPIFFE-ID, 2.3)
	maxDomain = 255  // maximum bytes in a trust domain (SPIFFE-ID, 2.1)
)

// SPIFFE returns the trust domain and path of a workload's SPIFFE ID, as in example.org/ns/a/sa/b.
// ok is false if uri is not strictly valid (SPIFFE-ID, 2), or is the ID of a trust domain itself,
// which no workload may have (X509-SVID, 2).
func SPIFFE(uri string) (id string, ok bool) {
	const scheme = "spiffe://"
	if len(uri) > maxSPIFFE || len(uri) < len(scheme) || !strings.EqualFold(uri[:len(scheme)], scheme) {
		return "", false
	}
	id = uri[len(scheme):]
	domain, path, _ := strings.Cut(id, "/")
	if domain == "" || len(domain) > maxDomain || strings.IndexFunc(domain, invalidRune(false)) >= 0 {
		return "", false
	}
	for part := range strings.SplitSeq(path, "/") {
		if part == "" || part == "." || part == ".." || strings.IndexFunc(part, invalidRune(true)) >= 0 {
			return "", false
		}
	}
	return id, true
}

// invalidRune returns a predicate for characters that are not allowed in a trust domain or, if
// upper is set, in a path segment.
func invalidRune(upper bool) func(rune) bool {
	return func(c rune) bool {
		plain := ('a' <= c && c <= 'z') || ('0' <= c && c <= '9') || c == '.' || c == '-' || c == '_'
		return !plain && (!upper || c < 'A' || c > 'Z')
	}
}

// Covers reports whether a name in a server certificate, which may be a wildcard, is valid for host.
func Covers(name, host string) bool {
	if parent, wildcard := strings.CutPrefix(name, "*."); wildcard {
		_, host, _ = strings.Cut(host, ".")
		name = parent
	}
	return strings.EqualFold(name, host)
}

// Issuer returns the organization and the common name of a certificate's issuer.
func Issuer(c *x509.Certificate) string {
	if len(c.Issuer.Organization) == 0 {
		return c.Issuer.CommonName
	}
	return strings.TrimSpace(c.Issuer.Organization[0] + " " + c.Issuer.CommonName)
}

// ACMEProtocol is the ALPN protocol of an authority that validates a name (RFC 8737).
const ACMEProtocol = "acme-tls/1"
