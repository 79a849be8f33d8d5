package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// playScene returns the mean result of each rule.
func playScene(t *testing.T, dir, spec string, balancers, seeds int, rules ...string) (results []result) {
	t.Helper()
	sc, err := loadScene(dir, spec)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range rules {
		r, err := parseRule(name)
		if err != nil {
			t.Fatal(err)
		}
		m, err := average(sc, r, balancers, seeds)
		if err != nil {
			t.Fatal(err)
		}
		results = append(results, m)
	}
	return results
}

func atMost(t *testing.T, spec string, balancers int, what string, got, most float64) {
	t.Helper()
	t.Logf("%s, %d balancers: %s %.3f", spec, balancers, what, got)
	if !(got <= most) {
		t.Errorf("%s, %d balancers: %s is %.3f, want at most %.3f", spec, balancers, what, got, most)
	}
}

func TestGeneratedFunctionsBeatHAProxy(t *testing.T) {
	for _, n := range []int{1, 3} {
		r := playScene(t, "", generatedFunctions, n, 1, "roost", "haproxy")
		atMost(t, generatedFunctions, n, "the ratio of cold starts to HAProxy's", r[0].misses/r[1].misses, 0.5)
		atMost(t, generatedFunctions, n, "the ratio of load to HAProxy's", r[0].load/r[1].load, 1)
		atMost(t, generatedFunctions, n, "the ratio of delay to HAProxy's", r[0].meanDelay/r[1].meanDelay, 1)
	}
}

func TestSharedLoadsDoNoHarm(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	const spec = generatedAPI + ":rate=1000:duration=0.3:join=100"
	r := playScene(t, "", spec, 8, 1, "roost:loss=1", "roost", "roost:late=1", "roost:loss=0.5", "roost:old=2:loss=1", "roost:old=2")
	for i, name := range []string{"load", "load with late reports", "load with lost reports"} {
		atMost(t, spec, 8, name, r[i+1].load, r[0].load)
		atMost(t, spec, 8, name+", in the worst second", r[i+1].worstSecond, 1.5) // a flooded node has 2 to 4
	}
	atMost(t, spec, 8, "load beside old balancers", r[5].load, r[4].load)
}

// publicTraces returns the folder of the traces, which are not part of the project.
func publicTraces(t *testing.T) string {
	t.Helper()
	dir := os.Getenv("ROOST_TRACES")
	if dir == "" {
		t.Skip("SKIP: $ROOST_TRACES names no folder with traces")
	}
	return dir
}

// TestPublishedTraces checks the goals for the functions and caches in docs/benchmarks.md.
func TestPublishedTraces(t *testing.T) {
	dir := publicTraces(t)
	const free = 1000 // no goal
	for _, goal := range []struct {
		spec, base          string
		balancers           []int
		misses, load, delay float64 // relative to base
	}{
		{"azure-a:minutes=120", "haproxy", []int{1, 3}, 0.4, 1.15, 1.1},
		{"azure-a:minutes=120", "haproxy", []int{8}, free, free, 1.4},
		{"azure-a:minutes=120:nodes=2", "haproxy", []int{1, 3}, 1, 1, 1},
		{"azure-a:minutes=120:nodes=4", "haproxy", []int{1, 3}, 1, 1, 1},
		{"azure-c:nodes=32", "haproxy", []int{1, 3}, 0.65, 1, 1},
		{"web12", "roost:spread=off", []int{1, 3}, 1.12, 0.99, free},
		{"orm-busy", "roost:spread=off", []int{1, 3}, 1.12, 0.99, free},
		{"agents-a:seats=20", "roost:spread=off", []int{1, 3}, 1.1, free, free},
	} {
		for _, n := range goal.balancers {
			r := playScene(t, dir, goal.spec, n, 3, "roost", goal.base)
			atMost(t, goal.spec, n, "the ratio of misses to "+goal.base, r[0].misses/r[1].misses, goal.misses)
			atMost(t, goal.spec, n, "the ratio of load to "+goal.base, r[0].load/r[1].load, goal.load)
			atMost(t, goal.spec, n, "the ratio of delay to "+goal.base, r[0].meanDelay/r[1].meanDelay, goal.delay)
			if strings.HasPrefix(goal.spec, "azure-c") {
				atMost(t, goal.spec, n, "load", r[0].load, 1.1)
			}
		}
	}
}

func sampleTraces() map[string]string {
	return map[string]string{
		"f.fn":    "128 1,2,3,4,5,6,7 " + strings.Repeat("2,", minutesPerDay-1) + "2\n",
		"k.keys":  strings.Repeat("1\n2\n3\n", 100),
		"c.llm":   "0 0 1000 10 0-1\n0 100000 1500 10 0-2\n1 200000 600 10 0,3\n",
		"a.turns": "0 60000 1000 10 0-1\n0 60000 1500 10 0-2\n",
	}
}

