package deploy

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki"
	"roost/internal/render"
)

// Automatic is the source of the certificates that Roost obtains by ACME.
type Automatic interface {
	// File returns the file with a name's key and chain, or "" if there is none yet. The file may be
	// rewritten at any time, but has a new certificate only if obtained has changed.
	File(name string) (path string, obtained time.Time)
	// Thumbprint identifies the account, or is "" if there is none yet.
	Thumbprint() string
}

// ownDir returns the directory of the files that a rendered file refers to.
func ownDir(cfg *core.Config) string { return filepath.Join(cfg.State, "render") }

// inspectCertificates returns a Machine with only the certificates of r's listeners. source may be
// nil.
func inspectCertificates(cfg *core.Config, r *core.Render, source Automatic) render.Machine {
	m := render.Machine{Certified: certificateNames(cfg), NotLinux: runtime.GOOS != "linux"}
	sum := sha256.New()
	found := false
	for i := range cfg.Listeners {
		l := &cfg.Listeners[i]
		if l.TLS == nil || !slices.Contains(r.Listeners, l.Name) {
			continue
		}
		found = true
		for _, c := range l.TLS.Certificates {
			writeVersions(sum, c.Cert, c.Key)
			if r.Name == core.HAProxy {
				writeVersions(sum, c.Cert+".key")
			}
		}
		writeVersions(sum, slices.Concat(l.TLS.ClientCA, l.TLS.ClientCRL)...)
		if l.TLS.ACME == nil || source == nil {
			continue
		}
		a := &m.Automatic
		if a.Certificates == nil {
			a.Certificates = map[string][]render.AutomaticCertificate{}
			a.Dir = ownDir(cfg)
			a.Placeholder = filepath.Join(a.Dir, "placeholder.pem")
		}
		for _, name := range uncoveredNames(cfg, l, m.Certified) {
			// The file is missing if it could not be saved. The program would reject everything.
			if path, obtained := source.File(name); path != "" && exists(path) {
				a.Certificates[l.Name] = append(a.Certificates[l.Name], render.AutomaticCertificate{Name: name, File: path})
				fmt.Fprintln(sum, name, obtained.UnixNano())
			}
		}
	}
	if found {
		m.TLSVersion = fmt.Sprintf("%x", sum.Sum(nil)[:8])
	}
	if source != nil && answersChallenges(cfg, r) {
		m.Automatic.Thumbprint = source.Thumbprint()
	}
	return m
}

// writeVersions writes bytes that change whenever one of the files does. Often only the program may
// read a key, and then the file's size and modification time stand in for its contents.
func writeVersions(w io.Writer, files ...string) {
	for _, file := range files {
		if text, err := os.ReadFile(file); err == nil {
			w.Write(text)
		} else if info, err := os.Stat(file); err == nil {
			fmt.Fprintln(w, info.Size(), info.ModTime().UnixNano())
		}
	}
}

// uncoveredNames returns the names of a listener that none of its certificate files covers.
// Configured names come first, so that an agent's name does not become the default.
func uncoveredNames(cfg *core.Config, l *core.Listener, certified map[string][]string) []string {
	const configured, announced = 0, 1
	rank := map[string]int{}
	for _, name := range l.TLS.ACME.Names {
		rank[name] = configured
	}
	for _, r := range l.Routes {
		for _, host := range r.Match.Hosts {
			if r.Reply != nil || !cfg.Pools[r.Pool].Announced {
				rank[host] = configured
			} else if _, known := rank[host]; !known {
				rank[host] = announced
			}
		}
	}
	for _, c := range l.TLS.Certificates {
		for _, covered := range certified[c.Cert] {
			maps.DeleteFunc(rank, func(name string, _ int) bool { return pki.Covers(covered, name) })
		}
	}
	return slices.SortedFunc(maps.Keys(rank), func(a, b string) int { return cmp.Or(rank[a]-rank[b], cmp.Compare(a, b)) })
}

// certificateNames returns the DNS names of all certificates, keyed by file. Unreadable files are
// skipped.
func certificateNames(cfg *core.Config) map[string][]string {
	names := map[string][]string{}
	for i := range cfg.Listeners {
		if cfg.Listeners[i].TLS == nil {
			continue
		}
		for _, c := range cfg.Listeners[i].TLS.Certificates {
			text, err := os.ReadFile(c.Cert)
			if err != nil {
				continue
			}
			names[c.Cert] = pki.LeafNames(text)
		}
	}
	return names
}

// CertificatesChanged signals that an automatic certificate or the account has changed. It does not
// block.
func (f *Files) CertificatesChanged() {
	for _, t := range *f.targets.Load() {
		t.certificatesChanged.Store(true)
	}
}

// hasNewCertificates reports whether the certificates or the account differ from those that were
// last rendered. It reads the files only after CertificatesChanged, or once in auditEvery.
func (t *target) hasNewCertificates(cfg *core.Config) bool {
	if !t.certificatesChanged.Swap(false) && time.Since(t.inspectedAt) < auditEvery {
		return false
	}
	t.inspectedAt = time.Now()
	m := inspectCertificates(cfg, &t.conf, t.o.Automatic)
	return m.TLSVersion != t.machine.TLSVersion || m.Automatic.Thumbprint != t.machine.Automatic.Thumbprint
}
