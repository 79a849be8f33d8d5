package jwt

import (
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"strings"
	"testing"

	"github.com/golang-jwt/jwt/v5"
)

const now = 1_800_000_000

// issuer signs with one key of every type.
type issuer struct {
	rsa  *rsa.PrivateKey
	ec   map[string]*ecdsa.PrivateKey
	ed   ed25519.PrivateKey
	hmac []byte
}

func newIssuer(t testing.TB) *issuer {
	t.Helper()
	is := &issuer{ec: map[string]*ecdsa.PrivateKey{}, hmac: []byte("0123456789abcdef0123456789abcdef")}
	var err error
	is.rsa, err = rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	for alg, c := range map[string]elliptic.Curve{"ES256": elliptic.P256(), "ES384": elliptic.P384(), "ES512": elliptic.P521()} {
		is.ec[alg], err = ecdsa.GenerateKey(c, rand.Reader)
		if err != nil {
			t.Fatal(err)
		}
	}
	_, is.ed, err = ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return is
}

func (is *issuer) private(alg string) any {
	switch alg[:2] {
	case "RS", "PS":
		return is.rsa
	case "ES":
		return is.ec[alg]
	case "HS":
		return is.hmac
	}
	return is.ed
}

func (is *issuer) public(alg string) any {
	switch k := is.private(alg).(type) {
	case *rsa.PrivateKey:
		return &k.PublicKey
	case *ecdsa.PrivateKey:
		return &k.PublicKey
	case ed25519.PrivateKey:
		return k.Public()
	}
	return is.hmac
}

