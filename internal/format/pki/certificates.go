package pki

import (
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"slices"
	"strings"
)

// Certificates parses a file of CA certificates. Any other content is an error rather than skipped,
// because a private key in a CA file is a mistake that should be noticed.
func Certificates(file []byte) ([]*x509.Certificate, error) {
	blocks, err := Blocks(file)
	if err != nil {
		return nil, err
	}
	return certificatesIn(blocks)
}

// ClientAuthorities is like Certificates, but skips revocation lists, which [RevocationLists]
// reads.
func ClientAuthorities(file []byte) ([]*x509.Certificate, error) {
	blocks, err := Blocks(file)
	if err != nil {
		return nil, err
	}
	return certificatesIn(slices.DeleteFunc(blocks, func(b Block) bool { return b.kind() == revocations }))
}

func certificatesIn(blocks []Block) ([]*x509.Certificate, error) {
	var all []*x509.Certificate
	for i := range blocks {
		b := &blocks[i]
		if k := b.kind(); k != certificate {
			return nil, b.errorf("this is not a certificate, but %s", k)
		}
		c, settings, err := b.certificate()
		if err != nil {
			return nil, err
		}
		if !trustedForTLS(settings) {
			return nil, b.errorf("the OpenSSL trust settings in this %s exclude TLS", b.Label)
		}
		all = append(all, c)
	}
	return all, nil
}

// CertPool parses a file of CA certificates. Unlike Certificates, it skips keys and unsupported
// certificates.
func CertPool(file []byte) (*x509.CertPool, error) {
	chain, err := readChain(file)
	if err != nil {
		return nil, err
	}
	pool := x509.NewCertPool()
	for _, l := range chain {
		if l.cert != nil && trustedForTLS(l.settings) {
			pool.AddCert(l.cert)
		}
	}
	return pool, nil
}

// PEM encodes certificates as standard PEM.
func PEM(certs []*x509.Certificate) []byte {
	var file []byte
	for _, c := range certs {
		file = append(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw})...)
	}
	return file
}

// certificate parses the block's certificate. settings holds the trust settings that OpenSSL
// appends to a TRUSTED CERTIFICATE.
func (b *Block) certificate() (c *x509.Certificate, settings []byte, err error) {
	var whole asn1.RawValue
	if settings, err = asn1.Unmarshal(b.DER, &whole); err != nil || (len(settings) > 0 && !strings.Contains(b.Label, "TRUSTED")) {
		return nil, nil, b.errorf("the certificate is damaged")
	}
	if c, err = x509.ParseCertificate(whole.FullBytes); err != nil {
		return nil, nil, b.errorf("the certificate cannot be used: %w", err)
	}
	return c, settings, nil
}

// trustedForTLS reports whether OpenSSL's X509_CERT_AUX settings allow TLS. They list a
// certificate's trusted uses, if restricted, and its rejected uses. Distributions use them to ship
// CAs that are no longer trusted.
func trustedForTLS(settings []byte) bool {
	var uses struct {
		Trusted  []asn1.ObjectIdentifier `asn1:"optional"`
		Rejected []asn1.ObjectIdentifier `asn1:"optional,tag:0"`
	}
	if len(settings) == 0 {
		return true
	}
	if _, err := asn1.Unmarshal(settings, &uses); err != nil {
		return false
	}
	forTLS := func(use asn1.ObjectIdentifier) bool {
		return use.Equal(asn1.ObjectIdentifier{2, 5, 29, 37, 0}) || // anyExtendedKeyUsage
			use.Equal(asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 1}) || use.Equal(asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 3, 2})
	}
	return !slices.ContainsFunc(uses.Rejected, forTLS) && (len(uses.Trusted) == 0 || slices.ContainsFunc(uses.Trusted, forTLS))
}
