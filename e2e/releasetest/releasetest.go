// Package releasetest gives compatibility tests the source of earlier releases, from the git
// history.
package releasetest

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// First is the commit of the first release.
const First = "2c95dba"

// All returns the commits of all releases, oldest first. Append each new release here.
func All() []string {
	return []string{First, "ae14ebb", "7803a147", "eb468b0b", "469a57ea", "4b0eedb1", "b52bd514"}
}

// Latest returns the commit of the latest release.
func Latest() string { return All()[len(All())-1] }

// A Set selects releases, so that CI can leave some to make qualify.
type Set string

const (
	Every Set = "all"
	Ends  Set = "ends" // the first and the latest release
)

// Has reports whether the set contains a release.
func (s Set) Has(commit string) bool {
	return s == Every || commit == First || commit == Latest()
}

func (s Set) String() string { return string(s) }

// Set parses the name of a set, for [flag.Value].
func (s *Set) Set(name string) error {
	if !slices.Contains([]Set{Every, Ends}, Set(name)) {
		return fmt.Errorf("want %s or %s", Every, Ends)
	}
	*s = Set(name)
	return nil
}

// Source extracts a release into a temporary directory. It skips the test if the history lacks the
// commit.
func Source(t testing.TB, commit string) (dir string) {
	t.Helper()
	root, dir := checkout(t, commit), t.TempDir()
	archive := filepath.Join(t.TempDir(), "source.tar")
	run(t, root, "git", "archive", "-o", archive, commit)
	run(t, dir, "tar", "-xf", archive)
	return dir
}

// checkout returns the root of the git checkout. It skips the test if there is no checkout that
// contains the commit.
func checkout(t testing.TB, commit string) string {
	t.Helper()
	root, err := exec.Command("git", "rev-parse", "--show-toplevel").Output()
	if err != nil {
		t.Skipf("SKIP: release %s needs git and a git checkout: %v", commit, err)
	}
	if exec.Command("git", "cat-file", "-e", commit+"^{commit}").Run() != nil {
		t.Skipf("SKIP: the git history lacks release %s; in a shallow clone, run git fetch --unshallow", commit)
	}
	return strings.TrimSpace(string(root))
}

func run(t testing.TB, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
}
