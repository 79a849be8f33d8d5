package listen

import (
	"os"
	"slices"
	"testing"

	"roost/internal/format/pki/pkitest"
)

func TestHalfWrittenCAFileDoesNotHoldUpARevocation(t *testing.T) {
	h := newTLSFiles(t)
	j := newJournal(t)
	write(t, h.file("clients"), h.ca.PEM)
	write(t, h.file("revoked"), h.ca.Revoke(t))
	h.tls.ClientCA = []string{h.file("clients")}
	h.tls.ClientCRL = []string{h.file("revoked")}
	c := h.open(t, j)
	run(t, c)
	first, second := h.ca.Issue(t, nil, "first").Cert, h.ca.Issue(t, nil, "second").Cert
	write(t, h.file("revoked"), h.ca.Revoke(t, first))
	j.wait("revocation lists reloaded") // the files are watched

	f, err := os.Create(h.file("clients"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	write(t, h.file("revoked"), h.ca.Revoke(t, first, second))
	c.reload()
	if n := c.current.Load().revoked.Len(); n != 2 || len(c.Stale()) > 0 {
		t.Errorf("%d certificates are revoked, and the unusable files are %v; want 2 and none", n, c.Stale())
	}
}

func TestRewrittenFileThatHasLostARevocationListWaits(t *testing.T) {
	h := newTLSFiles(t)
	j := newJournal(t)
	other := pkitest.New(t, "other")
	first, second := h.ca.Revoke(t, h.ca.Issue(t, nil, "a").Cert), other.Revoke(t, other.Issue(t, nil, "b").Cert)
	write(t, h.file("clients"), slices.Concat(h.ca.PEM, other.PEM))
	write(t, h.file("revoked"), slices.Concat(first, second))
	h.tls.ClientCA = []string{h.file("clients")}
	h.tls.ClientCRL = []string{h.file("revoked")}
	c := h.open(t, j)
	defer c.watch.Track(nil)
	rewrite := func(name string, wantRevoked, wantWaiting int, parts ...[]byte) {
		t.Helper()
		if err := os.WriteFile(h.file(name), slices.Concat(parts...), 0o600); err != nil {
			t.Fatal(err)
		}
		c.reload()
		if n := c.current.Load().revoked.Len(); n != wantRevoked || len(c.Waiting()) != wantWaiting {
			t.Fatalf("%d certificates are revoked, and %v wait; want %d, and %d files", n, c.Waiting(), wantRevoked, wantWaiting)
		}
	}
	rewrite("revoked", 2, 1, first)
	j.wait("might lift the revocation list of")
	c.Reread()
	rewrite("revoked", 1, 0, first)
	rewrite("revoked", 1, 0, h.ca.Revoke(t), second) // an entry has expired
	rewrite("revoked", 1, 1, h.ca.Revoke(t))
	rewrite("clients", 0, 0, h.ca.PEM) // the list is no longer needed
}
