package config

import (
	"crypto/x509"
	"time"

	"roost/internal/core"
	"roost/internal/format/jwt"
	"roost/internal/format/pki"
)

// checkCertificate reports problems with the certificate files that would affect a TLS handshake.
func (d *decoder) checkCertificate(cert, key, ocsp value, f core.CertFile) {
	certFile, err := d.read(f.Cert)
	if err != nil {
		d.fail(cert, CodeFile, "", "the certificate cannot be read: %v", err)
	}
	keyFile, keyErr := d.read(f.Key)
	if keyErr != nil {
		d.fail(key, CodeFile, "", "the key cannot be read: %v", keyErr)
	}
	if err != nil || keyErr != nil {
		return
	}
	d.checkPrivate(key, f.Key)
	leaf := d.keyPair(cert, key, certFile, keyFile)
	if leaf == nil || f.OCSP == "" {
		return
	}
	response, err := d.read(f.OCSP)
	if err != nil {
		d.fail(ocsp, CodeFile, "", "the OCSP response cannot be read: %v", err)
		return
	}
	staple, err := pki.ParseStaple(response, leaf)
	if err == nil {
		err = staple.Stale(d.now())
	}
	// Only warn: a new response may be on its way, and handshakes work without one.
	if err != nil {
		d.warn(ocsp, CodeCertificate, "", "the OCSP response is not stapled: %v", err)
	}
}

// keyPair checks that the certificate and key match. It returns the leaf certificate, or nil if
// they do not.
func (d *decoder) keyPair(cert, key value, certFile, keyFile []byte) *x509.Certificate {
	pair, certErr, keyErr := pki.KeyPair(certFile, keyFile)
	if certErr != nil {
		d.fail(cert, CodeFile, "", "the certificate cannot be used: %v", certErr)
	}
	if keyErr != nil {
		d.fail(key, CodeFile, "", "the key cannot be used: %v", keyErr)
	}
	if pair.Leaf != nil {
		d.checkDates(cert, pair.Leaf)
	}
	return pair.Leaf
}

// checkDates warns if the certificate has expired or is not yet valid.
func (d *decoder) checkDates(v value, leaf *x509.Certificate) {
	switch now := d.now(); {
	case now.After(leaf.NotAfter):
		d.warn(v, CodeCertificate, "", "the certificate expired on %s", leaf.NotAfter.Format(time.DateOnly))
	case now.Before(leaf.NotBefore):
		d.warn(v, CodeCertificate, "", "the certificate is not valid before %s", leaf.NotBefore.Format(time.DateTime))
	}
}

// secret reads an HMAC secret.
func (d *decoder) secret(v value) []jwt.VerifyKey {
	file, ok := d.readSecretFile(v, "the secret")
	if !ok {
		return nil
	}
	v.addComment("the secret in the file is not shown")
	forms, err := pki.HMACSecret(file)
	if err != nil {
		fix := ""
		if public, _, _ := pki.VerifyKeys(file); len(public) > 0 {
			fix = "write verify: FILE for public keys"
		}
		d.fail(v, CodeFile, fix, "%v", err)
		return nil
	}
	return []jwt.VerifyKey{{Material: forms}}
}

// publicKeys reads the keys of a PEM or JWKS file.
func (d *decoder) publicKeys(v value) (keys []jwt.VerifyKey) {
	file, ok := d.readWatchedFile(v, "the key")
	if !ok {
		return nil
	}
	found, passed, err := pki.VerifyKeys(file)
	if err != nil {
		d.fail(v, CodeFile, "", "the keys cannot be used: %v", err)
	}
	for _, why := range passed {
		d.warn(v, CodeFile, "", "tokens signed with this key are rejected: %s", why)
	}
	for i, k := range found {
		key := jwt.VerifyKey{ID: k.ID, Alg: k.Alg, Material: k.Key}
		_, err := jwt.NewKeys([]jwt.VerifyKey{key})
		// Skip an unusable key, unless no other key would remain. In that case the route reports
		// the error.
		if last := i == len(found)-1; err != nil && k.Alg != "" && (len(keys) > 0 || !last) {
			d.warn(v, CodeFile, "", "tokens signed with this key are rejected: key %s: %v", quoted(k.ID), err)
			continue
		}
		keys = append(keys, key)
	}
	return keys
}
