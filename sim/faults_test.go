package sim

import (
	"cmp"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// TestPlantedFaultsAreCaught runs the default seeds once for each planted fault. If a fault's file names a seed,
// that seed runs first, and the others only if it passes.
func TestPlantedFaultsAreCaught(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	faults := readFaults(t)
	binary := buildWithFaults(t, faults)
	for _, f := range faults {
		t.Run(f.name, func(t *testing.T) {
			t.Parallel()
			test := testFor(f)
			if f.seed != 0 {
				if failure := firstFailure(t, binary, "", test, f.seed, 1); failure != "" {
					t.Fatalf("the fault's seed fails even without the fault: %s", failure)
				}
				if failure := firstFailure(t, binary, f.name, test, f.seed, 1); failure != "" {
					t.Log(failure)
					return
				}
			}
			failure := firstFailure(t, binary, f.name, test, 1, defaultSeeds)
			if failure == "" {
				t.Fatalf("none of %d seeds catches the fault", defaultSeeds)
			}
			t.Logf("%s\nto skip the search, put this seed on the \"seed N\" line of the fault's file", failure)
		})
	}
}

// fault is a small change to the text of one function.
type fault struct {
	name         string // its path below testdata/faults
	seed         int    // only a hint, because a change to the simulator or the balancer may give the seed another history; 0 if none
	file         string // from the root of the repository
	old, instead string
}

func readFaults(t *testing.T) (faults []fault) {
	t.Helper()
	dir := os.DirFS(filepath.Join("testdata", "faults"))
	err := fs.WalkDir(dir, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		text, err := fs.ReadFile(dir, name)
		if err == nil {
			faults = append(faults, parseFault(t, name, string(text)))
		}
		return err
	})
	if err != nil || len(faults) == 0 {
		t.Fatalf("read testdata/faults: %d faults, error %v; want at least one and no error", len(faults), err)
	}
	return faults
}

func parseFault(t *testing.T, name, text string) fault {
	t.Helper()
	header, rest, ok1 := strings.Cut(text, "-- ")
	file, rest, ok2 := strings.Cut(rest, " --\n")
	old, instead, ok3 := strings.Cut(rest, "-- instead --\n")
	if !ok1 || !ok2 || !ok3 {
		t.Fatalf("%s: a fault needs a file, a text in it, and a replacement", name)
	}
	f := fault{name: name, file: file, old: strings.TrimSuffix(old, "\n"), instead: strings.TrimSuffix(instead, "\n")}
	if _, number, found := strings.Cut(header, "\nseed "); found {
		if f.seed, _ = strconv.Atoi(strings.TrimSpace(number)); f.seed < 1 || !f.hasOrdinarySeed(t) {
			t.Fatalf("%s: seed %q is neither between 1 and %d nor in testdata/group-seeds", name, number, defaultSeeds)
		}
	}
	return f
}

// firstFailure plays n seeds with a fault, or with none if its name is empty. It returns the report of the first seed that fails, or
// "" if all pass.
func firstFailure(t *testing.T, binary, fault, test string, from, n int) string {
	t.Helper()
	cmd := exec.Command(binary, "-test.run=^"+test+"$", "-test.timeout=10m", "-first", "-from", strconv.Itoa(from), "-seeds", strconv.Itoa(n))
	cmd.Env = append(os.Environ(), faultVariable+"="+fault)
	out, err := cmd.CombinedOutput()
	if err == nil {
		return ""
	}
	_, report, found := strings.Cut(string(out), "seed ")
	if !found {
		t.Fatalf("the simulation failed without naming a seed: %v\n%s", err, out)
	}
	report, _, _ = strings.Cut(report, "\n")
	return "seed " + report
}

// hasOrdinarySeed reports whether an ordinary run of the tests plays the fault's seed, and so would catch the fault.
func (f *fault) hasOrdinarySeed(t *testing.T) bool {
	replayed, err := os.ReadFile("testdata/group-seeds")
	if err != nil {
		t.Fatal(err)
	}
	isReplayed := strings.HasPrefix(f.name, "groups/") && strings.Contains("\n"+string(replayed), "\n"+strconv.Itoa(f.seed)+" ")
	return f.seed <= defaultSeeds || isReplayed
}

// testFor returns the test that must catch a fault, which depends on the fault's folder.
func testFor(f fault) string {
	tests := map[string]string{
		"brokers":       "TestBrokerJoins",
		"data":          "TestData",
		"groups":        "TestGroups",
		"outages":       "TestOutages",
		"replacements":  "TestReplacements",
		"short-lives":   "TestShortLives",
		"staying":       "TestStayingGroups",
		"store-outages": "TestStoreOutages",
		"tenants":       "TestTenantMoves",
	}
	return cmp.Or(tests[path.Dir(f.name)], "TestSeeds")
}
