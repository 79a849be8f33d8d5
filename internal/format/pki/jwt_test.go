package pki_test

import (
	"bytes"
	"testing"

	"roost/internal/format/pki"
	"roost/internal/format/pki/pkitest"
)

// Whatever a file holds, keys of it are either there or missed with a reason, and no public one is a secret.
func FuzzVerifyKeys(f *testing.F) {
	leaf := pkitest.New(f, "root").Issue(f, nil, "a.example")
	f.Add(leaf.PEM)
	f.Add([]byte(`{"keys":[{"kty":"OKP","crv":"Ed25519","x":"AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"},{"kty":"new","use":"sig"}]}`))
	f.Add([]byte(`[{"kty":"EC","crv":"P-256","x":"AQ","y":"AQ"},{"kty":"oct","k":"eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHh4eHg"}]`))
	f.Add([]byte(`{"a":"-----BEGIN PUBLIC KEY-----\nMAA=\n-----END PUBLIC KEY-----"}`))
	f.Fuzz(func(t *testing.T, file []byte) {
		keys, _, err := pki.VerifyKeys(file)
		if (err == nil) != (len(keys) > 0) {
			t.Errorf("%d keys, %v", len(keys), err)
		}
		for _, k := range keys {
			if k.Key == nil {
				t.Errorf("no key: %+v", k)
			}
		}
		forms, serr := pki.HMACSecret(file)
		if serr == nil && err == nil {
			t.Errorf("%q is a secret, too", file)
		}
		for _, form := range forms {
			if len(form) < 32 || len(bytes.TrimSpace(form)) == 0 {
				t.Errorf("%q is no secret", form)
			}
		}
	})
}
