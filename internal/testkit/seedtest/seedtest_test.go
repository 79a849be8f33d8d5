package seedtest

import (
	"flag"
	"os"
	"os/exec"
	"strings"
	"testing"

	_ "pgregory.net/rapid" // registers its flags
)

func TestVariableDeterminesTheNumbers(t *testing.T) {
	first := func(seed string) uint64 {
		t.Setenv(Variable, seed)
		return Rand(t).Uint64()
	}
	for _, c := range []struct {
		a, b string
		same bool
	}{{"7", "7", true}, {"7", "8", false}, {"0", "0", false}} {
		if a, b := first(c.a), first(c.b); (a == b) != c.same {
			t.Errorf("the seeds %s and %s begin with %d and %d; want the same number: %v", c.a, c.b, a, b, c.same)
		}
	}
}

// Rapid reads the variable when a process starts, and makes it the default of a flag.
func TestRapidReadsTheSameVariable(t *testing.T) {
	const seed = "424242"
	if os.Getenv(Variable) == seed {
		if got := flag.Lookup("rapid.seed").DefValue; got != seed {
			t.Errorf("rapid's seed = %s, want %s", got, seed)
		}
		return
	}
	child := exec.Command(os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), Variable+"="+seed)
	if out, err := child.CombinedOutput(); err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Errorf("the test with %s=%s gave %v, want it to pass:\n%s", Variable, seed, err, out)
	}
}