func writeTraces(t *testing.T, traces map[string]string) (dir string) {
	dir = t.TempDir()
	for name, text := range traces {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestAllTracesArePlayedDespiteBOMAndCRLF(t *testing.T) {
	output := func(traces map[string]string) string {
		var out bytes.Buffer
		if err := run([]string{"-traces", writeTraces(t, traces), "-seeds", "1", "-balancers", "1", "-rules", "roost"}, &out); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	clean := output(sampleTraces())
	saved := sampleTraces()
	if n := strings.Count(clean, "\nroost "); n != 4 {
		t.Errorf("the output has %d results, want 4:\n%s", n, clean)
	}
	for name, text := range saved {
		saved[name] = "\ufeff" + strings.ReplaceAll(text, "\n", " \r\n") + "\r\n"
	}
	if got := output(saved); got != clean {
		t.Errorf("output for traces with a byte order mark and CRLF:\n%s\nwant the same as without:\n%s", got, clean)
	}
}

func TestInvalidInputIsReported(t *testing.T) {
	dir := writeTraces(t, map[string]string{"bad.keys": "1\n\nx\n", "short.fn": "1 1,2 3\n", "empty.llm": ""})
	for args, want := range map[string]string{
		"bad":                 `bad.keys: line 3: "x" is not a whole number`,
		"short":               "line 1: field 2 has 2 numbers, want 7",
		"empty":               "the trace is empty",
		"other":               "no trace named other",
		"functions:node=4":    `unknown option "node"`,
		"functions:nodes=1":   "option nodes=1: want a number from 2",
		"-rules nginx":        "want haproxy, hash, llmd, oracle, roost or roundrobin",
		"-rules roost:spread": "want on or off",
	} {
		if err := run(append([]string{"-traces", dir}, strings.Fields(args)...), &bytes.Buffer{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("run(%q) = %v, want an error with %q", args, err, want)
		}
	}
}

func FuzzTrace(f *testing.F) {
	for name, text := range sampleTraces() {
		f.Add(name, text)
	}
	f.Fuzz(func(t *testing.T, name, text string) {
		read := readerOf(name)
		if read == nil {
			return
		}
		_, o := parseOptions("")
		sc, err := read(strings.NewReader(text), o)
		if err != nil {
			return
		}
		for i, a := range sc.arrivals {
			if a.key < 0 || a.key >= sc.keys || !(a.at >= 0) || (i > 0 && a.at < sc.arrivals[i-1].at) {
				t.Fatalf("request %d = %+v, want a key below %d and a nonnegative time that is not before the previous one", i, a, sc.keys)
			}
		}
	})
}

// TestPublishedConversations checks the goals in docs/benchmarks.md.
func TestPublishedConversations(t *testing.T) {
	dir := publicTraces(t)
	const agents, chat, remembering = "agents-a:seats=20", "chat:speed=1.5:jitter=3:prefix=2", "roost:remember=600"
	const overloaded = "agents-a:seats=24:slots=6"
	for _, n := range []int{1, 3} {
		r := playScene(t, dir, agents, n, 5, remembering, "oracle")
		atMost(t, agents, n, "the ratio of prefilled tokens to the oracle's", r[0].misses/r[1].misses, 1.2)
		atMost(t, agents, n, "the ratio of the oracle's turns to ours", r[1].requests/r[0].requests, 1/0.95)
		r = playScene(t, dir, chat, n, 5, remembering, "oracle", "llmd")
		atMost(t, chat, n, "the ratio of prefilled tokens to the oracle's", r[0].misses/r[1].misses, 1)
		atMost(t, chat, n, "load", r[0].load, 1.25)
		atMost(t, chat, n, "the ratio of first-token latency to llmd's", r[0].meanDelay/r[2].meanDelay, 1.05)
		r = playScene(t, dir, overloaded, n, 5, remembering, "roost", "hash")
		atMost(t, overloaded, n, "the ratio of first-token latency to the better of the others'", r[0].meanDelay/min(r[1].meanDelay, r[2].meanDelay), 1)
	}
}

func TestWaitingForItsNodeBeatsBothScatteringAndHashing(t *testing.T) {
	var trace strings.Builder
	for c := range 40 {
		for turn := range 30 {
			blocks := 20 + c + turn
			fmt.Fprintf(&trace, "%d 4000 %d 200 %d-%d\n", c, blocks*blockTokens, 100*c, 100*c+blocks-1)
		}
	}
	const spec = "a:nodes=4:seats=8:slots=4:mem=0.4"
	r := playScene(t, writeTraces(t, map[string]string{"a.turns": trace.String()}), spec, 1, 1, "roost:remember=600", "roost", "hash")
	atMost(t, spec, 1, "the ratio of first-token latency to a cache's", r[0].meanDelay/r[1].meanDelay, 0.5)
	atMost(t, spec, 1, "the ratio of first-token latency to hashing's", r[0].meanDelay/r[2].meanDelay, 1)
}

func TestRememberedConversationsAreBalancedAndStay(t *testing.T) {
	var trace strings.Builder
	for turn := range 5 { // 300 conversations, of which every tenth is long
		for c := range 300 {
			blocks := 2 + turn + 60*max(1-c%10, 0)
			fmt.Fprintf(&trace, "%d %d %d 200 %d-%d\n", c, 400*c+20_000*turn, blocks*blockTokens, 100*c, 100*c+blocks-1)
		}
	}
	dir := writeTraces(t, map[string]string{"c.llm": trace.String()})
	r := playScene(t, dir, "c", 3, 1, "roost:remember=600:loss=0.2", "roost", "oracle", "llmd")
	atMost(t, "c", 3, "nodes per key", r[0].nodesPerKey, 1.02)
	atMost(t, "c", 3, "the ratio of load to the table's", r[0].load/r[1].load, 1)
	atMost(t, "c", 3, "the ratio of prefilled tokens to the oracle's", r[0].misses/r[2].misses, 1.05)
	atMost(t, "c", 3, "the ratio of prefilled tokens to llmd's", r[0].misses/r[3].misses, 0.8)
}
