// Package releasetest gives compatibility tests the source and the binaries of earlier releases, from the git history.
package releasetest

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// First is the commit of the first release.
const First = "2c95dba"

// All returns the commits of all releases, oldest first. Append each new release here.
func All() []string { return []string{First, "ae14ebb"} }

// Latest returns the commit of the latest release.
func Latest() string { return All()[len(All())-1] }

// commandTimeout allows for a build with cold caches on two busy cores.
const commandTimeout = 10 * time.Minute

// Source extracts a release into a temporary directory. It skips the test if the history lacks the commit.
func Source(t testing.TB, commit string) (dir string) {
	t.Helper()
	root, dir := checkout(t, commit), t.TempDir()
	archive := filepath.Join(t.TempDir(), "source.tar")
	run(t, root, "git", "archive", "-o", archive, commit)
	run(t, dir, "tar", "-xf", archive)
	return dir
}

// Binary returns the path of a release's roost binary. It skips the test if the history lacks the commit.
//
// Binaries are kept in the user's cache directory, under a lock that lets concurrent test processes share one build.
func Binary(t testing.TB, commit string) string {
	t.Helper()
	checkout(t, commit)
	dir := filepath.Join(cacheDir(t), fmt.Sprintf("%s-%s-%s-%s", commit, strings.Fields(runtime.Version())[0], runtime.GOOS, runtime.GOARCH))
	must(t, os.MkdirAll(dir, 0o755))
	lock, err := os.Open(dir)
	must(t, err)
	defer lock.Close()
	must(t, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))

	bin := filepath.Join(dir, "roost-"+commit)
	if _, err := os.Stat(bin); err != nil {
		// Rename it into place, so that an interrupted build leaves no truncated binary.
		run(t, Source(t, commit), "go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", bin+".new", "./cmd/roost")
		must(t, os.Rename(bin+".new", bin))
	}
	return bin
}

// cacheDir falls back to a temporary directory for users without a writable home.
func cacheDir(t testing.TB) string {
	cache, err := os.UserCacheDir()
	dir := filepath.Join(cache, "roost-releases")
	if err != nil || os.MkdirAll(dir, 0o755) != nil {
		return t.TempDir()
	}
	return dir
}

// checkout returns the top directory of the git checkout, or skips the test if there is none with the commit.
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
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
