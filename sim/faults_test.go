package sim

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestPlantedFaultsAreCaught builds the balancer with one fault after the other, each a small change of its source text, and
// plays the seeds of the ordinary test. A change whose place is gone fails: the fault must find a new one.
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
			overlay := plant(t, root, filepath.Join(dir, fault.Name()))
			out, err := exec.Command("go", "test", "-overlay", overlay, "-run", "^"+test+"$", ".", "-args", "-first").CombinedOutput()
			if err == nil {
				t.Fatalf("nobody notices: %s", out)
			}
			_, what, found := strings.Cut(string(out), "seed ")
			if !found {
				t.Fatalf("%s", out)
			}
			what, _, _ = strings.Cut(what, "\n")
			t.Log("seed", what)
		})
	}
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
