package e2e

import (
	"path/filepath"
	"strings"
	"testing"

	"roost/e2e/releasetest"
)

// forReleases runs a subtest with the binary of each release that the -releases flag selects. testrun finds the tests for
// make qualify by the name of this function.
func forReleases(t *testing.T, numbers []string, test func(t *testing.T, old string)) {
	for _, number := range numbers {
		if testedReleases.Has(number) {
			t.Run(number, func(t *testing.T) { test(t, releasedBinary(t, number)) })
		}
	}
}

// releasedBinary builds a release from the git history, once for all test processes of a run.
func releasedBinary(t *testing.T, number string) string {
	t.Helper()
	return shared(t, "roost-"+number, func(path string) {
		build := online("CGO_ENABLED=0", "go", "build", "-trimpath", "-buildvcs=false", "-ldflags=-s -w", "-o", path,
			"-gcflags=roost/...=-N -l -dwarf=false", "./cmd/roost") // unoptimized, which compiles faster
		mustRun(t, releasetest.Source(t, number), "env", build...)
	})
}

// by runs a command of the given binary against the balancer, and returns its output.
func (b *balancer) by(t testing.TB, bin string, args ...string) string {
	t.Helper()
	stdout, stderr, code := command(t, 2*patience, "", bin, append(args, "--socket", filepath.Join(b.state, "roost.sock"))...)
	if code != 0 {
		t.Fatalf("%s %s: exit %d\n%s%s", filepath.Base(bin), strings.Join(args, " "), code, stdout, stderr)
	}
	return stdout
}
