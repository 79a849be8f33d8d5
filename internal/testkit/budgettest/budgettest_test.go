package budgettest

import (
	"os"
	"os/exec"
	"strings"
	"testing"
)

const resultVariable = "ROOST_TEST_BUDGET_RESULT"

func TestDelegateReportsResultOfChild(t *testing.T) {
	if result := os.Getenv(resultVariable); result != "" {
		if Delegate(t) {
			return
		}
		report := map[string]func(...any){"PASS": t.Log, "FAIL": t.Error, "SKIP": t.Skip}[result]
		report("in the child: " + os.Getenv(childVariable))
		return
	}
	for _, result := range []string{"PASS", "FAIL", "SKIP"} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), resultVariable+"="+result)
		out, err := cmd.CombinedOutput()
		text := string(out)
		if (err != nil) != (result == "FAIL") || !strings.Contains(text, "\n--- "+result) || !strings.Contains(text, "in the child: "+t.Name()) {
			t.Errorf("want %s with the child's message, got %v:\n%s", result, err, text)
		}
	}
}
