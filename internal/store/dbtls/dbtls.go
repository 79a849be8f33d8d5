// Package dbtls reads the files for TLS that the URL of a store names.
package dbtls

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"

	"roost/internal/format/pki"
)

// Config returns a TLS configuration that trusts the CAs in the file ca, or the system's CAs if
// ca is empty. The client certificate is reread for each connection, so that it can be renewed.
func Config(ca, cert, key string) (*tls.Config, error) {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if ca != "" {
		file, err := os.ReadFile(ca)
		if err != nil {
			return nil, err
		}
		c.RootCAs, err = pki.CertPool(file)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", ca, err)
		}
	}
	if (cert == "") != (key == "") {
		return nil, errors.New("address has a certificate without a key, or a key without a certificate")
	}
	if cert != "" {
		load := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			certFile, err1 := os.ReadFile(cert)
			keyFile, err2 := os.ReadFile(key)
			if err := errors.Join(err1, err2); err != nil {
				return nil, err
			}
			pair, certErr, keyErr := pki.KeyPair(certFile, keyFile)
			if certErr != nil {
				certErr = fmt.Errorf("%s: %w", cert, certErr)
			}
			if keyErr != nil {
				keyErr = fmt.Errorf("%s: %w", key, keyErr)
			}
			return &pair, errors.Join(certErr, keyErr)
		}
		if _, err := load(nil); err != nil {
			return nil, err
		}
		c.GetClientCertificate = load
	}
	return c, nil
}
