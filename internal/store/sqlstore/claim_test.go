package sqlstore

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"roost/internal/store"
)

func TestOnlyOneBalancerCanClaimADatabase(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "new", "roost.db")
	link := filepath.Join(dir, "link.db")
	first, _, err := ClaimFile(t.Context(), path, "the first")
	if err != nil {
		t.Fatal(err)
	}
	s := open(t, path)
	save(t, s, 1)
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{path, link} {
		if c, taken, err := ClaimFile(t.Context(), path, "the second"); !errors.Is(err, store.Locked) || taken != "the first" || c != nil {
			t.Errorf("second ClaimFile(%s) = owner %q, %v; want Locked by the first", path, taken, err)
		}
	}
	wantRevision(t, open(t, path), 1) // reading needs no claim

	first.Release()
	second, _, err := ClaimFile(t.Context(), path, "the second")
	if err != nil {
		t.Fatal(err)
	}
	if err := first.Take(); !errors.Is(err, store.Locked) {
		t.Errorf("Take while another claim is held = %v, want Locked", err)
	}
	second.Release()
	if err := errors.Join(first.Take(), first.Take()); err != nil || Owner(path) != "the first" {
		t.Errorf("Take after the release = %v with owner %q, want nil and the first", err, Owner(path))
	}
	first.Release()
}

func TestClaimIsSkippedInReadOnlyLocation(t *testing.T) {
	t.Parallel()
	if _, _, err := ClaimFile(t.Context(), "/proc/roost.db", "x"); err == nil || errors.Is(err, store.Locked) {
		t.Errorf("ClaimFile in /proc = %v, want an error other than Locked", err)
	}
}
