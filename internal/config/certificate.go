package config

import (
	"crypto/x509"
	"time"

	"roost"
	"roost/internal/format/pki"
	"roost/internal/traffic/route"
)

// checkCertificate reports what a handshake would stumble over.
func (d *decoder) checkCertificate(cert, key, ocsp value, f roost.CertFile) {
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
	leaf := d.keyPair(cert, key, certFile, keyFile)
	if leaf == nil || f.OCSP == "" {
		return
	}
	response, err := d.read(f.OCSP)
	if err != nil {
		d.fail(ocsp, CodeFile, "", "the response to staple cannot be read: %v", err)
		return
	}
	staple, err := pki.ParseStaple(response, leaf)
	if err == nil {
		err = staple.Stale(d.now())
	}
	if err != nil { // it may be on its way; handshakes do without
		d.warn(ocsp, CodeCertificate, "", "the response to staple is left out: %v", err)
	}
}

// keyPair checks that two files belong together, and gives the certificate; nil: they don't.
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

// checkDates warns of a certificate that is of no use now.
func (d *decoder) checkDates(v value, leaf *x509.Certificate) {
	switch now := d.now(); {
	case now.After(leaf.NotAfter):
		d.warn(v, CodeCertificate, "", "the certificate expired on %s", leaf.NotAfter.Format(time.DateOnly))
	case now.Before(leaf.NotBefore):
		d.warn(v, CodeCertificate, "", "the certificate is not valid before %s", leaf.NotBefore.Format(time.DateTime))
	}
}

// secret reads an HMAC secret.
func (d *decoder) secret(v value) []route.VerifyKey {
	file, ok := d.watched(v, "the secret")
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
	return []route.VerifyKey{{Material: forms}}
}

// publicKeys reads the keys of a PEM or JWKS file.
func (d *decoder) publicKeys(v value) (keys []route.VerifyKey) {
	file, ok := d.watched(v, "the key")
	if !ok {
		return nil
	}
	found, passed, err := pki.VerifyKeys(file)
	if err != nil {
		d.fail(v, CodeFile, "", "the keys cannot be used: %v", err)
	}
	for _, why := range passed {
		d.warn(v, CodeFile, "", "tokens of this key are not taken: %s", why)
	}
	for i, k := range found {
		key := route.VerifyKey{ID: k.ID, Alg: k.Alg, Material: k.Key}
		_, err := route.NewKeys([]route.VerifyKey{key})
		if last := i == len(found)-1; err != nil && k.Alg != "" && (len(keys) > 0 || !last) { // of the only one the route says why it is refused
			d.warn(v, CodeFile, "", "tokens of this key are not taken: key %s: %v", quoted(k.ID), err)
			continue
		}
		keys = append(keys, key)
	}
	return keys
}
