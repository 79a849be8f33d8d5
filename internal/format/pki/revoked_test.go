package pki_test

import (
	"bytes"
	"crypto/x509"
	"strings"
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
		var revoked pki.Revoked
		revoked.Add(file, []*x509.Certificate{ca.Cert})
		if err := revoked.Check([][]*x509.Certificate{{other.Cert}}); err != nil {
			t.Errorf("Check of another CA's certificate with a revoked serial number = %v, want nil", err)
		}
	})
}

func TestRevocationListIsMatchedBySignature(t *testing.T) {
	ca := pkitest.New(t, "devices")
	stolen := ca.Issue(t, nil, "stolen")
	good := ca.Issue(t, nil, "good")
	// The same CA, with its name as a UTF8String instead of a PrintableString.
	respelled := *ca
	respelled.Cert = new(*ca.Cert)
	respelled.Cert.RawSubject = bytes.Replace(ca.Cert.RawSubject, []byte("\x13\x07devices"), []byte("\x0c\x07devices"), 1)
	if bytes.Equal(respelled.Cert.RawSubject, ca.Cert.RawSubject) {
		t.Fatal("setup: the CA's name is not encoded as a PrintableString")
	}
	list := respelled.Revoke(t, stolen.Cert)
	namesake := pkitest.New(t, "devices")
	for name, c := range map[string]struct {
		file []byte
		cas  []*x509.Certificate
	}{
		"client CA":      {list, []*x509.Certificate{namesake.Cert, ca.Cert}},
		"CA in the file": {join(list, ca.PEM), nil},
	} {
		var revoked pki.Revoked
		if err := revoked.Add(c.file, c.cas); err != nil {
			t.Fatalf("%s: Add failed: %v", name, err)
		}
		if revoked.Check([][]*x509.Certificate{{stolen.Cert, ca.Cert}}) == nil {
			t.Errorf("%s: Check accepted the revoked certificate", name)
		}
		if err := revoked.Check([][]*x509.Certificate{{good.Cert, ca.Cert}}); err != nil {
			t.Errorf("%s: Check of a valid certificate = %v, want nil", name, err)
		}
	}
	var revoked pki.Revoked
	if err := revoked.Add(namesake.Revoke(t), []*x509.Certificate{ca.Cert}); err == nil || !strings.Contains(err.Error(), "CN=devices") {
		t.Errorf("Add of a list from another CA with the same name = %v, want an error that names CN=devices", err)
	}
}
