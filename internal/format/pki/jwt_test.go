package pki_test

import (
	"bytes"
	"strings"
	"testing"

	"roost/internal/format/pki"
	"roost/internal/format/pki/pkitest"
)

// FuzzVerifyKeys checks that a file yields either keys or an error, and that a public key is never accepted as an HMAC secret.
func FuzzVerifyKeys(f *testing.F) {
	leaf := pkitest.New(f, "root").Issue(f, nil, "a.example")
	f.Add(leaf.PEM)
	f.Add([]byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"},{"kty":"new","use":"sig"}]}`))
	f.Add([]byte(`[{"kty":"EC","crv":"P-256","x":"AQ","y":"AQ"},{"kty":"oct","k":"eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHg"}]`))
	f.Add([]byte(`{"a":"-----BEGIN PUBLIC KEY-----\nMAA=\n-----END PUBLIC KEY-----"}`))
	f.Fuzz(func(t *testing.T, file []byte) {
		keys, _, err := pki.VerifyKeys(file)
		if (err == nil) != (len(keys) > 0) {
			t.Errorf("VerifyKeys returned %d keys and error %v, want either keys or an error", len(keys), err)
		}
		for _, k := range keys {
			if k.Key == nil {
				t.Errorf("VerifyKeys returned %+v, whose Key is nil", k)
			}
		}
		forms, serr := pki.HMACSecret(file)
		if serr == nil && err == nil {
			t.Errorf("both VerifyKeys and HMACSecret accept %q, want at most one", file)
		}
		for _, form := range forms {
			if len(form) < 32 || len(bytes.TrimSpace(form)) == 0 {
				t.Errorf("HMACSecret returned %q, want at least 32 bytes that are not all blank", form)
			}
		}
	})
}

func TestValuesOfAJWKAreCaseSensitive(t *testing.T) {
	const file = `{"kty":"okp","crv":"Ed25519","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"}`
	const want = `unsupported type: "okp Ed25519"`
	if keys, _, err := pki.VerifyKeys([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("VerifyKeys(%s) = %v, %v; want an error with %s", file, keys, err, want)
	}
}
