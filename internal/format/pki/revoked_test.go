package pki_test

import (
	"crypto/x509"
	"testing"

	"roost/internal/format/pki"
	"roost/internal/format/pki/pkitest"
)

func FuzzRevocationLists(f *testing.F) {
	ca := pkitest.New(f, "ca")
	stolen := ca.Issue(f, nil, "stolen")
	f.Add(ca.Revoke(f))
	f.Add(join(ca.PEM, ca.Revoke(f, stolen.Cert)))
	other := pkitest.New(f, "other").Issue(f, func(c *x509.Certificate) { c.SerialNumber = stolen.Cert.SerialNumber }, "other")
	f.Fuzz(func(t *testing.T, file []byte) {
		lists, _ := pki.RevocationLists(file)
		var revoked pki.Revoked
		for _, list := range lists {
			revoked.Add(list)
		}
		if err := revoked.Check([][]*x509.Certificate{{other.Cert}}); err != nil {
			t.Errorf("the same serial number of another authority: %v", err)
		}
	})
}
