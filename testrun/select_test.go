package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sources returns the text of all files that match a pattern below the top folder.
func sources(t *testing.T, pattern string) string {
	t.Helper()
	files, _ := filepath.Glob(filepath.Join("..", pattern))
	var all strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}

func TestListedNamesExist(t *testing.T) {
	e2e := sources(t, "e2e/*_test.go")
	for _, name := range slices.Concat(smokeTests, qualifyTests, aloneTests, waitingTests, slowTests) {
		if !strings.Contains(e2e, "\nfunc "+name+"(") {
			t.Errorf("e2e has no test %s", name)
		}
	}
	if both := within(waitingTests, aloneTests); len(both) > 0 {
		t.Errorf("%v are in waitingTests and in aloneTests, and so would run twice", both)
	}
	t.Chdir("..")
	dirs, err := packages()
	if missing := without(slices.Concat(slowPackages, sequentialPackages), dirs); err != nil || len(missing) > 0 {
		t.Errorf("the listed packages %v do not exist (error %v)", missing, err)
	}
	if !slices.Contains(dirs, "./.") || slices.Contains(dirs, "./e2e") {
		t.Errorf("packages() = %v, want the root package and not e2e", dirs)
	}
}

func TestEachEndToEndTestIsInOneSuite(t *testing.T) {
	source := sources(t, "e2e/*_test.go")
	var all []string
	for _, m := range regexp.MustCompile(`(?m)^func (Test\w+)\(\w+ \*testing\.T\)`).FindAllStringSubmatch(source, -1) {
		all = append(all, m[1])
	}
	runs := map[string]int{}
	for _, choose := range []lane{smokeLane, endToEndLane, qualifyLane} {
		for _, test := range choose(all) {
			runs[test]++
		}
	}
	for _, test := range all {
		if runs[test] != 1 {
			t.Errorf("%s is in %d suites, want 1", test, runs[test])
		}
	}
}

func TestCIAndQualifyTogetherRunEachSuiteOnce(t *testing.T) {
	makefile := sources(t, "Makefile")
	suitesOf := func(target string) []string {
		m := regexp.MustCompile(`(?m)^` + target + `:.*\n(?:\t.*\n)*?\t.*\./testrun \$\(ARGS\) (.*)`).FindStringSubmatch(makefile)
		if m == nil {
			return nil
		}
		return strings.Fields(m[1])
	}
	var want []string
	for line := range strings.Lines(strings.TrimSpace(suites)) {
		want = append(want, strings.Fields(line)[0])
	}
	want = without(want, []string{"properties"}) // it only repeats tests of the others with another seed
	var got []string
	for _, m := range regexp.MustCompile(`(?m)^phase .* make (\w+)$`).FindAllStringSubmatch(sources(t, ".ci/run"), -1) {
		got = append(got, suitesOf(m[1])...)
	}
	if got = append(got, suitesOf("qualify")...); !slices.Equal(got, want) {
		t.Errorf(".ci/run and make qualify run %v, want %v", got, want)
	}
	if got := suitesOf("test-all"); !slices.Equal(got, want) {
		t.Errorf("make test-all runs %v, want %v", got, want)
	}
}

func TestSequentialPackagesStartNoGoroutine(t *testing.T) {
	starts := regexp.MustCompile(`(?m)^\s*go (func|[\w.]+\()|\.Go\(|AfterFunc\(`)
	for _, dir := range sequentialPackages {
		// These run independent cases side by side, or wait for one with a timeout.
		allowed := map[string]int{"./internal/config": 1, "./sim": 1, "./bench/replay": 1}[dir]
		if found := starts.FindAllString(sources(t, dir+"/*.go"), -1); len(found) != allowed {
			t.Errorf("%s starts goroutines in %d places, want %d; remove it from sequentialPackages", dir, len(found), allowed)
		}
	}
}

// The race suite skips these tests by name, in all packages.
func TestSequentialTestsExistOnlyInTheirPackage(t *testing.T) {
	t.Chdir("..")
	dirs, err := packages()
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir("testrun")
	for _, dir := range dirs {
		source := sources(t, dir+"/*_test.go")
		for owner, names := range sequentialTests {
			for _, name := range names {
				if found := strings.Contains(source, "\nfunc "+name+"("); found != (dir == owner) {
					t.Errorf("%s is listed for %s; found in %s: %t, want %t", name, owner, dir, found, dir == owner)
				}
			}
		}
	}
}

func TestLongTestsFollowsHelpersAndVariables(t *testing.T) {
	dir := t.TempDir()
	const source = `package p
func TestDirect(t *T) { if testing.Short() {} }
func TestByHelper(t *T) { outer() }
func TestByMethod(t *T) { x.size() }
func FuzzByVariable(f *F) { use(cases) }
func TestQuick(t *T) { other() }
func outer() { inner() }
func inner() { testing.Short(); outer() }
func other() { use(command.Short) }
func (x X) size() { inner() }
var cases = map[string]func(){"a": inner}
`
	for extra, want := range map[string]string{
		"":                                "TestDirect TestByHelper TestByMethod FuzzByVariable",
		"func TestMain(m *M) { inner() }": "TestDirect TestByHelper TestByMethod FuzzByVariable TestQuick TestMain",
	} {
		if err := os.WriteFile(filepath.Join(dir, "p_test.go"), []byte(source+extra), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := longTests(dir); err != nil || strings.Join(got, " ") != want {
			t.Errorf("longTests = %v, %v; want %s", got, err, want)
		}
	}
}
