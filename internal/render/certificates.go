package render

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"

	"roost/internal/core"
)

// Automatic describes the certificates that Roost obtains by ACME.
type Automatic struct {
	Certificates map[string][]AutomaticCertificate // by listener; the default comes first
	// Placeholder is a file with a self-signed certificate and its key. A listener uses it until it
	// has a real one, because the programs reject a TLS listener without any.
	Placeholder string
	Dir         string // directory of Output.Lists
	Thumbprint  string // of the account; "" if the program answers no HTTP-01 challenges
}

// AutomaticCertificate names the file with the key and the chain for one host.
type AutomaticCertificate struct{ Name, File string }

// ListPattern matches the base names of the files in Output.Lists.
const ListPattern = "haproxy-*.list"

// challengePath matches the path of an HTTP-01 challenge, and captures its token. The response
// repeats the token, so only base64url is accepted (RFC 8555, 8.3).
const challengePath = "^/[.]well-known/acme-challenge/([-_A-Za-z0-9]+)$"

// AnswersChallenges reports whether an authority's HTTP-01 requests can arrive at a listener.
func AnswersChallenges(l *core.Listener) bool {
	return l.TLS == nil && l.Service == "" && l.Settings.Protocol == core.ServesHTTP
}

// thumbprint returns the account's thumbprint if l must answer challenges, and otherwise "".
func (m *Machine) thumbprint(l *core.Listener) string {
	if !AnswersChallenges(l) || !isPlain(m.Automatic.Thumbprint, "-_") {
		return ""
	}
	return m.Automatic.Thumbprint
}

// certificate is a certificate that a listener serves.
type certificate struct {
	core.CertFile
	names []string
}

// certificatesOf returns a listener's certificate files, followed by its automatic certificates.
// Agents choose names, so an automatic certificate that cannot be rendered is omitted alone.
func (m *Machine) certificatesOf(w *writer, l *core.Listener) (all []certificate) {
	if l.TLS == nil {
		return nil
	}
	for _, c := range l.TLS.Certificates {
		all = append(all, certificate{c, m.Certified[c.Cert]})
	}
	if l.TLS.ACME == nil {
		return all
	}
	for _, c := range m.Automatic.Certificates[l.Name] {
		if isPath(c.File) && isHost(c.Name) {
			all = append(all, certificate{core.CertFile{Cert: c.File, Key: c.File}, []string{c.Name}})
		} else {
			w.note("", "listener %s: the certificate for %s cannot be rendered", l.Name, c.Name)
		}
	}
	if len(all) == 0 {
		w.comment("", "listener %s has a self-signed certificate until Roost has obtained one", l.Name)
		all = append(all, certificate{CertFile: core.CertFile{Cert: m.Automatic.Placeholder, Key: m.Automatic.Placeholder}})
	}
	return all
}

func arePaths(certs []certificate) bool {
	return !slices.ContainsFunc(certs, func(c certificate) bool { return !isPath(c.Cert) || !isPath(c.Key) })
}

// certificateIndex maps each lower-case name to the first certificate that has it.
type certificateIndex map[string]int

func indexCertificates(certs []certificate) certificateIndex {
	index := certificateIndex{}
	for i, c := range slices.Backward(certs) {
		for _, name := range c.names {
			index[strings.ToLower(name)] = i
		}
	}
	return index
}

func (x certificateIndex) names() []string { return slices.Collect(maps.Keys(x)) }

// of returns the certificate for a lower-case host: an exact match, a wildcard, or else the first.
func (x certificateIndex) of(host string) int {
	if i, ok := x[host]; ok {
		return i
	}
	_, parent, _ := strings.Cut(host, ".")
	return x["*."+parent]
}

// addList adds a crt-list for HAProxy, whose bind lines are limited to 64 words, and returns its
// path. The path depends on the contents, so a file that is rolled back still finds its own list.
func (o *Output) addList(dir string, certs []certificate) string {
	var text bytes.Buffer
	for _, c := range certs {
		text.WriteString(c.Cert + "\n")
	}
	sum := sha256.Sum256(text.Bytes())
	path := dir + "/" + strings.Replace(ListPattern, "*", fmt.Sprintf("%x", sum[:8]), 1)
	if o.Lists == nil {
		o.Lists = map[string][]byte{}
	}
	o.Lists[path] = text.Bytes()
	return path
}
