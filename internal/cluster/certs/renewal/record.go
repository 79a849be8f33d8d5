// Package renewal decides when automatic certificates are ordered. It also has the formats in which
// they are stored and exchanged.
package renewal

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"
)

// Record holds the certificate of one name, and the state of its orders.
type Record struct {
	Name    string    `json:"name"`
	Updated time.Time `json:"updated"`

	// These describe PEM, so that a start need not parse it. They are empty if PEM is.
	Directory string    `json:"directory,omitempty"` // the authority that issued the certificate
	Account   string    `json:"account,omitempty"`   // URL of the account that ordered it
	Issuer    string    `json:"issuer,omitempty"`
	Obtained  time.Time `json:"obtained,omitzero"`
	NotAfter  time.Time `json:"not_after,omitzero"`
	RenewAt   time.Time `json:"renew_at,omitzero"`

	// An order counts as an attempt before it begins, so that a crash does not reset the backoff.
	Attempts     int       `json:"attempts,omitempty"` // since the last success
	RetryAt      time.Time `json:"retry_at,omitzero"`
	Error        string    `json:"error,omitempty"`
	FailingSince time.Time `json:"failing_since,omitzero"`

	// A stored record may lack these three fields.
	Tried    string               `json:"tried,omitempty"`    // the authority of the attempts
	Settings string               `json:"settings,omitempty"` // Target.Settings of the last attempt
	Pauses   map[string]time.Time `json:"pauses,omitempty"`   // the end of each authority's pause for this name

	PEM []byte `json:"-"` // the private key and the chain
	RSA bool   `json:"-"` // the type of the key in PEM; ECDSA otherwise
}

// MaxRecord limits the size of an encoded record. Chains have about 3 KiB.
const MaxRecord = 64 << 10

const linePrefix = "# "

// Encode returns the record as a PEM file whose first line is a comment with the other fields.
// nginx and HAProxy can use that file.
func (r *Record) Encode() []byte {
	line, err := json.Marshal(r)
	if err != nil {
		panic(err) // only for years beyond 9999, which neither X.509 nor Decode can express
	}
	return append(append(append([]byte(linePrefix), line...), '\n'), r.PEM...)
}

// Decode is the inverse of Encode. It does not check PEM; see Certificate.
func Decode(file []byte) (*Record, error) {
	line, rest, _ := bytes.Cut(file, []byte("\n"))
	line, ok := bytes.CutPrefix(line, []byte(linePrefix))
	if !ok || len(file) > MaxRecord {
		return nil, errors.New("not a certificate record")
	}
	r := &Record{}
	if err := json.Unmarshal(line, r); err != nil {
		return nil, fmt.Errorf("invalid first line: %w", err)
	}
	if !IsName(r.Name) || r.Attempts < 0 || (len(rest) == 0) != r.NotAfter.IsZero() {
		return nil, errors.New("the record is incomplete")
	}
	if len(rest) > 0 {
		r.PEM = rest
		r.RSA = hasRSAKey(rest)
	}
	return r, nil
}

// hasRSAKey reads only the algorithm of the private key, because parsing the key would slow down a
// start with thousands of certificates.
func hasRSAKey(file []byte) bool {
	_, key, _ := bytes.Cut(file, []byte("-----BEGIN PRIVATE KEY-----\n"))
	line, _, _ := bytes.Cut(key, []byte("\n"))
	header, _ := base64.StdEncoding.AppendDecode(nil, line)
	const rsaEncryption = "\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01" // OID 1.2.840.113549.1.1.1 in DER
	return bytes.Contains(header, []byte(rsaEncryption))
}

// Certificate parses PEM, and checks that it is for the record's name.
func (r *Record) Certificate() (tls.Certificate, error) {
	cert, err := tls.X509KeyPair(r.PEM, r.PEM)
	if err == nil {
		err = cert.Leaf.VerifyHostname(r.Name)
	}
	return cert, err
}

// IsName reports whether a certificate can be ordered for name without access to DNS: it is a
// lower-case host name, and neither a wildcard nor an IP address.
func IsName(name string) bool {
	for label := range strings.SplitSeq(name, ".") {
		if label == "" || strings.Trim(label, "abcdefghijklmnopqrstuvwxyz0123456789-_") != "" {
			return false
		}
	}
	return len(name) <= 253 && strings.Trim(name, "0123456789.") != ""
}

// FileName returns the name of the file for a name's record.
func FileName(name string) string {
	const longest = 200 // leaves room for the suffix of a temporary file
	if len(name) > longest {
		sum := sha256.Sum256([]byte(name))
		name = fmt.Sprintf("%s-%x", name[:longest-33], sum[:16])
	}
	return name + ".pem"
}

// Version orders the records of one name. The zero Version precedes all others.
type Version struct {
	Obtained time.Time `json:"obtained,omitzero"`
	Updated  time.Time `json:"updated,omitzero"`
}

// Version returns the version of r, which may be nil.
func (r *Record) Version() Version {
	if r == nil {
		return Version{}
	}
	return Version{r.Obtained, r.Updated}
}

// After reports whether v replaces w. A newer certificate wins over any news about an older one.
func (v Version) After(w Version) bool {
	if !v.Obtained.Equal(w.Obtained) {
		return v.Obtained.After(w.Obtained)
	}
	return v.Updated.After(w.Updated)
}

// next returns a copy of r with a later version, even if the clock is behind that of r's author.
func (r *Record) next(now time.Time) *Record {
	next := *r
	next.Updated = after(now, r.Updated)
	next.Pauses = maps.Clone(r.Pauses)
	maps.DeleteFunc(next.Pauses, func(_ string, end time.Time) bool { return !end.After(now) })
	return &next
}

func after(now, t time.Time) time.Time {
	if now = now.Round(0).UTC(); now.After(t) {
		return now
	}
	return t.Add(time.Millisecond)
}
