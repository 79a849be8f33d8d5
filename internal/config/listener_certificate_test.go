package config

import (
	"bytes"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io/fs"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
)

// systemWithKeys returns a test system with additional files.
func systemWithKeys(t *testing.T, more map[string][]byte) system {
	t.Helper()
	w := testSystem(t)
	read := w.read
	w.read = func(path string) ([]byte, error) {
		if b, ok := more[strings.TrimPrefix(path, "/etc/roost/")]; ok {
			return b, nil
		}
		return read(path)
	}
	return w
}

func jwks(t *testing.T, keys ...map[string]any) []byte {
	t.Helper()
	b, err := json.Marshal(map[string]any{"keys": keys})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func b64(b []byte) string { return base64.RawURLEncoding.EncodeToString(b) }

// TestTokensAreCheckedWithKeysOfEveryForm signs a token with each key and checks whether the route extracts its claim.
func TestTokensAreCheckedWithKeysOfEveryForm(t *testing.T) {
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	ecKey, err := ecdsa.GenerateKey(elliptic.P384(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	edPub, edKey, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	secret := []byte(strings.Repeat("hmac", 8))
	point, err := ecKey.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{SerialNumber: big.NewInt(1)}, &x509.Certificate{SerialNumber: big.NewInt(1)}, &rsaKey.PublicKey, rsaKey)
	files := map[string][]byte{
		"rsa.crt": append([]byte("[a heading]\n"), block(t, "CERTIFICATE", der, err)...),
		"rsa.pub": public(t, &rsaKey.PublicKey), "rsa1.pub": block(t, "RSA PUBLIC KEY", x509.MarshalPKCS1PublicKey(&rsaKey.PublicKey), nil),
		"ec.pub": public(t, &ecKey.PublicKey), "ed.pub": public(t, edPub), "hmac": append(append([]byte{}, secret...), "\r\n"...),
		"all.jwks": jwks(t,
			map[string]any{"kty": "RSA", "kid": "r", "use": "sig", "n": b64(rsaKey.N.Bytes()), "e": b64(big.NewInt(int64(rsaKey.E)).Bytes())},
			map[string]any{"kty": "EC", "kid": "e", "crv": "P-384", "alg": "ES384", "x": b64(point[1:49]), "y": b64(point[49:])},
			map[string]any{"kty": "OKP", "crv": "Ed25519", "x": b64(edPub)},
			map[string]any{"kty": "oct", "k": b64(secret)},
			map[string]any{"kty": "EC", "crv": "secp256k1"},                                   // unsupported, so skipped
			map[string]any{"kty": "OKP", "crv": "Ed25519", "alg": "Ed25519", "x": b64(edPub)}, // RFC 9864
			map[string]any{"kty": "RSA", "use": "enc", "n": b64(rsaKey.N.Bytes()), "e": "AQAB"},
		),
	}
	one, _, _ := strings.Cut(string(files["all.jwks"])[len(`{"keys":[`):], "},")
	files["one.jwk"] = []byte(one + "}")
	sign := func(m jwt.SigningMethod, key any) string {
		tok, err := jwt.NewWithClaims(m, jwt.MapClaims{"org": "acme", "exp": time.Now().Unix() + 60}).SignedString(key)
		if err != nil {
			t.Fatal(err)
		}
		return tok
	}
	tokens := map[string]string{"rsa": sign(jwt.SigningMethodPS256, rsaKey), "ec": sign(jwt.SigningMethodES384, ecKey), "ed": sign(jwt.SigningMethodEdDSA, edKey),
		"hmac": sign(jwt.SigningMethodHS256, secret)}
	for setting, takes := range map[string]string{
		"verify: rsa.crt": "rsa", "verify: rsa.pub": "rsa", "verify: rsa1.pub": "rsa", "verify: ec.pub": "ec", "verify: [ ed.pub, ec.pub ]": "ed ec",
		"secret: hmac": "hmac", "verify: all.jwks": "rsa ec ed hmac", "verify: one.jwk": "rsa ec ed hmac"[:3], "verify: ed.pub, secret: hmac": "ed hmac", "regex: .*": "rsa ec ed hmac",
	} {
		text := fmt.Sprintf("routes: [ { key: { from: 'jwt:org', %s } } ]\npools: { fn: { keeps: sessions, nodes: [ 'a:1' ] } }", setting)
		cfg, ds := parse("roost.yaml", []byte(text), systemWithKeys(t, files))
		if cfg == nil {
			t.Errorf("%s: the configuration is rejected: %v", setting, ds)
			continue
		}
		if got := cfg.Routes[0].Keys[0].Unverified(); got != (setting == "regex: .*") {
			t.Errorf("%s: Unverified() = %t, want %t", setting, got, !got)
		}
		for name, token := range tokens {
			key, _ := routeRequest(t, cfg, "web", "GET", "lb", "/", "Authorization: Bearer "+token)
			if want := strings.Contains(takes, name); (key == "acme") != want {
				t.Errorf("%s: the token signed with the %s key gave key %q, want it accepted: %t", setting, name, key, want)
			}
		}
	}
}

func TestKeysThatCannotBeTrustedAreRefused(t *testing.T) {
	ec, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	many := map[string][]byte{
		"private.pem": private(t, ec), "empty": nil, "broken.jwks": []byte(`{"keys":[`), "none.jwks": []byte(`{"keys":[]}`), "broken.pem": block(t, "PUBLIC KEY", []byte("x"), nil),
		"off-curve.jwks": jwks(t, map[string]any{"kty": "EC", "kid": "k1", "crv": "P-256", "x": b64(make([]byte, 32)), "y": b64(make([]byte, 32))}),
		"private.jwks":   jwks(t, map[string]any{"kty": "EC", "crv": "P-256", "d": "AA"}),
		"short.jwks":     jwks(t, map[string]any{"kty": "oct", "k": "AAAA"}),
		"bad-rsa.jwks":   jwks(t, map[string]any{"kty": "RSA", "n": "!", "e": "AQAB"}),
		"weak-rsa.jwks":  jwks(t, map[string]any{"kty": "RSA", "n": b64([]byte{255, 1}), "e": "AQAB"}),
		"bad-ed.jwks":    jwks(t, map[string]any{"kty": "OKP", "crv": "Ed25519", "x": "AA"}),
		"alg.jwks":       jwks(t, map[string]any{"kty": "oct", "alg": "RS256", "k": b64(make([]byte, 32))}),
	}
	for setting, want := range map[string]string{
		"verify: private.pem": "private key", "verify: empty": "it is empty", "verify: text": "neither PEM (-----BEGIN ...) nor DER", "verify: weak.pub": "1024 bits",
		"verify: broken.pem": "cannot be used", "verify: broken.jwks": "read JWKS", "verify: none.jwks": "no key for signatures", "verify: off-curve.jwks": "key 1 (k1)",
		"verify: private.jwks": "private key", "verify: short.jwks": "32 bytes", "verify: bad-rsa.jwks": "RSA key", "verify: weak-rsa.jwks": "16 bits",
		"verify: bad-ed.jwks": "Ed25519", "verify: alg.jwks": `"RS256" cannot be used with a key`, "secret: good.pem": "PEM file", "secret: short": "4 bytes", "secret: missing": "file does not exist",
		"verify: ''": "file name is empty",
	} {
		text := fmt.Sprintf("routes: [ { key: { from: 'jwt:org', %s } } ]\npools: { fn: { keeps: sessions, nodes: [ 'a:1' ] } }", setting)
		cfg, ds := parse("roost.yaml", []byte(text), systemWithKeys(t, many))
		if cfg != nil || len(ds) != 1 || !strings.Contains(ds[0].Message, want) || ds[0].Line != 1 {
			t.Errorf("%s: diagnostics %+v, want one error in line 1 with %q", setting, ds, want)
		}
	}
}

func TestOnlyOrdinaryFilesAreReadAsKeys(t *testing.T) {
	if _, err := readSmall(os.DevNull); err == nil {
		t.Error("readSmall of a device succeeded, want an error")
	}
	if _, err := readSmall(t.TempDir()); err == nil {
		t.Error("readSmall of a directory succeeded, want an error")
	}
}

func TestJWTKeysAreReadInCommonForms(t *testing.T) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	point, err := k.PublicKey.Bytes()
	if err != nil {
		t.Fatal(err)
	}
	set := jwks(t, map[string]any{"kty": "EC", "kid": "Zoë", "crv": "P-256", "x": b64(point[1:33]), "y": b64(point[33:])})
	var list struct{ Keys json.RawMessage }
	if err := json.Unmarshal(set, &list); err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(&k.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	pem := public(t, &k.PublicKey)
	secret := strings.Repeat("hmac", 8)
	random := append([]byte(strings.Repeat("\x00\x01\xfe", 11)), '\n') // random bytes may end like a line
	byID, err := json.Marshal(map[string]string{"one": string(pem)})
	if err != nil {
		t.Fatal(err)
	}
	for name, x := range map[string]struct {
		setting string
		file    []byte
		method  jwt.SigningMethod
		key     any
	}{
		"a BOM before a JWKS":           {"verify", append([]byte("\ufeff"), set...), jwt.SigningMethodES256, k},
		"a JWKS in UTF-16":              {"verify", utf16LE(string(set)), jwt.SigningMethodES256, k},
		"the list of a JWKS alone":      {"verify", list.Keys, jwt.SigningMethodES256, k},
		"padded numbers in a JWKS":      {"verify", bytes.Replace(set, []byte(b64(point[1:33])), []byte(b64(point[1:33])+"="), 1), jwt.SigningMethodES256, k},
		"certificates by their key IDs": {"verify", byID, jwt.SigningMethodES256, k},
		"a BOM before a key":            {"verify", append([]byte("\ufeff"), pem...), jwt.SigningMethodES256, k},
		"a key in UTF-16":               {"verify", utf16LE(string(pem)), jwt.SigningMethodES256, k},
		"a key in DER":                  {"verify", der, jwt.SigningMethodES256, k},
		"a BOM before a secret":         {"secret", []byte("\ufeff" + secret + "\n"), jwt.SigningMethodHS256, []byte(secret)},
		"a secret in UTF-16":            {"secret", utf16LE(secret + "\r\n"), jwt.SigningMethodHS256, []byte(secret)},
		"spaces after a secret":         {"secret", []byte(secret + " \n\n"), jwt.SigningMethodHS256, []byte(secret)},
		"a signer that keeps a space":   {"secret", []byte(secret + " \n"), jwt.SigningMethodHS256, []byte(secret + " ")},
		"a signer that keeps the LF":    {"secret", []byte(secret + "\n"), jwt.SigningMethodHS256, []byte(secret + "\n")},
		"random bytes":                  {"secret", random, jwt.SigningMethodHS256, random},
	} {
		text := fmt.Sprintf("routes: [ { key: { from: 'jwt:org', %s: file } } ]\npools: { fn: { keeps: sessions, nodes: [ 'a:1' ] } }", x.setting)
		cfg, ds := parse("roost.yaml", []byte(text), systemWithKeys(t, map[string][]byte{"file": x.file}))
		if cfg == nil {
			t.Errorf("%s: the configuration is rejected: %v", name, ds)
			continue
		}
		token, err := jwt.NewWithClaims(x.method, jwt.MapClaims{"org": "acme"}).SignedString(x.key)
		if err != nil {
			t.Fatal(err)
		}
		if key, _ := routeRequest(t, cfg, "web", "GET", "lb", "/", "Authorization: Bearer "+token); key != "acme" {
			t.Errorf("%s: key from the token = %q, want acme", name, key)
		}
	}
}

func TestUnsupportedJWTKeysAreReported(t *testing.T) {
	good := map[string]any{"kty": "OKP", "crv": "Ed25519", "x": b64(make([]byte, 32))}
	set := jwks(t, good, map[string]any{"kty": "AKP", "kid": "new"}, map[string]any{"kty": "OKP", "crv": "Ed25519", "x": b64(make([]byte, 32)), "use": "sig."},
		map[string]any{"kty": "RSA", "use": "enc"})
	cfg, ds := parse("roost.yaml", []byte("routes: [ { key: { from: 'jwt:org', verify: file } } ]"+oneCache), systemWithKeys(t, map[string][]byte{"file": set}))
	if cfg == nil || len(ds) != 2 || !strings.Contains(ds[0].Message, `key 2 (new) has an unsupported type: "AKP"`) || !strings.Contains(ds[1].Message, `has an unknown use: "sig."`) {
		t.Errorf("diagnostics %v, want two warnings: for the unsupported type AKP, and for the unknown use \"sig.\"", ds)
	}
}

func TestPublicKeyIsRejectedAsHMACSecret(t *testing.T) {
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(&k.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	pem := public(t, &k.PublicKey)
	for want, file := range map[string][]byte{
		"a PEM file": append([]byte("\ufeff"), pem...), "this is a PEM file": utf16LE(string(pem)),
		"a public key": der, "this is a public key": []byte(base64.StdEncoding.EncodeToString(der)),
		"a JWKS":                      jwks(t, map[string]any{"kty": "OKP", "crv": "Ed25519", "x": b64(make([]byte, 32))}),
		"is a PEM file, not a secret": bytes.ReplaceAll(append([]byte("key: "), pem...), []byte("\n"), []byte(" ")),
		"is a JWKS, not a secret":     jwks(t, map[string]any{"kty": "okp", "crv": "Ed25519", "x": b64(make([]byte, 32))}),
		"without a byte order mark":   utf16LE("0123456789abcdef")[2:],
		"16 bytes; fewer than 32":     utf16LE("0123456789abcdef"),
	} {
		cfg, ds := parse("roost.yaml", []byte("routes: [ { key: { from: 'jwt:org', secret: file } } ]\npools: { fn: { keeps: sessions, nodes: [ 'a:1' ] } }"), systemWithKeys(t, map[string][]byte{"file": file}))
		if cfg != nil || len(ds) != 1 || !strings.Contains(ds[0].Message, want) {
			t.Errorf("diagnostics %v, want one error with %q", ds, want)
		}
	}
}

// utf16LE encodes Latin-1 text as UTF-16 with a byte order mark, as PowerShell's > does.
func utf16LE(text string) []byte {
	b := []byte("\xff\xfe")
	for _, r := range text {
		b = append(b, byte(r), byte(r>>8))
	}
	return b
}

func TestMissingFilesAreWatched(t *testing.T) {
	text := `listeners: { web: { tls: { certificates: [ { cert: late.pem, key: good.key } ] } } }
pools: { fn: { keeps: sessions, nodes: [ 'a:1' ], tls: { ca: late.ca } } }
log: { access: /late/log }
`
	cfg, ds := parse("roost.yaml", []byte(text), testSystem(t))
	if want := []string{"/etc/roost/late.pem", "/etc/roost/good.key", "/etc/roost/late.ca", "/late"}; cfg != nil || !slices.Equal(ds.Files(), want) {
		t.Errorf("watched files of a configuration with missing files = %q, want %q and a rejection", ds.Files(), want)
	}

	// The access log must not be watched, since the running configuration writes to it on each request.
	w := testSystem(t)
	w.stat = func(path string) (fs.FileInfo, error) {
		if path == "/etc/roost/access.log" {
			return os.Stat("listener_certificate_test.go")
		}
		return os.Stat(".")
	}
	if _, ds = parse("roost.yaml", []byte("loops: x\nlog: { access: access.log }"+onePool), w); !slices.Equal(ds.Files(), []string{"/etc/roost"}) {
		t.Errorf("watched files with an existing access log = %q, want only /etc/roost", ds.Files())
	}
}

func TestVerifyHintAppearsOnlyForPublicKeys(t *testing.T) {
	for file, want := range map[string]string{"short": "", "good.key": "", "ed.pub": "write verify: FILE for public keys", "good.pem": "write verify: FILE for public keys"} {
		_, ds := parse("roost.yaml", []byte("routes: [ { key: { from: 'jwt:a', secret: "+file+" } } ]"+onePool), testSystem(t))
		if len(ds) != 1 || ds[0].Fix != want {
			t.Errorf("secret: %s: diagnostics %+v, want one with the fix %q", file, ds, want)
		}
	}
}
