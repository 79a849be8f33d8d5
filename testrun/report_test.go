package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const skipAndPass = `{"Action":"output","Package":"m/a","Test":"TestDB","Output":"    a_test.go:3: starting\n"}
{"Action":"output","Package":"m/a","Test":"TestDB","Output":"    a_test.go:4: SKIP: postgres is not installed\n"}
{"Action":"skip","Package":"m/a","Test":"TestDB"}
go: downloading something
{"Action":"output","Package":"m/a","Test":"TestLong","Output":"    a_test.go:9: takes long\n"}
{"Action":"skip","Package":"m/a","Test":"TestLong"}
{"Action":"pass","Package":"m/a","Elapsed":1.5}
{"Action":"pass","Package":"m/a","Test":"TestLong"}
`

func TestSummaryNamesTestsThatNoSuiteRan(t *testing.T) {
	var out strings.Builder
	r := newReport(&out)
	if failed, err := r.read(strings.NewReader(skipAndPass)); failed || err != nil || !r.summarize() {
		t.Fatal(failed, err)
	}
	const want = "ok      1.5s m/a\n\n1 tests and subtests passed, 1 were skipped\n  postgres is not installed\n      a.TestDB\n"
	if out.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &out, want)
	}
}

func TestEveryKindOfFailureIsReportedWithItsOutput(t *testing.T) {
	for name, events := range map[string]string{
		"test":    `{"Action":"output","Package":"a","Test":"T","Output":"cause"}` + "\n" + `{"Action":"fail","Package":"a","Test":"T"}`,
		"timeout": `{"Action":"output","Package":"a","Test":"T","Output":"cause"}` + "\n" + `{"Action":"fail","Package":"a"}`,
		"guard":   `{"Action":"output","Package":"a","Output":"cause"}` + "\n" + `{"Action":"fail","Package":"a"}`,
		"build":   `{"Action":"build-output","ImportPath":"a","Output":"cause"}` + "\n" + `{"Action":"build-fail","ImportPath":"a"}`,
	} {
		var out strings.Builder
		r := newReport(&out)
		if failed, err := r.read(strings.NewReader(events + "\n")); !failed || err != nil || r.summarize() || !strings.HasSuffix(out.String(), "cause") {
			t.Errorf("%s: failed %v, %v\n%s", name, failed, err, &out)
		}
	}
}

func TestCommandThatFailsWithoutEventsIsAnError(t *testing.T) {
	err := newReport(&strings.Builder{}).follow(exec.Command("sh", "-c", "printf 'no %s' module >&2; exit 1"))
	if err == nil || !strings.Contains(err.Error(), "no module") {
		t.Errorf("got %v", err)
	}
}

func TestListedNamesExist(t *testing.T) {
	t.Chdir("..")
	files, _ := filepath.Glob("e2e/*_test.go")
	var source strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		source.Write(text)
	}
	for _, name := range slices.Concat(smokeTests, aloneTests, slowTests) {
		if !strings.Contains(source.String(), "\nfunc "+name+"(") {
			t.Errorf("e2e has no test %s", name)
		}
	}
	dirs, err := packages("")
	if missing := without(slowPackages, dirs); err != nil || len(missing) > 0 {
		t.Errorf("no such packages: %v %v", missing, err)
	}
	if !slices.Contains(dirs, "./.") || slices.Contains(dirs, "./e2e") {
		t.Errorf("want the root package and not e2e: %v", dirs)
	}
}
