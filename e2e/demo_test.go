package e2e

import (
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"
)

// TestDemoPrintsItsSummary runs the README's first command for a shorter time and reads its last lines.
// Any stall makes popular functions spread to more nodes, so only the benchmark checks the demo's figures.
// The tests of internal/cli/demo check the exact counts, with spreading turned off.
func TestDemoPrintsItsSummary(t *testing.T) {
	// At this rate the whole run fits into the demo's queue, so a busy machine delays calls but drops none.
	runDemo(t, "--for", "8s", "--rate", "60")
}

func BenchmarkDemo(b *testing.B) { benchmark(b, func(t testing.TB) { runDemo(t, "--for", "20s") }) }

func runDemo(t testing.TB, flags ...string) {
	out, errs, code := command(t, time.Minute, "", roostBinary(t), append([]string{"demo", "--plain"}, flags...)...)
	if code != 0 {
		t.Fatalf("roost demo: exit code %d, want 0\n%s%s", code, out, errs)
	}
	if !isBenchmark(t) {
		t.Log("\n" + out)
	}
	if strings.Contains(out, "\x1b") {
		t.Error("roost demo --plain printed terminal escape sequences")
	}
	figure := func(pattern string) float64 {
		m := regexp.MustCompile(pattern).FindStringSubmatch(out)
		if m == nil {
			t.Fatalf("the output of roost demo has no line that matches %q", pattern)
		}
		f, err := strconv.ParseFloat(strings.ReplaceAll(m[1], ",", ""), 64)
		if err != nil {
			t.Fatal(err)
		}
		return f
	}
	roost := figure(`(?m)^ +Roost +([\d.]+) cold starts per function`)
	robin := figure(`(?m)^ +round robin +([\d.]+) cold starts per function`)
	measure(t, "cold-starts/func", roost, 1.2)
	measure(t, "of-round-robin", roost/robin, 0.5)
	if roost < 1 || roost >= robin {
		t.Errorf("cold starts per function before the kill = %v, want at least 1 and fewer than round robin's %v", roost, robin)
	}
	restarted := figure(`cold starts: ([\d,]+) of functions that lost their home`)
	home := figure(`lost their home \([\d,]+ of ([\d,]+) were called`)
	if restarted == 0 || home == 0 {
		t.Errorf("the killed node was home to %v functions, and %v restarted elsewhere; want both above 0", home, restarted)
	}
	measure(t, "restarts/lost-home", restarted/home, 1)
	measure(t, "other-restarts/lost-home", figure(`never called before, ([\d,]+) of all others`)/home, 0.25)
	failed := figure(`Failed calls: ([\d,]+) of [\d,]+ through Roost`)
	calls := figure(`Failed calls: [\d,]+ of ([\d,]+) through Roost`)
	measure(t, "failed-calls", failed, 20)
	if failed > calls/20 { // more than can have been in flight on the killed node
		t.Errorf("%v of %v calls through Roost failed, want at most 5 %%", failed, calls)
	}
}

// TestReadmeNamesItsCommands checks that the README shows the commands for the demo and the tests.
func TestReadmeNamesItsCommands(t *testing.T) {
	text, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"\nmake demo\n", "\nmake test\n"} {
		if !strings.Contains(string(text), command) {
			t.Errorf("README.md has no line %q", strings.TrimSpace(command))
		}
	}
}
