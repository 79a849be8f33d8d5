package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// userModule returns the go.mod of a program that imports the module in the folder source.
func userModule(t *testing.T, source string) []byte {
	t.Helper()
	return []byte(mustRun(t, source, "go", "list", "-m", "-f", "module user\ngo {{.GoVersion}}\nrequire {{.Path}} v0.0.0\nreplace {{.Path}} => {{.Dir}}"))
}

// checkout copies the working tree into a new git repository.
func checkout(t *testing.T) string {
	t.Helper()
	if _, err := os.Stat("../.git"); err != nil {
		t.Skip("SKIP: the source is not a git checkout")
	}
	program(t, "make")
	dir := t.TempDir()
	for name := range strings.SplitSeq(mustRun(t, "..", program(t, "git"), "ls-files", "-z", "--cached", "--others", "--exclude-standard"), "\x00") {
		text, err := os.ReadFile(filepath.Join("..", name))
		if name == "" || errors.Is(err, os.ErrNotExist) {
			continue
		}
		to := filepath.Join(dir, name)
		if err := errors.Join(err, os.MkdirAll(filepath.Dir(to), 0o755), os.WriteFile(to, text, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	mustRun(t, dir, "git", "init", "-q")
	return dir
}

// tag commits all files of a checkout, dated 14 November 2023, and tags the commit.
func tag(t *testing.T, dir, version string) {
	t.Helper()
	for _, args := range [][]string{{"add", "-A"}, {"commit", "-qm", version}, {"tag", version}} {
		mustRun(t, dir, "env", append([]string{"GIT_CONFIG_GLOBAL=" + os.DevNull, "GIT_COMMITTER_DATE=1700000000 +0000",
			"git", "-c", "user.name=test", "-c", "user.email=test@example.com", "-c", "gc.auto=0"}, args...)...)
	}
}
