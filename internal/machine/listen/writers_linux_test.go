package listen

import (
	"os"
	"testing"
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
