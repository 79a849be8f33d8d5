package pki

import (
	"bytes"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"
)

// RevocationLists parses the certificate revocation lists in a file, skipping any certificates.
func RevocationLists(file []byte) (lists []*x509.RevocationList, err error) {
	blocks, err := Blocks(file)
	if err != nil {
		return nil, err
	}
	for i := range blocks {
		b := &blocks[i]
		switch k := b.kind(); k {
		case certificate:
		case revocations:
			list, err := parseRevocationList(b.DER)
			if err != nil {
				return nil, b.errorf("the revocation list cannot be used: %w", err)
			}
			lists = append(lists, list)
		default:
			return nil, b.errorf("this is not a revocation list, but %s", k)
		}
	}
	return lists, nil
}

// parseRevocationList parses a CRL. Unlike crypto/x509 it accepts version 1, which openssl ca
// writes unless it has a crlnumber file.
func parseRevocationList(der []byte) (*x509.RevocationList, error) {
	list, err := x509.ParseRevocationList(der)
	if err == nil {
		return list, nil
	}
	var old struct {
		Body struct {
			Raw        asn1.RawContent
			Algorithm  pkix.AlgorithmIdentifier
			Issuer     asn1.RawValue
			ThisUpdate time.Time
			NextUpdate time.Time                 `asn1:"optional"`
			Revoked    []pkix.RevokedCertificate `asn1:"optional"`
		}
		Algorithm pkix.AlgorithmIdentifier
		Signature asn1.BitString
	}
	if _, oldErr := asn1.Unmarshal(der, &old); oldErr != nil {
		return nil, err
	}
	list = &x509.RevocationList{RawIssuer: old.Body.Issuer.FullBytes, ThisUpdate: old.Body.ThisUpdate, NextUpdate: old.Body.NextUpdate,
		RawTBSRevocationList: old.Body.Raw, Signature: old.Signature.RightAlign(), SignatureAlgorithm: signatureAlgorithm(old.Algorithm.Algorithm)}
	for _, r := range old.Body.Revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: r.SerialNumber})
	}
	return list, nil
}

// signatureAlgorithm returns the algorithm that an identifier stands for (RFC 3279, 4055, 5758 and
// 8410). crypto/x509 does not export its table.
func signatureAlgorithm(id asn1.ObjectIdentifier) x509.SignatureAlgorithm {
	return map[string]x509.SignatureAlgorithm{
		"1.2.840.113549.1.1.5":  x509.SHA1WithRSA,
		"1.2.840.113549.1.1.11": x509.SHA256WithRSA,
		"1.2.840.113549.1.1.12": x509.SHA384WithRSA,
		"1.2.840.113549.1.1.13": x509.SHA512WithRSA,
		"1.2.840.10045.4.1":     x509.ECDSAWithSHA1,
		"1.2.840.10045.4.3.2":   x509.ECDSAWithSHA256,
		"1.2.840.10045.4.3.3":   x509.ECDSAWithSHA384,
		"1.2.840.10045.4.3.4":   x509.ECDSAWithSHA512,
		"1.3.101.112":           x509.PureEd25519,
	}[id.String()]
}

// isSigner reports whether ca has signed list. Names are compared only if the algorithm is not
// supported, because tools encode the same name in different string types.
func isSigner(ca *x509.Certificate, list *x509.RevocationList) bool {
	err := ca.CheckSignature(list.SignatureAlgorithm, list.RawTBSRevocationList, list.Signature)
	if _, insecure := errors.AsType[x509.InsecureAlgorithmError](err); insecure || errors.Is(err, x509.ErrUnsupportedAlgorithm) {
		return bytes.Equal(ca.RawSubject, list.RawIssuer)
	}
	return err == nil
}

// issuerName returns the issuer of a list for messages.
func issuerName(list *x509.RevocationList) string {
	var name pkix.RDNSequence
	if _, err := asn1.Unmarshal(list.RawIssuer, &name); err != nil {
		return "an unreadable name"
	}
	return strconv.Quote(name.String())
}

// Revoked is a set of revoked certificates. The zero value is empty.
type Revoked struct{ set map[revokedID]bool }

type revokedID struct{ issuer, serial string }

// Add adds the certificates that the lists in a file revoke. Each list must be signed by one of cas
// or by a certificate in the file, which serves for an intermediate CA that only clients send.
func (r *Revoked) Add(file []byte, cas []*x509.Certificate) error {
	lists, err := RevocationLists(file)
	if err != nil || len(lists) == 0 {
		return err
	}
	blocks, _ := Blocks(file) // RevocationLists has reported any error
	cas = slices.Clip(cas)
	for i := range blocks {
		if c, _, err := blocks[i].certificate(); err == nil {
			cas = append(cas, c)
		}
	}
	for _, list := range lists {
		signed := false
		for _, ca := range cas {
			if isSigner(ca, list) {
				signed = true
				r.addEntries(list, string(ca.RawSubject)) // in a verified chain, this is the RawIssuer of its certificates
			}
		}
		if !signed {
			return fmt.Errorf("no client CA has signed the list of %s; remove the list, or append the certificate of its CA to the file", issuerName(list))
		}
	}
	return nil
}

func (r *Revoked) addEntries(list *x509.RevocationList, issuer string) {
	if r.set == nil {
		r.set = map[revokedID]bool{}
	}
	for i := range list.RevokedCertificateEntries {
		r.set[revokedID{issuer, list.RevokedCertificateEntries[i].SerialNumber.Text(16)}] = true
	}
}

// LostList names the issuer of a list that the file was has, and the valid file now lacks. It returns "" if there is
// none, or if was no longer fits cas.
func LostList(was, now []byte, cas []*x509.Certificate) string {
	before, _ := RevocationLists(was)
	after, err := RevocationLists(now)
	for _, list := range before {
		isSuccessor := func(l *x509.RevocationList) bool { return bytes.Equal(l.RawIssuer, list.RawIssuer) }
		if err == nil && !slices.ContainsFunc(after, isSuccessor) && new(Revoked).Add(was, cas) == nil {
			return issuerName(list)
		}
	}
	return ""
}

// Len returns the number of certificates.
func (r *Revoked) Len() int { return len(r.set) }

// Check returns an error if every one of a client's verified chains contains a revoked certificate.
func (r *Revoked) Check(chains [][]*x509.Certificate) (err error) {
	for _, chain := range chains {
		i := slices.IndexFunc(chain, func(c *x509.Certificate) bool { return r.set[revokedID{string(c.RawIssuer), c.SerialNumber.Text(16)}] })
		if i < 0 {
			return nil
		}
		err = fmt.Errorf("certificate %q with serial number %X is revoked", chain[i].Subject, chain[i].SerialNumber)
	}
	return err
}
