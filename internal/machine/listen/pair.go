package listen

import (
	"bytes"
	"crypto"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"time"

	"roost"
	"roost/internal/format/pki"
)

// pair is a certificate and its key, as last read.
type pair struct {
	file   roost.CertFile
	sum    [sha256.Size]byte // of both files
	cert   *tls.Certificate  // with the staple, while there is a good one
	warned bool              // logged: its dates are in the past or the future

	problem       fileProblem // with the certificate or its key
	stapleProblem fileProblem // why it has no staple
}

func readPair(f roost.CertFile, permits chan struct{}) (*pair, error) {
	chain, err := readFile(f.Cert)
	if err != nil {
		return nil, fmt.Errorf("certificate %s: %w", f.Cert, err)
	}
	key, err := readFile(f.Key)
	if err != nil {
		return nil, fmt.Errorf("key %s: %w", f.Key, err)
	}
	cert, certErr, keyErr := pki.KeyPair(chain, key)
	if certErr != nil {
		certErr = fmt.Errorf("certificate %s: %w", f.Cert, certErr)
	}
	if keyErr != nil {
		keyErr = fmt.Errorf("key %s of certificate %s: %w", f.Key, f.Cert, keyErr)
	}
	if err := errors.Join(certErr, keyErr); err != nil {
		return nil, err
	}
	if permits != nil {
		signer := limitedSigner{cert.PrivateKey.(crypto.Signer), permits} // KeyPair has no others
		cert.PrivateKey = signer
		if key, ok := signer.Signer.(crypto.Decrypter); ok {
			cert.PrivateKey = limitedDecrypter{signer, key}
		}
	}
	sum := sha256.New()
	fmt.Fprintf(sum, "%d\n", len(chain)) // so that no byte can move from one file to the other unseen
	sum.Write(chain)
	sum.Write(key)
	p := &pair{file: f, cert: &cert}
	sum.Sum(p.sum[:0])
	return p, nil
}

// limitedSigner is a private key that signs within permits. The handshake around it holds none, since it waits for a client.
type limitedSigner struct {
	crypto.Signer
	permits chan struct{}
}

// Sign waits for a permit, without a limit: each is returned within a millisecond.
func (p limitedSigner) Sign(rand io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	p.permits <- struct{}{}
	defer func() { <-p.permits }()
	return p.Signer.Sign(rand, digest, opts)
}

// limitedDecrypter is an RSA key, which also decrypts for the cipher suites with RSA key exchange.
type limitedDecrypter struct {
	limitedSigner
	key crypto.Decrypter
}

func (p limitedDecrypter) Decrypt(rand io.Reader, text []byte, opts crypto.DecrypterOpts) ([]byte, error) {
	p.permits <- struct{}{}
	defer func() { <-p.permits }()
	return p.key.Decrypt(rand, text, opts)
}

// updateStaple staples the response in the file, while it is good, and reports whether this changed the certificate. What is
// wrong with it is logged once.
func (p *pair) updateStaple(now time.Time, log *slog.Logger) (changed bool) {
	if p.file.OCSP == "" {
		return false
	}
	file, err := readFile(p.file.OCSP)
	var s pki.Staple
	if err == nil {
		s, err = pki.ParseStaple(file, p.cert.Leaf)
	}
	if err == nil {
		err = s.Stale(now)
	}
	if err != nil {
		s.DER = nil
	}
	if p.stapleProblem.set(err) {
		log.Warn("OCSP response cannot be stapled; handshakes do without", "file", p.file.OCSP, "err", err)
	}
	if bytes.Equal(p.cert.OCSPStaple, s.DER) {
		return false
	}
	cert := *p.cert // handshakes use the old one
	cert.OCSPStaple = s.DER
	p.cert = &cert
	return true
}

// names are those that a certificate is chosen for: its DNS names, or the common name of an old one that has none.
func names(cert *tls.Certificate) []string {
	if leaf := cert.Leaf; len(leaf.DNSNames) > 0 || len(leaf.IPAddresses) > 0 || leaf.Subject.CommonName == "" {
		return append([]string{}, leaf.DNSNames...)
	}
	return []string{cert.Leaf.Subject.CommonName}
}
