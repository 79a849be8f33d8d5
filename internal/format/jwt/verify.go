package jwt

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"fmt"
	"math"
	"strconv"

	"github.com/golang-jwt/jwt/v5"

	"roost/internal/core"
)

const (
	// leeway is the allowed clock skew between issuer and balancer, in seconds.
	leeway = 60
	// maxKeys limits the number of keys tried for one token. Issuers typically publish two or
	// three.
	maxKeys = 16
)

// VerifyKey is a key for verifying signatures.
type VerifyKey struct {
	ID  string // a token with a kid is checked against that key and against keys without an ID
	Alg string // the only allowed algorithm; "" for all that the key's type supports
	// Material is an *rsa.PublicKey, an *ecdsa.PublicKey, an ed25519.PublicKey, a []byte for HMAC,
	// or a [][]byte with alternative forms of one HMAC secret.
	Material any
}

// Keys verifies JWTs. It implements core.Verifier.
//
// A verification takes up to 0.1 ms (ES256, BenchmarkVerify). With a [Cache], only new and forged tokens incur that cost.
type Keys struct {
	keys  []verifyKey
	cache *Cache // may be nil
}

type verifyKey struct {
	VerifyKey
	methods []jwt.SigningMethod
}

// NewKeys returns a verifier for the keys of one issuer. The allowed algorithms depend only on the
// keys, never on the token: "none" is never allowed, and a public key is never used as an HMAC
// secret (RFC 8725, 3.1).
func NewKeys(keys []VerifyKey) (*Keys, error) {
	if len(keys) == 0 || len(keys) > maxKeys {
		return nil, fmt.Errorf("%d keys; from 1 to %d can be used", len(keys), maxKeys)
	}
	ks := &Keys{}
	for _, k := range keys {
		methods, err := methods(k.Material)
		if err != nil {
			return nil, err
		}
		if k.Alg != "" {
			m := findMethod(methods, k.Alg)
			if m == nil {
				return nil, fmt.Errorf("algorithm %q cannot be used with a key of type %T", k.Alg, k.Material)
			}
			methods = []jwt.SigningMethod{m}
		}
		if forms, ok := k.Material.([][]byte); ok {
			for _, k.Material = range forms {
				ks.keys = append(ks.keys, verifyKey{k, methods})
			}
			continue
		}
		ks.keys = append(ks.keys, verifyKey{k, methods})
	}
	return ks, nil
}

// Fingerprint identifies the keys without revealing any secret.
func (ks *Keys) Fingerprint() string { return ks.describe().Fingerprint() }

// describe returns the ID, algorithm and bytes of each key.
func (ks *Keys) describe() core.Secret {
	var all core.Secret
	for _, k := range ks.keys {
		material, secret := k.Material.([]byte)
		if !secret {
			material, _ = x509.MarshalPKIXPublicKey(k.Material) // NewKeys accepts only types that can be marshalled
		}
		all = fmt.Appendf(all, "%q %q %x\n", k.ID, k.Alg, material)
	}
	return all
}

// methods returns the algorithms for a key's type (RFC 7518, 3.1; RFC 8037, 3.1).
func methods(k any) ([]jwt.SigningMethod, error) {
	switch k := k.(type) {
	case *rsa.PublicKey:
		return []jwt.SigningMethod{jwt.SigningMethodRS256, jwt.SigningMethodRS384, jwt.SigningMethodRS512,
			jwt.SigningMethodPS256, jwt.SigningMethodPS384, jwt.SigningMethodPS512}, nil
	case *ecdsa.PublicKey:
		switch k.Curve.Params().BitSize {
		case 256:
			return []jwt.SigningMethod{jwt.SigningMethodES256}, nil
		case 384:
			return []jwt.SigningMethod{jwt.SigningMethodES384}, nil
		case 521:
			return []jwt.SigningMethod{jwt.SigningMethodES512}, nil
		}
		return nil, fmt.Errorf("no signature algorithm for curve %s", k.Curve.Params().Name)
	case ed25519.PublicKey:
		return []jwt.SigningMethod{jwt.SigningMethodEdDSA}, nil
	case []byte, [][]byte:
		return []jwt.SigningMethod{jwt.SigningMethodHS256, jwt.SigningMethodHS384, jwt.SigningMethodHS512}, nil
	}
	return nil, fmt.Errorf("key of type %T cannot verify signatures", k)
}

func findMethod(methods []jwt.SigningMethod, alg string) jwt.SigningMethod {
	if alg == "Ed25519" { // the name that replaces EdDSA (RFC 9864, 2.2)
		alg = jwt.SigningMethodEdDSA.Alg()
	}
	for _, m := range methods {
		if m.Alg() == alg {
			return m
		}
	}
	return nil
}

// Verify reports whether one of the keys signed the token and now is within its nbf and exp claims,
// if present. now is in Unix seconds.
func (ks *Keys) Verify(token string, now int64) bool {
	if v, known := ks.cache.find(ks, token); known {
		return v.includes(now)
	}
	head, claims, sig, ok := splitJWT(token)
	if !ok || !ks.hasSigned(head, token[:len(head)+1+len(claims)], sig) {
		return false
	}
	v := validityOf(claims)
	if !v.includes(now) {
		return false
	}
	ks.cache.add(ks, token, v, now)
	return true
}

// hasSigned reports whether sig is the signature of text by one of the keys. head is the token's header.
func (ks *Keys) hasSigned(head, text, sig string) bool {
	var buf [256]byte
	alg, kind := findClaim(buf[:0], head, "alg")
	if kind != claimText {
		return false
	}
	kid, kind := findClaim(alg[len(alg):], head, "kid")
	if kind != claimText && kind != claimNone {
		return false
	}
	// No critical extensions are supported (RFC 7515, 4.1.11).
	if _, kind := findClaim(nil, head, "crit"); kind != claimNone {
		return false
	}
	signature, err := strictBase64.DecodeString(sig)
	if err != nil {
		return false
	}
	return ks.checkSignature(string(alg), string(kid), text, signature)
}

func (ks *Keys) checkSignature(alg, kid, text string, signature []byte) bool {
	for i := range ks.keys {
		k := &ks.keys[i]
		if kid != "" && k.ID != "" && kid != k.ID {
			continue
		}
		if m := findMethod(k.methods, alg); m != nil && m.Verify(text, signature, k.Material) == nil {
			return true
		}
	}
	return false
}

// validity is the time in which a token is accepted, in Unix seconds and with the leeway. The zero value is empty.
type validity struct{ from, until float64 }

func (v validity) includes(now int64) bool { return v.from <= float64(now) && float64(now) < v.until }

// validityOf reads nbf and exp (RFC 7519, 4.1.4 and 4.1.5), which may be fractional.
func validityOf(claims string) validity {
	exp, expOK := numericDate(claims, "exp", math.Inf(1))
	nbf, nbfOK := numericDate(claims, "nbf", math.Inf(-1))
	if !expOK || !nbfOK {
		return validity{}
	}
	return validity{from: nbf - leeway, until: exp + leeway}
}

// numericDate returns the time in a claim, or absent if the token lacks that claim.
func numericDate(claims, name string, absent float64) (at float64, ok bool) {
	var buf [64]byte
	text, kind := findClaim(buf[:0], claims, name)
	if kind == claimNone {
		return absent, true
	}
	at, err := strconv.ParseFloat(string(text), 64)
	return at, kind == claimNumber && err == nil
}
