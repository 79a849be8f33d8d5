//go:build !race

package roost_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"roost/e2e/releasetest"
)

func TestAPIIsCompatibleWithLatestRelease(t *testing.T) {
	old := releasetest.Source(t, releasetest.Latest())
	// The test cache does not see the files that apidiff opens. Listing the directory makes the result depend on them.
	if _, err := os.ReadDir("."); err != nil {
		t.Fatal(err)
	}
	if report := incompatibleChanges(t, old, "."); report != "" {
		t.Errorf("package roost breaks programs written for release %s:\n%sKeep the old declarations, and add new ones beside them.",
			releasetest.Latest(), report)
	}
}

// The second release broke the API in two places, so this test also shows that apidiff detects breaks.
func TestAPIBreaksOfPastReleasesAreInChangelog(t *testing.T) {
	changelog, err := os.ReadFile("CHANGELOG.md")
	if err != nil {
		t.Fatal(err)
	}
	report := incompatibleChanges(t, releasetest.Source(t, releasetest.First), releasetest.Source(t, releasetest.Latest()))
	if report == "" {
		t.Fatal("apidiff missed the known breaks since the first release")
	}
	for line := range strings.Lines(report) {
		name, _, _ := strings.Cut(strings.TrimPrefix(line, "- "), ":")
		if !bytes.Contains(changelog, []byte("`"+name+"`")) {
			t.Errorf("CHANGELOG.md does not name this break: %s", line)
		}
	}
}

// incompatibleChanges compares the packages in two directories, and returns one line for each break. The import paths may differ, as
// they do after "make module".
func incompatibleChanges(t *testing.T, oldDir, newDir string) string {
	t.Helper()
	run := func(dir, name string, args ...string) string {
		t.Helper()
		var stderr bytes.Buffer
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%v: %v\n%s", cmd, err, &stderr)
		}
		return string(out)
	}
	apidiff := filepath.Join(t.TempDir(), "apidiff")
	run(".", "go", "build", "-modfile=tools/go.mod", "-o", apidiff, "golang.org/x/exp/cmd/apidiff")
	oldAPI, newAPI := filepath.Join(t.TempDir(), "old"), filepath.Join(t.TempDir(), "new")
	run(oldDir, apidiff, "-w", oldAPI, ".")
	run(newDir, apidiff, "-w", newAPI, ".")
	return run(".", apidiff, "-incompatible", oldAPI, newAPI)
}
