package sim

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestPlantedFaultsAreCaught builds the balancer with one fault after the other, each a small change of its source text, and
// plays the seeds of the ordinary test. A change whose place is gone fails: the fault must find a new one.
// If a fault's file names a seed, that seed is played first, and the others only if it passes.
func TestPlantedFaultsAreCaught(t *testing.T) { testFaults(t, "testdata/faults", "TestSeeds") }

func TestPlantedFaultsOfGroupsAreCaught(t *testing.T) {
	testFaults(t, "testdata/faults/groups", "TestGroups")
}

func testFaults(t *testing.T, dir, test string) {
	if testing.Short() {
		t.Skip("builds the package once for each fault")
	}
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	faults, err := os.ReadDir(dir)
	if err != nil || len(faults) == 0 {
		t.Fatal("no faults:", err)
	}
	for _, fault := range faults {
		if fault.IsDir() {
			continue
		}
		t.Run(fault.Name(), func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(dir, fault.Name())
			binary := buildWithOverlay(t, plant(t, root, path))
			if seed := knownSeed(t, path); seed != 0 {
				if failure := firstFailure(t, binary, test, seed, 1); failure != "" {
					t.Log(failure)
					return
				}
			}
			failure := firstFailure(t, binary, test, 1, defaultSeeds)
			if failure == "" {
				t.Fatalf("none of %d seeds catches the fault", defaultSeeds)
			}
			t.Logf("%s\nto skip the search, put this seed on the \"seed N\" line of %s", failure, path)
		})
	}
}

// buildWithOverlay compiles this package's tests and returns the path of the binary.
func buildWithOverlay(t *testing.T, overlay string) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "sim.test")
	out, err := exec.Command("go", "test", "-c", "-vet=off", "-ldflags=-s -w", "-overlay", overlay, "-o", binary, ".").CombinedOutput()
	if err != nil {
		t.Fatalf("build with the fault: %v\n%s", err, out)
	}
	return binary
}

// knownSeed returns the seed on the fault's "seed N" line, or 0 if there is no such line. The seed is only a hint: a change to the
// simulator or to the balancer may give it another history.
func knownSeed(t *testing.T, fault string) int {
	t.Helper()
	text, err := os.ReadFile(fault)
	if err != nil {
		t.Fatal(err)
	}
	header, _, _ := strings.Cut(string(text), "-- ")
	_, number, found := strings.Cut(header, "\nseed ")
	if !found {
		return 0
	}
	seed, err := strconv.Atoi(strings.TrimSpace(number))
	if err != nil || seed < 1 || seed > defaultSeeds {
		t.Fatalf("%s: seed %q is not between 1 and %d", fault, number, defaultSeeds)
	}
	return seed
}

// firstFailure plays n seeds, starting at from, and returns the report of the first that fails, or "" if all pass.
func firstFailure(t *testing.T, binary, test string, from, n int) string {
	t.Helper()
	out, err := exec.Command(binary, "-test.run=^"+test+"$", "-test.timeout=10m", "-first",
		"-from", strconv.Itoa(from), "-seeds", strconv.Itoa(n)).CombinedOutput()
	if err == nil {
		return ""
	}
	_, report, found := strings.Cut(string(out), "seed ")
	if !found {
		t.Fatalf("failed without naming a seed: %v\n%s", err, out)
	}
	report, _, _ = strings.Cut(report, "\n")
	return "seed " + report
}

// plant writes the changed source and the overlay that puts it in place.
func plant(t *testing.T, root, fault string) (overlay string) {
	t.Helper()
	read := func(path string) string {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	_, rest, ok1 := strings.Cut(read(fault), "-- ")
	file, rest, ok2 := strings.Cut(rest, " --\n")
	old, instead, ok3 := strings.Cut(rest, "-- instead --\n")
	if !ok1 || !ok2 || !ok3 {
		t.Fatal("not a fault: it needs a file, a text there, and what is instead")
	}
	path := filepath.Join(root, filepath.FromSlash(file))
	old, instead = strings.TrimSuffix(old, "\n"), strings.TrimSuffix(instead, "\n")
	source := read(path)
	if strings.Count(source, old) != 1 {
		t.Fatalf("%s has this %d times, not once:\n%s", file, strings.Count(source, old), old)
	}
	dir := t.TempDir()
	changed := filepath.Join(dir, "changed.go")
	text, err := json.Marshal(map[string]map[string]string{"Replace": {path: changed}})
	if err != nil {
		t.Fatal(err)
	}
	overlay = filepath.Join(dir, "overlay.json")
	for name, body := range map[string]string{changed: strings.Replace(source, old, instead, 1), overlay: string(text)} {
		if err := os.WriteFile(name, []byte(body), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return overlay
}
