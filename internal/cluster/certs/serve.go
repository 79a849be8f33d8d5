package certs

// This file has the methods that handshakes and requests call. They do no I/O, and take none of the
// manager's locks.

import (
	"crypto"
	"crypto/tls"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/mholt/acmez/v3"
	"github.com/mholt/acmez/v3/acme"

	"roost/internal/cluster/certs/renewal"
)

// served is a certificate for handshakes. It is parsed on first use, which keeps a start with
// thousands of certificates fast.
type served struct {
	record *renewal.Record
	parsed atomic.Pointer[tls.Certificate]
}

// Certificate returns the certificate for a lower-case name, or nil. If name is "", it returns the
// one for clients that ask for no known name.
func (m *Manager) Certificate(name string) *tls.Certificate {
	s := m.fallback.Load()
	if name != "" {
		found, _ := m.served.Load(name)
		s, _ = found.(*served)
	}
	if s == nil {
		return nil
	}
	if cert := s.parsed.Load(); cert != nil {
		return cert
	}
	cert, err := s.record.Certificate()
	if err != nil {
		return nil // see discardDamaged
	}
	if m.o.Signer != nil {
		cert.PrivateKey = m.o.Signer(cert.PrivateKey.(crypto.Signer))
	}
	s.parsed.Store(&cert)
	return &cert
}

// chooseFallback selects the first configured name that has a certificate, or else the first
// announced one. The caller holds mu.
func (m *Manager) chooseFallback() {
	var best renewal.Want
	for name, w := range m.settings.Wants {
		better := best.Name == "" || (w.Service == "" && best.Service != "") || ((w.Service == "") == (best.Service == "") && name < best.Name)
		if r := m.records[name]; better && r != nil && r.PEM != nil {
			best = w
		}
	}
	found, _ := m.served.Load(best.Name)
	s, _ := found.(*served)
	m.fallback.Store(s)
}

// discardDamaged forgets stored certificates that cannot be parsed, so that they are fetched or
// ordered again. It runs in the background after they have been read.
func (m *Manager) discardDamaged(done <-chan struct{}) {
	for _, value := range m.served.Range {
		select {
		case <-done:
			return
		default:
		}
		r := value.(*served).record
		if _, err := r.Certificate(); err != nil {
			m.o.Log.Warn("a stored certificate cannot be used", "name", r.Name, "error", err)
			m.mu.Lock()
			if m.served.CompareAndDelete(r.Name, value) {
				delete(m.records, r.Name)
				m.chooseFallback()
				m.compareAgain()
				m.notify()
			}
			m.mu.Unlock()
		}
	}
}

// challengeLifetime is how long a challenge is answered. It outlasts orderTimeout.
const challengeLifetime = 5 * time.Minute

type challenge struct {
	renewal.Challenge
	cert  *tls.Certificate // for tls-alpn-01
	until time.Time
}

// present starts answering a challenge, in place of an earlier one for the same name.
func (m *Manager) present(c *renewal.Challenge) error {
	if !renewal.IsName(c.Name) || c.Token == "" {
		return errors.New("invalid challenge")
	}
	now := time.Now()
	added := challenge{Challenge: *c, until: now.Add(challengeLifetime)}
	if c.Type == alpnChallenge {
		var err error
		added.cert, err = acmez.TLSALPN01ChallengeCert(acme.Challenge{Identifier: acme.Identifier{Type: "dns", Value: c.Name}, KeyAuthorization: c.Response})
		if err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	all := slices.DeleteFunc(slices.Clone(m.pending()), func(old challenge) bool { return old.Name == c.Name || now.After(old.until) })
	m.challenges.Store(new(append(all, added)))
	return nil
}

func (m *Manager) pending() []challenge {
	if all := m.challenges.Load(); all != nil {
		return *all
	}
	return nil
}

// ChallengeResponse returns the body for an HTTP-01 challenge, or "" if the token is not pending.
func (m *Manager) ChallengeResponse(token string) string {
	for _, c := range m.pending() {
		if c.Type == httpChallenge && c.Token == token && time.Now().Before(c.until) {
			return c.Response
		}
	}
	return ""
}

// ChallengeCertificate returns the certificate for a TLS-ALPN-01 challenge, or nil if none is
// pending for the name.
func (m *Manager) ChallengeCertificate(name string) *tls.Certificate {
	for _, c := range m.pending() {
		if c.cert != nil && strings.EqualFold(c.Name, name) && time.Now().Before(c.until) {
			return c.cert
		}
	}
	return nil
}
