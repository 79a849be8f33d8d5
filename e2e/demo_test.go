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
// Any pause makes popular functions spread to more nodes, so only the benchmark holds the demo to its figures.
// The tests of internal/cli/demo check the exact counts, with spreading turned off.
func TestDemoPrintsItsSummary(t *testing.T) {
	runDemo(t, "8s")
}

func BenchmarkDemo(b *testing.B) { benchmark(b, func(t testing.TB) { runDemo(t, "20s") }) }

func runDemo(t testing.TB, duration string) {
	out, errs, code := command(t, time.Minute, "", roostBinary(t), "demo", "--for", duration, "--plain")
	if code != 0 {
		t.Fatalf("exit code %d\n%s%s", code, out, errs)
	}
	if !isBenchmark(t) {
		t.Log("\n" + out)
	}
	if strings.Contains(out, "\x1b") {
		t.Error("--plain prints escapes")
	}
	figure := func(pattern string) float64 {
		m := regexp.MustCompile(pattern).FindStringSubmatch(out)
		if m == nil {
			t.Fatalf("no line like %q", pattern)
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
		t.Errorf("cold starts per function until the kill: %v, by round robin %v", roost, robin)
	}
	restarted, home := figure(`cold starts: ([\d,]+) of functions that lost their home`), figure(`lost their home \([\d,]+ of ([\d,]+) were called`)
	if restarted == 0 || home == 0 {
		t.Errorf("%v functions started again, the dead node was home to %v", restarted, home)
	}
	measure(t, "restarts/lost-home", restarted/home, 1)
	measure(t, "other-restarts/lost-home", figure(`never called before, ([\d,]+) of all others`)/home, 0.25)
	failed, calls := figure(`Failed calls: ([\d,]+) of [\d,]+ through Roost`), figure(`Failed calls: [\d,]+ of ([\d,]+) through Roost`)
	measure(t, "failed-calls", failed, 20)
	if failed > calls/20 { // more than can have been in flight on the killed node
		t.Errorf("%v of %v calls failed", failed, calls)
	}
}

// TestReadmeNamesItsCommands keeps the page that a newcomer reads and these tests together.
func TestReadmeNamesItsCommands(t *testing.T) {
	text, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{"\ngo run ./cmd/roost demo --for 20s\n", "\nmake test\n"} {
		if !strings.Contains(string(text), command) {
			t.Errorf("README.md has no line %q", strings.TrimSpace(command))
		}
	}
}
