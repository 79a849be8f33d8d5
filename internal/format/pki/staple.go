package pki

import (
	"bytes"
	"crypto"
	_ "crypto/sha1" // issuer names are hashed with SHA-1 (RFC 5019, 2.1.1)
	_ "crypto/sha256"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"math/big"
	"time"

	"roost/internal/format/textfile"
)

// MaxStaple is the maximum size of an OCSP response, which is sent in every handshake. One that
// includes its signer's whole chain is about 5 KiB.
const MaxStaple = 16 << 10

// Staple is an OCSP response (RFC 6960) that reports a certificate's status as good.
type Staple struct {
	DER []byte // as sent in handshakes
	// From and Until bound the validity period. A zero Until means that a newer response is always
	// available.
	From, Until time.Time
}

// The parts of an OCSP response (RFC 6960, 4.2.1) that this package reads.
type (
	ocspResponse struct {
		Status asn1.Enumerated
		Bytes  ocspBytes `asn1:"explicit,tag:0,optional"`
	}
	ocspBytes struct {
		Type     asn1.ObjectIdentifier
		Response []byte
	}
	ocspBasic struct {
		Data      ocspData
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
		Certs     []asn1.RawValue `asn1:"explicit,tag:0,optional"`
	}
	ocspData struct {
		Version    int `asn1:"explicit,tag:0,default:0,optional"`
		Responder  asn1.RawValue
		Produced   time.Time `asn1:"generalized"`
		Singles    []ocspSingle
		Extensions []pkix.Extension `asn1:"explicit,tag:1,optional"`
	}
	ocspSingle struct {
		ID         ocspID
		Good       asn1.Flag        `asn1:"tag:0,optional"`
		Revoked    ocspRevoked      `asn1:"tag:1,optional"`
		Unknown    asn1.Flag        `asn1:"tag:2,optional"`
		From       time.Time        `asn1:"generalized"`
		Until      time.Time        `asn1:"generalized,explicit,tag:0,optional"`
		Extensions []pkix.Extension `asn1:"explicit,tag:1,optional"`
	}
	ocspID struct {
		Hash            pkix.AlgorithmIdentifier
		IssuerName, Key []byte
		Serial          *big.Int
	}
	ocspRevoked struct {
		At     time.Time       `asn1:"generalized"`
		Reason asn1.Enumerated `asn1:"explicit,tag:0,optional"`
	}
)

// ParseStaple parses an OCSP response, in DER or PEM, and finds the status of leaf in it. It
// returns an error if the response cannot be stapled. It does not check the validity period; see
// [Staple.Stale].
func ParseStaple(file []byte, leaf *x509.Certificate) (Staple, error) {
	der := file
	if len(file) <= 2*MaxStaple && isText(textfile.Convert(file)) {
		blocks, err := Blocks(file)
		switch {
		case err != nil:
			return Staple{}, fmt.Errorf("it is not an OCSP response (DER): %w", err)
		case kindOf(blocks[0].DER) != ocspReply:
			return Staple{}, fmt.Errorf("it is not an OCSP response, but %s", blocks[0].kind())
		}
		der = blocks[0].DER
	}
	if len(der) > MaxStaple {
		return Staple{}, fmt.Errorf("it has %d bytes; the maximum for a response is %d", len(der), MaxStaple)
	}
	var r ocspResponse
	var b ocspBasic
	if rest, err := asn1.Unmarshal(der, &r); err != nil || len(rest) > 0 {
		return Staple{}, errors.New("it is not an OCSP response (DER)")
	}
	if r.Status != 0 {
		return Staple{}, fmt.Errorf("the OCSP responder returned an error (OCSP status %d)", r.Status)
	}
	if !r.Bytes.Type.Equal(asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 48, 1, 1}) {
		return Staple{}, errors.New("it is not a basic OCSP response")
	}
	if rest, err := asn1.Unmarshal(r.Bytes.Response, &b); err != nil || len(rest) > 0 {
		return Staple{}, errors.New("it is not a basic OCSP response")
	}
	for i := range b.Data.Singles {
		s := &b.Data.Singles[i]
		switch {
		case !s.ID.matches(leaf):
		case bool(s.Good):
			return Staple{der, s.From, s.Until}, nil
		case !s.Revoked.At.IsZero():
			return Staple{}, fmt.Errorf("the CA revoked the certificate on %s", s.Revoked.At.Format(time.DateOnly))
		default:
			return Staple{}, errors.New("the certificate's OCSP status is unknown")
		}
	}
	return Staple{}, errors.New("it is for another certificate")
}

// matches reports whether id matches leaf's issuer name and serial number. It cannot compare the
// issuer's key, which would distinguish two issuers with the same name, because the key is not
// available here.
func (id *ocspID) matches(leaf *x509.Certificate) bool {
	var hash crypto.Hash
	switch oid := id.Hash.Algorithm; {
	case oid.Equal(asn1.ObjectIdentifier{1, 3, 14, 3, 2, 26}):
		hash = crypto.SHA1
	case oid.Equal(asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 2, 1}):
		hash = crypto.SHA256
	default:
		return false
	}
	h := hash.New()
	h.Write(leaf.RawIssuer)
	return id.Serial != nil && id.Serial.Cmp(leaf.SerialNumber) == 0 && bytes.Equal(h.Sum(nil), id.IssuerName)
}

// Stale returns an error if now is outside the staple's validity period.
func (s Staple) Stale(now time.Time) error {
	switch {
	case !s.Until.IsZero() && now.After(s.Until):
		return fmt.Errorf("it expired on %s", s.Until.UTC().Format(time.DateTime))
	case now.Before(s.From):
		return fmt.Errorf("it is not valid before %s", s.From.UTC().Format(time.DateTime))
	}
	return nil
}
