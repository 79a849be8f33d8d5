package pki

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
)

// KeyPair combines the certificates in certFile with the private key in keyFile, which may be the
// same file. The chain starts with the key's certificate and continues with each one's issuer,
// regardless of their order in the file. The errors are separate so that the caller can name the
// faulty file.
func KeyPair(certFile, keyFile []byte) (pair tls.Certificate, certErr, keyErr error) {
	chain, certErr := readChain(certFile)
	blocks, keyErr := Blocks(keyFile)
	var keys []*Block
	var locked *Block
	for i := range blocks {
		switch blocks[i].kind() {
		case privateKey:
			keys = append(keys, &blocks[i])
		case encryptedKey:
			locked = &blocks[i]
		}
	}
	switch {
	case keyErr != nil || len(keys) > 0:
	case locked != nil:
		keyErr = locked.errorf("the private key is encrypted; decrypt it with openssl pkey -in FILE -out NEW")
	default:
		keyErr = errNone("private key", blocks)
	}
	if certErr != nil || keyErr != nil {
		return pair, certErr, keyErr
	}
	byKey, name := serverCerts(chain)
	for _, b := range keys {
		key, err := parsePrivateKey(b.DER)
		if err != nil {
			keyErr = errors.Join(keyErr, b.errorf("the private key cannot be read: %w", err))
			continue
		}
		public, err := x509.MarshalPKIXPublicKey(key.Public())
		if i, ok := byKey[string(public)]; err == nil && ok {
			return tls.Certificate{Certificate: orderChain(chain, i), PrivateKey: key, Leaf: chain[i].cert}, nil, nil
		}
	}
	if keyErr == nil {
		keyErr = fmt.Errorf("it is not the private key of the certificate, which is for %s", name)
	}
	return pair, nil, keyErr
}

// serverCerts indexes the possible leaf certificates by public key, and returns the name of one for
// error messages. If several have the same key, the first wins. A certificate that signed another
// in the file is treated as a CA, whose key does not belong here, unless it is the first in the
// file.
func serverCerts(chain []chainCert) (byKey map[string]int, name string) {
	signers := map[string]bool{}
	for _, l := range chain {
		if c := l.cert; c != nil && !bytes.Equal(c.RawIssuer, c.RawSubject) {
			signers[string(c.RawIssuer)] = true
		}
	}
	byKey = map[string]int{}
	for i, l := range chain {
		if l.cert == nil {
			continue
		}
		if signs := signers[string(l.cert.RawSubject)]; signs && i > 0 {
			continue
		} else if !signs && name == "" {
			name = namesOf(l.cert)
		}
		public, err := x509.MarshalPKIXPublicKey(l.cert.PublicKey)
		if _, taken := byKey[string(public)]; err == nil && !taken {
			byKey[string(public)] = i
		}
	}
	return byKey, cmp.Or(name, namesOf(firstParsed(chain)))
}

// chainCert is a certificate of a chain.
type chainCert struct {
	raw []byte
	// cert is nil if crypto/x509 cannot parse the certificate. Clients may still support it, so it
	// is kept, but it cannot be the leaf.
	cert *x509.Certificate

	settings []byte // OpenSSL's trust settings
}

// LeafNames returns the DNS names of the server's certificate in a file that KeyPair accepts: the
// first one that has not issued another. It returns nil if the file cannot be read.
func LeafNames(certFile []byte) []string {
	chain, _ := readChain(certFile)
	for _, c := range chain {
		issued := func(o chainCert) bool {
			return o.cert != nil && !o.cert.Equal(c.cert) && bytes.Equal(o.cert.RawIssuer, c.cert.RawSubject)
		}
		if c.cert != nil && !slices.ContainsFunc(chain, issued) {
			return c.cert.DNSNames
		}
	}
	return nil
}

// readChain parses the certificates in a file that may also contain keys, as HAProxy's files do.
func readChain(file []byte) ([]chainCert, error) {
	blocks, err := Blocks(file)
	if err != nil {
		return nil, err
	}
	var chain []chainCert
	var unused error
	for i := range blocks {
		b := &blocks[i]
		switch k := b.kind(); k {
		case certificate:
			c, settings, err := b.certificate()
			switch {
			case err == nil:
				chain = append(chain, chainCert{c.Raw, c, settings})
			case looksLikeCertificate(b.DER):
				chain = append(chain, chainCert{raw: b.DER})
				unused = errors.Join(unused, err)
			default:
				return nil, err
			}
		case pkcs7, pkcs12:
			return nil, b.errorf("this is %s", k)
		}
	}
	switch {
	case len(chain) == 0:
		return nil, errNone("certificate", blocks)
	case firstParsed(chain) == nil:
		return nil, unused
	}
	return chain, nil
}

func firstParsed(chain []chainCert) *x509.Certificate {
	for _, l := range chain {
		if l.cert != nil {
			return l.cert
		}
	}
	return nil
}

// looksLikeCertificate reports whether der has the outer structure of a complete certificate (RFC
// 5280, 4.1).
func looksLikeCertificate(der []byte) bool {
	var c struct {
		Certificate, Algorithm asn1.RawValue
		Signature              asn1.BitString
	}
	rest, err := asn1.Unmarshal(der, &c)
	return err == nil && len(rest) == 0
}

// orderChain returns chain[first], followed by its issuer and so on, and then the remaining
// certificates in file order. Duplicates are removed.
func orderChain(chain []chainCert, first int) [][]byte {
	name := func(subject, key []byte) string { return string(subject) + "\x00" + string(key) }
	signers := map[string]int{}
	for i := len(chain) - 1; i >= 0; i-- {
		if c := chain[i].cert; c != nil {
			signers[name(c.RawSubject, nil)] = i
			signers[name(c.RawSubject, c.SubjectKeyId)] = i
		}
	}
	var all [][]byte
	sent := map[string]bool{}
	send := func(raw []byte) (fresh bool) {
		if fresh = !sent[string(raw)]; fresh {
			sent[string(raw)] = true
			all = append(all, raw)
		}
		return fresh
	}
	for at, ok := first, true; ok && send(chain[at].raw); {
		c := chain[at].cert
		if at, ok = signers[name(c.RawIssuer, c.AuthorityKeyId)]; !ok {
			at, ok = signers[name(c.RawIssuer, nil)]
		}
	}
	for _, l := range chain {
		send(l.raw)
	}
	return all
}

// parsePrivateKey parses a PKCS #1, SEC 1 or PKCS #8 key, regardless of its PEM label.
func parsePrivateKey(der []byte) (crypto.Signer, error) {
	if key, err := x509.ParsePKCS1PrivateKey(der); err == nil {
		return key, nil
	}
	if key, err := x509.ParseECPrivateKey(der); err == nil {
		return key, nil
	}
	key, _ := x509.ParsePKCS8PrivateKey(der)
	if signer, ok := key.(crypto.Signer); ok {
		return signer, nil
	}
	return nil, errors.New("it is damaged, too short, or of a type that TLS does not support")
}

// parsePublicKey parses a PKCS #1 key or a SubjectPublicKeyInfo (RFC 5280, 4.1.2.7).
func parsePublicKey(der []byte) (any, error) {
	if key, err := x509.ParsePKCS1PublicKey(der); err == nil {
		return key, nil
	}
	return x509.ParsePKIXPublicKey(der)
}
