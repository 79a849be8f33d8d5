package gossip

import (
	"bytes"
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"roost/internal/core"
)

// Streams between members use mutual TLS 1.3. The certificate key is derived from the cluster key,
// so a valid signature proves possession of the cluster key, and there is no CA and nothing to
// renew. A certificate names its member. As everywhere in gossip, members trust each other not to
// claim a false name.

// protocol is the ALPN protocol name. It also provides domain separation, so that signatures made
// here are not valid elsewhere.
const protocol = "roost-stream/1"

var errCertificate = errors.New("peer's certificate is not derived from a key of this cluster")

// credentials are derived from the cluster keys. They are cached because a network partition causes
// many streams to be opened at once.
type credentials struct {
	ring   [][]byte
	public []ed25519.PublicKey // one for each key in ring
	own    tls.Certificate     // this member's certificate, signed with the first key
}

func (c *Cluster) credentials() (*credentials, error) {
	ring := c.keys.GetKeys()
	if p := c.cached.Load(); p != nil && slices.EqualFunc(p.ring, ring, bytes.Equal) {
		return p, nil
	}
	p := &credentials{ring: slices.Clone(ring)}
	for i, key := range p.ring {
		sign, err := signingKey(key, c.logFilter.label)
		if err != nil {
			return nil, err
		}
		p.public = append(p.public, sign.Public().(ed25519.PublicKey))
		if i == 0 {
			p.own, err = selfSigned(c.self.member.ID, sign)
			if err != nil {
				return nil, err
			}
		}
	}
	c.cached.Store(p)
	return p, nil
}

// signingKey derives a signing key from a cluster key (RFC 5869).
func signingKey(key []byte, label string) (ed25519.PrivateKey, error) {
	seed, err := hkdf.Key(sha256.New, key, nil, protocol+" "+label, ed25519.SeedSize)
	if err != nil {
		return nil, err
	}
	return ed25519.NewKeyFromSeed(seed), nil
}

// selfSigned creates a member's certificate. Because clocks differ, it never expires (RFC 5280,
// 4.1.2.5); it becomes invalid when its key is removed.
func selfSigned(id core.MemberID, key ed25519.PrivateKey) (tls.Certificate, error) {
	draft := x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: string(id)},
		NotBefore: time.Unix(0, 0), NotAfter: time.Date(9999, 12, 31, 23, 59, 59, 0, time.UTC)}
	der, err := x509.CreateCertificate(rand.Reader, &draft, &draft, key.Public(), key)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

// verifyMember verifies the peer's certificate and returns the member that it names. As in gossip,
// any key in the keyring is accepted.
func (c *Cluster) verifyMember(state *tls.ConnectionState) (core.MemberID, error) {
	if len(state.PeerCertificates) != 1 || state.NegotiatedProtocol != protocol {
		return "", errCertificate
	}
	shown := state.PeerCertificates[0]
	p, err := c.credentials()
	if err != nil {
		return "", err
	}
	public, ok := shown.PublicKey.(ed25519.PublicKey)
	if !ok || !slices.ContainsFunc(p.public, func(known ed25519.PublicKey) bool { return known.Equal(public) }) {
		return "", errCertificate
	}
	return core.MemberID(shown.Subject.CommonName), nil
}

// tlsConfig returns the TLS configuration for a stream. to is the expected peer, or empty on the
// accepting side.
func (c *Cluster) tlsConfig(to core.MemberID) (*tls.Config, error) {
	p, err := c.credentials()
	if err != nil {
		return nil, fmt.Errorf("make a certificate: %w", err)
	}
	return &tls.Config{
		Certificates: []tls.Certificate{p.own}, MinVersion: tls.VersionTLS13, NextProtos: []string{protocol},
		ClientAuth: tls.RequireAnyClientCert, InsecureSkipVerify: true, // both sides use verifyMember instead
		// A ticket would outlive its key, and would look like a response on an idle stream.
		SessionTicketsDisabled: true,
		VerifyConnection: func(state tls.ConnectionState) error {
			id, err := c.verifyMember(&state)
			if err == nil && to != "" && id != to {
				err = fmt.Errorf("connected to the wrong member, %s", id)
			}
			return err
		},
	}, nil
}
