package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"roost/internal/core"
)

// NodeConfig returns the TLS configuration shared by all connections to a pool's nodes. [ForNode]
// derives the configuration for one node from it. An error identifies the unusable file.
func NodeConfig(t *core.NodeTLS) (*tls.Config, error) {
	conf := &tls.Config{ServerName: t.ServerName, MinVersion: t.MinVersion, InsecureSkipVerify: t.Insecure}
	// These are the default groups of Go 1.27. Without a list, Go sends a key share for P-384 instead of X25519, which
	// costs more CPU, and a round trip if the node lacks that curve.
	conf.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768, tls.SecP256r1MLKEM768, tls.SecP384r1MLKEM1024,
		tls.X25519, tls.CurveP256, tls.CurveP384, tls.CurveP521}
	if t.CA != nil {
		authorities, err := Certificates(t.CA)
		if err != nil {
			return nil, fmt.Errorf("read CA certificates for nodes: %w", err)
		}
		conf.RootCAs = x509.NewCertPool()
		for _, c := range authorities {
			conf.RootCAs.AddCert(c)
		}
	}
	if t.Cert != nil {
		own, err1, err2 := KeyPair(t.Cert, t.Key)
		if err := errors.Join(err1, err2); err != nil {
			return nil, fmt.Errorf("read client certificate for nodes: %w", err)
		}
		SetClientCertificate(conf, own)
	}
	return conf, nil
}

// SetClientCertificate makes a client send cert whenever a server requests one. With
// conf.Certificates, crypto/tls would withhold it from a server that names only the root authority,
// although that server accepts it.
func SetClientCertificate(conf *tls.Config, cert tls.Certificate) {
	conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &cert, nil }
}

// ForNode returns a copy of conf for the node at addr (host:port or unix:/path). It offers protocol
// via ALPN (RFC 7301), unless that is "". If the pool sets no server name, the certificate must
// match the host in addr, or localhost for a Unix socket. An IP address is verified but not sent as
// SNI (RFC 6066, 3).
func ForNode(conf *tls.Config, addr, protocol string) *tls.Config {
	conf = conf.Clone()
	if conf.ServerName == "" {
		conf.ServerName = hostOf(addr)
	}
	if protocol != "" {
		conf.NextProtos = []string{protocol}
	}
	return conf
}

func hostOf(addr string) string {
	if strings.HasPrefix(addr, "unix:") {
		return "localhost"
	}
	host := addr[:max(strings.LastIndexByte(addr, ':'), 0)]
	host, _, _ = strings.Cut(strings.Trim(host, "[]"), "%") // an IPv6 zone is meaningful only on this machine
	return host
}

// maxNames is the maximum number of certificate names listed in an error.
const maxNames = 3

// Explain rewrites the error from a failed handshake with a node into a message for operators.
func Explain(err error) error {
	var (
		name    x509.HostnameError
		invalid x509.CertificateInvalidError
		unknown x509.UnknownAuthorityError
		noTLS   tls.RecordHeaderError
	)
	const refused = "remote error: tls: "
	switch text := err.Error(); {
	case errors.As(err, &name):
		return fmt.Errorf("TLS handshake with the node failed: its certificate is for %s, not for %s", namesOf(name.Certificate), name.Host)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("TLS handshake with the node failed: the certificate of %s is valid only from %s to %s", namesOf(invalid.Cert),
			invalid.Cert.NotBefore.UTC().Format(time.DateTime), invalid.Cert.NotAfter.UTC().Format(time.DateTime))
	case errors.As(err, &unknown) && unknown.Cert != nil:
		return fmt.Errorf("TLS handshake with the node failed: its certificate is signed by an unknown authority, %q", unknown.Cert.Issuer.String())
	case errors.As(err, &noTLS):
		return errors.New("TLS handshake with the node failed: the response is not TLS")
	case strings.HasPrefix(text, refused):
		return fmt.Errorf("node rejected the TLS handshake: %s", text[len(refused):])
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return errors.New("node closed the connection during the TLS handshake")
	}
	return fmt.Errorf("TLS handshake with the node failed: %w", err)
}

// namesOf lists the names of a certificate.
func namesOf(c *x509.Certificate) string {
	names := append([]string{}, c.DNSNames...)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	switch {
	case len(names) == 0:
		return fmt.Sprintf("%q", c.Subject.CommonName)
	case len(names) > maxNames:
		names = append(names[:maxNames], "others")
	}
	return strings.Join(names, ", ")
}
