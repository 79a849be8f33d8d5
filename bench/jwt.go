package main

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// The algorithms of cases with JWT.
const (
	rs256 = "RS256"
	es256 = "ES256"
)

// issuer signs the tokens for one contestant.
type issuer struct {
	method    jwt.SigningMethod
	key       crypto.Signer
	publicKey string // path of a PEM file
}

// newIssuer generates a key for an algorithm, and writes its public half into dir.
func newIssuer(dir, algorithm string) (*issuer, error) {
	newKey := ecdsaKey
	if algorithm == rs256 {
		newKey = rsaKey
	}
	key, err := newKey()
	if err != nil {
		return nil, fmt.Errorf("make a key: %w", err)
	}
	der, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return nil, fmt.Errorf("encode a key: %w", err)
	}
	i := &issuer{method: jwt.GetSigningMethod(algorithm), key: key, publicKey: filepath.Join(dir, "issuer.pem")}
	return i, os.WriteFile(i.publicKey, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}), 0o600)
}

// token returns an access token with the usual claims of an identity provider.
func (i *issuer) token(subject string, expires time.Time) (string, error) {
	claims := jwt.MapClaims{"iss": "https://login.example.com/", "sub": subject, "aud": "https://api.example.com", "azp": "web",
		"iat": expires.Add(-24 * time.Hour).Unix(), "exp": expires.Unix(), "scope": "openid profile email tickets:read tickets:write",
		"email": subject + "@example.com", "sid": "0b0f7a3e-5c1d-4e0a-9d55-7c2f6a1b8e34"}
	return jwt.NewWithClaims(i.method, claims).SignedString(i.key)
}

// tokenRequest returns a request for pathToken, which has no other key than the token's.
func tokenRequest(token string) []byte {
	b := request(Case{Path: pathToken}, "any")
	return fmt.Appendf(b[:len(b)-len(crlf)], "Authorization: Bearer %s\r\n\r\n", token)
}

// haproxyJWT writes a backend that verifies the algorithm, signature and expiry of a token, and hashes its subject.
func haproxyJWT(b *strings.Builder, s setup) {
	fmt.Fprintf(b, `backend tokens
  http-request set-var(txn.token) http_auth_bearer
  http-request set-var(txn.now) date
  http-request deny unless { var(txn.token),jwt_verify(%s,%s) -m int 1 }
  http-request deny unless { var(txn.token),jwt_payload_query('$.exp','int'),sub(txn.now) -m int gt 0 }
  hash-type consistent
  balance hash var(txn.token),jwt_payload_query('$.sub')
`, s.c.JWT, s.issuer.publicKey)
	for i, address := range s.nodeAddresses() {
		fmt.Fprintf(b, "  server n%d %s\n", i, address)
	}
}