// sign returns a signed token, with the fields of head added to its header.
func sign(t testing.TB, alg string, key any, head map[string]any, claims jwt.MapClaims) string {
	t.Helper()
	tok := jwt.NewWithClaims(jwt.GetSigningMethod(alg), claims)
	for k, v := range head {
		tok.Header[k] = v
	}
	text, err := tok.SignedString(key)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

func algorithms() []string {
	return []string{"RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA", "HS256", "HS384", "HS512"}
}

func TestEveryAlgorithmIsVerifiedByItsOwnTypeOfKeyOnly(t *testing.T) {
	is := newIssuer(t)
	for _, alg := range algorithms() {
		token := sign(t, alg, is.private(alg), nil, jwt.MapClaims{"org": "acme"})
		for _, other := range algorithms() {
			ks, err := NewKeys([]VerifyKey{{Material: is.public(other)}})
			if err != nil {
				t.Fatal(err)
			}
			sameKey := alg[:2] == other[:2] || (strings.HasSuffix(alg[:2], "S") && strings.HasSuffix(other[:2], "S") && strings.Contains("RSPS", alg[:2]) && strings.Contains("RSPS", other[:2]))
			want := sameKey && (alg[:2] != "ES" || alg == other)
			if got := ks.Verify(token, now); got != want {
				t.Errorf("Verify of a %s token with a key for %s = %v, want %v", alg, other, got, want)
			}
		}
		ks, _ := NewKeys([]VerifyKey{{Material: is.public(alg)}})
		head, rest, _ := strings.Cut(token, ".")
		for name, forged := range map[string]string{
			"another claim":   head + ".eyJvcmciOiJldmlsIn0" + token[strings.LastIndexByte(token, '.'):],
			"no signature":    token[:strings.LastIndexByte(token, '.')+1],
			"cut signature":   token[:len(token)-4],
			"padded":          token + "=",
			"a fourth part":   token + ".x",
			"spaces":          " " + token,
			"bad signature":   token[:strings.LastIndexByte(token, '.')+1] + "!!!!",
			"empty":           "",
			"too long":        token + strings.Repeat("A", maxToken),
			"other algorithm": "eyJhbGciOiJub25lIn0." + rest,
		} {
			if ks.Verify(forged, now) {
				t.Errorf("Verify of a forged %s token (%s) = true, want false", alg, name)
			}
		}
	}
}

func TestEd25519IsVerifiedUnderBothItsNames(t *testing.T) {
	is := newIssuer(t)
	for _, ofKey := range []string{"", "EdDSA", "Ed25519"} {
		ks, err := NewKeys([]VerifyKey{{Alg: ofKey, Material: is.public("EdDSA")}})
		if err != nil {
			t.Fatal(err)
		}
		for _, ofToken := range []string{"EdDSA", "Ed25519"} {
			if !ks.Verify(sign(t, "EdDSA", is.private("EdDSA"), map[string]any{"alg": ofToken}, jwt.MapClaims{}), now) {
				t.Errorf("a key for %q does not verify a token of %s", ofKey, ofToken)
			}
		}
	}
}

func TestPublicKeyAsHMACSecretAndAlgNoneAreRejected(t *testing.T) {
	is := newIssuer(t)
	der, err := x509.MarshalPKIXPublicKey(&is.rsa.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	ks, err := NewKeys([]VerifyKey{{Material: &is.rsa.PublicKey}})
	if err != nil {
		t.Fatal(err)
	}
	if ks.Verify(sign(t, "HS256", der, nil, jwt.MapClaims{}), now) {
		t.Error("Verify accepted an HS256 token with the RSA public key as its secret (RFC 8725, 2.1)")
	}
	none := sign(t, "none", jwt.UnsafeAllowNoneSignatureType, nil, jwt.MapClaims{"org": "acme"})
	if ks.Verify(none, now) || ks.Verify(strings.TrimRight(none, "."), now) {
		t.Error(`Verify accepted an unsigned token with the algorithm "none"`)
	}
}

func TestATokenIsCheckedWithTheKeyItNames(t *testing.T) {
	is := newIssuer(t)
	for _, c := range []struct {
		name string
		head map[string]any
		key  VerifyKey
		want bool
	}{
		{"no key IDs", nil, VerifyKey{}, true},
		{"the same key ID", map[string]any{"kid": "a"}, VerifyKey{ID: "a"}, true},
		{"another key ID", map[string]any{"kid": "b"}, VerifyKey{ID: "a"}, false},
		{"a key without an ID", map[string]any{"kid": "b"}, VerifyKey{}, true},
		{"a token without a key ID", nil, VerifyKey{ID: "a"}, true},
		{"a key ID that is not a string", map[string]any{"kid": 7}, VerifyKey{}, false},
		{"the same algorithm", nil, VerifyKey{Alg: "RS256"}, true},
		{"another algorithm", nil, VerifyKey{Alg: "PS256"}, false},
		{"a critical extension", map[string]any{"crit": []string{"b64"}, "b64": false}, VerifyKey{}, false},
	} {
		c.key.Material = &is.rsa.PublicKey
		ks, err := NewKeys([]VerifyKey{{ID: "first", Material: is.hmac}, c.key})
		if err != nil {
			t.Fatal(err)
		}
		if got := ks.Verify(sign(t, "RS256", is.rsa, c.head, jwt.MapClaims{}), now); got != c.want {
			t.Errorf("%s: Verify = %v, want %v", c.name, got, c.want)
		}
	}
}

func TestTokenTimesHaveOneMinuteOfLeeway(t *testing.T) {
	is := newIssuer(t)
	ks, err := NewKeys([]VerifyKey{{Material: is.hmac}})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		claims jwt.MapClaims
		want   bool
	}{
		{jwt.MapClaims{}, true},
		{jwt.MapClaims{"exp": now + 1, "nbf": now - 1}, true},
		{jwt.MapClaims{"exp": now - 59}, true},
		{jwt.MapClaims{"exp": now - 60}, false},
		{jwt.MapClaims{"exp": now - 59.5}, true},
		{jwt.MapClaims{"exp": 1e300}, true},
		{jwt.MapClaims{"nbf": now + 60}, true},
		{jwt.MapClaims{"nbf": now + 61}, false},
		{jwt.MapClaims{"exp": "never"}, false},
		{jwt.MapClaims{"exp": nil}, false},
		{jwt.MapClaims{"nbf": []int{1}}, false},
	} {
		if got := ks.Verify(sign(t, "HS256", is.hmac, nil, c.claims), now); got != c.want {
			t.Errorf("Verify of the claims %v at time %d = %v, want %v", c.claims, now, got, c.want)
		}
	}
}

func TestKeysThatCannotVerifyAreRefused(t *testing.T) {
	p224, err := ecdsa.GenerateKey(elliptic.P224(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	for want, keys := range map[string][]VerifyKey{
		"0 keys":                                    nil,
		"17 keys":                                   make([]VerifyKey, 17),
		"type string cannot verify signatures":      {{Material: "secret"}},
		"no signature algorithm for curve P-224":    {{Material: &p224.PublicKey}},
		`"RS256" cannot be used with`:               {{Material: []byte("x"), Alg: "RS256"}},
		`"none" cannot be used with a key of type `: {{Material: []byte("x"), Alg: "none"}},
	} {
		if _, err := NewKeys(keys); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("NewKeys = %v, want an error containing %q", err, want)
		}
	}
}

// BenchmarkVerify compares tokens that the cache knows, new and forged ones, and verification without a cache.
func BenchmarkVerify(b *testing.B) {
	is := newIssuer(b)
	for _, alg := range []string{"HS256", "RS256", "ES256"} {
		plain := newKeys(b, is.public(alg))
		cache := &Cache{}
		cached := cache.Attach(plain)
		claims := jwt.MapClaims{"iss": "https://login.example.com/", "sub": "user-7919", "aud": "https://api.example.com",
			"scope": "openid profile email tickets:read tickets:write", "iat": now, "exp": now + 600}
		token := sign(b, alg, is.private(alg), nil, claims)
		forged := token[:len(token)-8] + "AAAAAAAA"
		cached.Verify(token, now)
		place := &cache.buckets.Load()[tagOf(token)>>(64-bucketBits)][0]
		for _, c := range []struct {
			name   string
			verify func() bool
			want   bool
		}{
			{"without a cache", func() bool { return plain.Verify(token, now) }, true},
			{"known", func() bool { return cached.Verify(token, now) }, true},
			{"new", func() bool { place.Store(nil); return cached.Verify(token, now) }, true},
			{"forged", func() bool { return cached.Verify(forged, now) }, false},
		} {
			b.Run(alg+"/"+c.name, func(b *testing.B) {
				b.ReportAllocs()
				for b.Loop() {
					if c.verify() != c.want {
						b.Fatalf("Verify = %t", !c.want)
					}
				}
			})
		}
	}
}
