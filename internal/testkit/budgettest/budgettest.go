// Package budgettest runs tests of allocation and memory budgets in a process of their own. Go
// counts both for the whole process, so goroutines and garbage of other tests would count too. It
// also suits a test that lowers a limit of the process.
package budgettest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// childVariable holds the name of the test in the process that was started for it.
const childVariable = "ROOST_TEST_BUDGET"

// Delegate runs the calling test in a new process, takes over its result and returns true. In that
// process it returns false. Begin a test with:
//
//	if budgettest.Delegate(t) {
//		return
//	}
func Delegate(t *testing.T) bool {
	t.Helper()
	if name := os.Getenv(childVariable); name != "" && strings.HasPrefix(t.Name()+"/", name+"/") {
		return false
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(t.Name()), "/", "$/^") + "$"
	cmd := exec.CommandContext(t.Context(), self, "-test.v", "-test.run="+pattern, fmt.Sprint("-test.short=", testing.Short()))
	// The race detector would otherwise wait for a second at exit.
	cmd.Env = append(os.Environ(), childVariable+"="+t.Name(), "GORACE=atexit_sleep_ms=0 "+os.Getenv("GORACE"))
	out, err := cmd.CombinedOutput()
	ended := func(result string) bool { return bytes.Contains(out, []byte("--- "+result+": "+t.Name()+" (")) }
	messages := regexp.MustCompile(`(?m)^\s*(=== |--- (PASS|SKIP)|PASS$).*\n`).ReplaceAll(out, nil)
	switch {
	case err == nil && ended("SKIP"):
		t.Skip(string(regexp.MustCompile(`(?m)^\s*\w+\.go:\d+: `).ReplaceAll(bytes.TrimSpace(messages), nil)))
	case err != nil || !ended("PASS"):
		t.Errorf("the test did not pass in its child process: %v\n%s", err, messages)
	case len(messages) > 0:
		t.Logf("%s", messages)
	}
	return true
}
