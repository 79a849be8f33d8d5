package listen

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

func TestAChangedCertificateIsServedAtOnce(t *testing.T) {
	dir := t.TempDir()
	j := newJournal(t)
	file, want := issue(t, dir, "a.example")
	c := openCerts(t, j, file)
	run(t, c)
	address := serve(t, c.TLS(0, core.ClientAuthOff, nil))
	// The watcher's initial check may find the first change. The later ones need a notification.
	for range 3 {
		if got := servedSerial(t, address, "a.example"); got != want {
			t.Fatalf("served serial before the change = %d, want %d", got, want)
		}
		_, want = issue(t, dir, "a.example")
		j.wait("certificate reloaded")
	}
	if got := servedSerial(t, address, "a.example"); got != want {
		t.Fatalf("served serial after the last change = %d, want %d", got, want)
	}
}

func TestABadNewFileLeavesTheOldCertificate(t *testing.T) {
	dir := t.TempDir()
	bad, first := issue(t, filepath.Join(dir, "1"), "a.example")
	other, _ := issue(t, filepath.Join(dir, "2"), "b.example")
	j := newJournal(t)
	c := openCerts(t, j, bad, other)
	run(t, c)
	address := serve(t, c.TLS(0, core.ClientAuthOff, nil))
	before := time.Now()
	// Run reads all files as it starts, and could find one empty that is written in place at that moment.
	write(t, bad.Cert+".new", []byte("half a certif"))
	if err := os.Rename(bad.Cert+".new", bad.Cert); err != nil {
		t.Fatal(err)
	}
	if line := j.wait("changed certificate cannot be used"); !strings.Contains(line, bad.Cert) {
		t.Errorf("the log does not name the file: %s", line)
	}
	if got := servedSerial(t, address, "a.example"); got != first {
		t.Errorf("served serial after the damage = %d, want the old one, %d", got, first)
	}
	stale := awaitStale(t, c, 1)[0]
	if stale.Setting != "certificates" || stale.File != bad.Cert || stale.Since.Before(before) || !strings.Contains(stale.Reason, "neither PEM") {
		t.Errorf("Stale() = %+v, want the certificate %s, stale since the write because it is not PEM", stale, bad.Cert)
	}
	// Other certificates are still reloaded.
	_, want := issue(t, filepath.Join(dir, "2"), "b.example")
	j.wait("certificate reloaded")
	if got := servedSerial(t, address, "b.example"); got != want {
		t.Errorf("served serial for b.example = %d, want %d", got, want)
	}
	if err := os.Remove(bad.Cert); err != nil {
		t.Fatal(err)
	}
	j.wait("no such file")
	_, want = issue(t, filepath.Join(dir, "1"), "a.example")
	j.wait("certificate reloaded")
	if got := servedSerial(t, address, "a.example"); got != want {
		t.Errorf("served serial after the repair = %d, want %d", got, want)
	}
	awaitStale(t, c, 0)
}

// awaitStale waits until n files cannot be used.
func awaitStale(t *testing.T, c *Certs, n int) (stale []core.StaleFile) {
	t.Helper()
	waittest.Within(t, noticeLimit, func() string {
		if stale = c.Stale(); len(stale) != n {
			return fmt.Sprintf("the stale files are %+v, want %d", stale, n)
		}
		return ""
	})
	return stale
}

func TestReloadErrorIsLoggedOnce(t *testing.T) {
	file, _ := issue(t, t.TempDir(), "a.example")
	j := newJournal(t)
	c := openCerts(t, j, file)
	for _, text := range []string{"one", "one", "two"} { // the last one is bad for the same reason
		write(t, file.Cert, []byte(text))
		c.reload()
	}
	if got := len(j.lines); got != 1 {
		t.Errorf("three failed reloads logged %d lines, want 1", got)
	}
	if err := os.Remove(file.Cert); err != nil {
		t.Fatal(err)
	}
	c.reload()
	j.wait("contains neither PEM")
	j.wait("no such file") // a different cause is logged again
}

func TestReplacementCertificateFilesAreWatched(t *testing.T) {
	dir := t.TempDir()
	one, _ := issue(t, filepath.Join(dir, "1"), "a.example")
	two, _ := issue(t, filepath.Join(dir, "2"), "a.example")
	j := newJournal(t)
	c := openCerts(t, j, one)
	run(t, c)
	issue(t, filepath.Join(dir, "1"), "a.example")
	j.wait("certificate reloaded") // the first directory is being watched
	if err := c.Replace(&core.TLS{Certificates: []core.CertFile{two}}); err != nil {
		t.Fatal(err)
	}
	_, want := issue(t, filepath.Join(dir, "2"), "a.example")
	j.wait("certificate reloaded")
	if got := servedSerial(t, serve(t, c.TLS(0, core.ClientAuthOff, nil)), "a.example"); got != want {
		t.Errorf("served serial = %d, want %d", got, want)
	}
}

func TestSessionsResumeAcrossAReload(t *testing.T) {
	for name, version := range map[string]uint16{"TLS 1.2": tls.VersionTLS12, "TLS 1.3": tls.VersionTLS13} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			file, first := issue(t, dir, "a.example")
			j := newJournal(t)
			c := openCerts(t, j, file)
			run(t, c)
			address := serve(t, c.TLS(0, core.ClientAuthOff, nil))
			client := &tls.Config{ServerName: "a.example", MaxVersion: version, ClientSessionCache: tls.NewLRUClientSessionCache(1)}
			for i, resumed := range []bool{false, true, true} {
				if i == 2 {
					issue(t, dir, "a.example")
					j.wait("certificate reloaded")
				}
				state, err := handshake(address, client)
				if err != nil {
					t.Fatal(err)
				}
				if state.DidResume != resumed {
					t.Errorf("handshake %d: resumed %v, want %v", i, state.DidResume, resumed)
				}
				if got := state.PeerCertificates[0].SerialNumber.Int64(); got != first {
					t.Errorf("handshake %d: serial = %d, want the session's original, %d", i, got, first)
				}
			}
		})
	}
}
