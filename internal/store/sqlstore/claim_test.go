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
	path, link := filepath.Join(dir, "new", "roost.db"), filepath.Join(dir, "link.db")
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
			t.Errorf("%s: %v, taken by %q", path, err, taken)
		}
	}
	stands(t, open(t, path), 1) // whoever only looks needs no claim

	first.Release()
	second, _, err := ClaimFile(t.Context(), path, "the second")
	if err != nil {
		t.Fatal(err)
	}
	if err := first.Take(); !errors.Is(err, store.Locked) {
		t.Errorf("the first takes it back: %v", err)
	}
	second.Release()
	if err := errors.Join(first.Take(), first.Take()); err != nil || Owner(path) != "the first" {
		t.Errorf("%v, and it is that of %q", err, Owner(path))
	}
	first.Release()
}

func TestClaimIsSkippedInReadOnlyLocation(t *testing.T) {
	t.Parallel()
	if _, _, err := ClaimFile(t.Context(), "/proc/roost.db", "x"); err == nil || errors.Is(err, store.Locked) {
		t.Errorf("%v", err)
	}
}
