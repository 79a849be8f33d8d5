package deploy

// This file writes the files in Roost's state directory that a rendered file refers to.

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/render"
)

// writeOwnFiles writes the placeholder certificate and the lists of the wanted configuration.
func (t *target) writeOwnFiles() error {
	a := &t.machine.Automatic
	if a.Dir == "" {
		return nil
	}
	if err := os.MkdirAll(a.Dir, 0o700); err != nil {
		return err
	}
	if _, err := tls.LoadX509KeyPair(a.Placeholder, a.Placeholder); err != nil {
		if err := writePlaceholder(a.Placeholder); err != nil {
			return fmt.Errorf("write the placeholder certificate: %w", err)
		}
	}
	for path, text := range t.wanted.Lists {
		if err := atomicfile.Replace(path, text); err != nil {
			return err
		}
	}
	return nil
}

// removeOldLists removes the lists of earlier files, once the wanted one is the last good file.
func (t *target) removeOldLists() {
	if t.name != core.HAProxy || t.cfg.State == "" {
		return
	}
	dir := ownDir(t.cfg)
	entries, _ := os.ReadDir(dir) // missing unless there are automatic certificates
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		if isList, _ := filepath.Match(render.ListPattern, e.Name()); isList && t.wanted.Lists[path] == nil {
			os.Remove(path) // the next change tries again
		}
	}
}

// writePlaceholder writes a key, and a self-signed certificate for a name that cannot exist.
func writePlaceholder(path string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	now := time.Now()
	template := &x509.Certificate{Subject: pkix.Name{CommonName: render.MarkHost}, DNSNames: []string{render.MarkHost}, NotBefore: now, NotAfter: now.AddDate(10, 0, 0)}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	text := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert})
	return atomicfile.Replace(path, append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})...))
}
