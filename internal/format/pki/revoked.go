package pki

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"slices"
	"time"
)

// RevocationLists parses the certificate revocation lists in a file, skipping any certificates.
//
// Signatures are not verified: the operator supplies the file, and a list can only lock clients
// out.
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
	list = &x509.RevocationList{RawIssuer: old.Body.Issuer.FullBytes, ThisUpdate: old.Body.ThisUpdate, NextUpdate: old.Body.NextUpdate}
	for _, r := range old.Body.Revoked {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: r.SerialNumber})
	}
	return list, nil
}

// Revoked is a set of revoked certificates. The zero value is empty.
type Revoked struct{ set map[revokedID]bool }

type revokedID struct{ issuer, serial string }

// Add adds the certificates in list to the set.
func (r *Revoked) Add(list *x509.RevocationList) {
	if r.set == nil {
		r.set = map[revokedID]bool{}
	}
	issuer := string(list.RawIssuer)
	for i := range list.RevokedCertificateEntries {
		r.set[revokedID{issuer, list.RevokedCertificateEntries[i].SerialNumber.Text(16)}] = true
	}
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
