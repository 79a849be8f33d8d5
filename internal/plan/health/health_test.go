package health_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
)

var update = flag.Bool("update", false, "rewrite the transcripts with the actual output")

// Each file in testdata is a transcript. It has a configuration, and then one event per line: the time,
// the event, a bar, and the expected state of the node.
func TestTranscripts(t *testing.T) {
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no transcripts match testdata/*.txt (error: %v)", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			got, err := replay(string(text))
			if err != nil {
				t.Fatal(err)
			}
			if got == string(text) {
				return
			}
			if *update {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
				return
			}
			want := strings.Split(string(text), "\n")
			for i, line := range strings.Split(got, "\n") {
				if i >= len(want) || line != want[i] {
					t.Errorf("%s, line %d:\n got %s\nwant %s", file, i+1, line, want[i])
				}
			}
		})
	}
}

func replay(text string) (string, error) {
	var out strings.Builder
	var cfg core.HealthSettings
	var n health.Node
	for i, line := range strings.Split(strings.TrimSuffix(text, "\n"), "\n") {
		line, _, _ = strings.Cut(line, "|")
		line = strings.TrimRight(line, " ")
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" {
			fmt.Fprintln(&out, line)
			continue
		}
		var err error
		if words[0] == "config" {
			cfg, err = config(words[1:])
			fmt.Fprintln(&out, line)
		} else {
			var state string
			state, err = event(&n, &cfg, line)
			fmt.Fprintf(&out, "%-72s| %s\n", line, state)
		}
		if err != nil {
			return "", fmt.Errorf("line %d: %w", i+1, err)
		}
	}
	return out.String(), nil
}

func config(words []string) (cfg core.HealthSettings, err error) {
	for _, w := range words {
		name, value, _ := strings.Cut(w, "=")
		d, _ := time.ParseDuration(value)
		num, _ := strconv.Atoi(value)
		switch name {
		case "kind":
			cfg.Kind = core.HealthKind(slices.Index([]string{"tcp", "http", "none"}, value))
		case "rise":
			cfg.Rise = num
		case "fall":
			cfg.Fall = num
		case "slowstart":
			cfg.SlowStart = d
		case "burst":
			cfg.Burst = num
		case "eject":
			cfg.Eject = d
		default:
			return cfg, fmt.Errorf("unknown setting %q", name)
		}
	}
	return cfg, nil
}

func event(n *health.Node, cfg *core.HealthSettings, line string) (string, error) {
	line, quoted, _ := strings.Cut(line, `"`)
	reason := strings.TrimSuffix(quoted, `"`)
	words := strings.Fields(line)
	at, err := time.ParseDuration(words[0])
	if err != nil {
		return "", err
	}
	now := mono.Time(start + int64(at))
	var changed bool
	switch what := strings.Join(words[1:min(3, len(words))], " "); {
	case words[1] == "tick":
		changed = n.Tick(cfg, now)
	case what == "probe ok":
		changed = n.Probed(cfg, now, health.Probe{OK: true})
	case what == "probe fail":
		changed = n.Probed(cfg, now, health.Probe{Reason: reason})
	case words[1] == "seen":
		p := health.Passive{LastReason: reason, AtFault: true}
		for _, w := range words[2:] {
			name, value, _ := strings.Cut(w, "=")
			if name == "nobackoff" {
				p.NoBackoff = true
				continue
			}
			if name == "spared" {
				p.AtFault = false
				continue
			}
			to := map[string]*uint64{"connect": &p.ConnectFail, "broken": &p.Broken, "errors": &p.Errors, "good": &p.Good}[name]
			if to == nil {
				return "", fmt.Errorf("unknown counter %q", name)
			}
			*to, err = strconv.ParseUint(value, 10, 64)
			if err != nil {
				return "", err
			}
		}
		changed = n.RequestsEnded(cfg, now, p)
	default:
		return "", fmt.Errorf("unknown event %q", what)
	}
	state := fmt.Sprintf("%s %d", n.State, n.Share(cfg, now))
	if n.Since != 0 {
		state += fmt.Sprintf(" since %v", time.Duration(n.Since-start))
	}
	if changed {
		state += " changed"
	}
	if n.Reason != "" {
		state += " (" + n.Reason + ")"
	}
	return state, nil
}

// start is the time at which transcripts and random histories begin.
const start = 1_790_000_000_000_000_000

func TestRandomEventsKeepInvariants(t *testing.T) {
	for seed := range uint64(3000) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		cfg := core.HealthSettings{
			Kind: core.HealthKind(rnd.IntN(3)), Rise: rnd.IntN(4), Fall: rnd.IntN(4), Burst: rnd.IntN(4),
			SlowStart: time.Duration(rnd.IntN(3)) * 7 * time.Second, Eject: time.Duration(rnd.IntN(3)) * 5 * time.Second,
		}
		var n health.Node
		now := mono.Time(start)
		row := uint64(0) // errors in a row, by the documented approximation
		lastVerdict := n.State
		lastFactor := uint32(1000)
		fails := 0
		passes := 0
		for range 200 {
			now = now.Add(time.Duration(rnd.IntN(3000)) * time.Millisecond)
			before := n.State
			var changed, cause, probed, passed bool
			switch rnd.IntN(5) {
			case 0, 1:
				if cfg.Kind == core.HealthNone {
					continue
				}
				probed = true
				passed = rnd.IntN(3) > 0
				if passed {
					passes = passes + 1
					fails = 0
				} else {
					passes = 0
					fails = fails + 1
				}
				cause = !passed && (before == core.Checking || fails >= cfg.Fall)
				changed = n.Probed(&cfg, now, health.Probe{OK: passed, Reason: "probe"})
			case 2:
				p := health.Passive{ConnectFail: uint64(max(0, rnd.IntN(8)-6)), Broken: uint64(rnd.IntN(2)), Errors: uint64(rnd.IntN(2)), Good: uint64(rnd.IntN(2)),
					AtFault: rnd.IntN(4) > 0}
				if row += p.Broken + p.Errors; p.Good > 0 {
					row = 0
				}
				cause = p.ConnectFail > 0 || (cfg.Burst > 0 && row >= uint64(cfg.Burst) && p.AtFault)
				changed = n.RequestsEnded(&cfg, now, p)
			default:
				changed = n.Tick(&cfg, now)
			}
			factor := n.Share(&cfg, now)
			switch {
			case before != core.Unhealthy && (n.State == core.Unhealthy) != cause:
				t.Fatalf("seed %d: the node went from %v to %v, want unhealthy = %v", seed, before, n.State, cause)
			case n.State == core.Unhealthy && (factor != 0 || n.Reason == ""):
				t.Fatalf("seed %d: unhealthy node has factor %d and reason %q, want 0 and a reason", seed, factor, n.Reason)
			case n.State != core.Unhealthy && (factor < 100 || factor > 1000):
				t.Fatalf("seed %d: %v node has factor %d, want 100 to 1000", seed, n.State, factor)
			case n.State == core.Healthy && n.Reason != "":
				t.Fatalf("seed %d: healthy node has the reason %q, want none", seed, n.Reason)
			case n.State == core.Degraded && !(probed && !passed) && before != core.Degraded:
				t.Fatalf("seed %d: the node went from %v to degraded without a failed probe", seed, before)
			case before == core.Unhealthy && n.State != core.Unhealthy && cfg.Kind != core.HealthNone && passes < cfg.Rise:
				t.Fatalf("seed %d: the node recovered after %d passed probes, want at least %d", seed, passes, cfg.Rise)
			case changed != (n.State != lastVerdict || factor != lastFactor):
				t.Fatalf("seed %d: changed = %v, want %v: state %v with factor %d, previously %v with %d", seed, changed, !changed, n.State, factor, lastVerdict, lastFactor)
			}
			if before == core.Unhealthy && n.State != core.Unhealthy {
				row = 0
			}
			if before != core.Unhealthy && n.State == core.Unhealthy && !probed {
				passes = 0
			}
			lastVerdict = n.State
			lastFactor = factor
		}
		// Without further failures, the node regains its full weight within the longest ejection, the
		// required probes and slow start.
		end := now.Add(32 * cfg.Eject).Add(cfg.SlowStart).Add(10 * time.Second)
		for ; now < end; now = now.Add(time.Second) {
			n.Tick(&cfg, now)
			if cfg.Kind != core.HealthNone {
				n.Probed(&cfg, now, health.Probe{OK: true})
			}
		}
		if n.Tick(&cfg, now); n.Share(&cfg, now) != 1000 {
			t.Fatalf("seed %d: long after the last failure, the node is %v with factor %d, want 1000", seed, n.State, n.Share(&cfg, now))
		}
	}
}

func TestSlowStartOfANewNode(t *testing.T) {
	cfg := &core.HealthSettings{SlowStart: 10 * time.Second}
	var n health.Node
	if n.Warming(cfg, mono.Time(time.Second)) {
		t.Error("a node is warming up although its slow start has not begun")
	}
	n.StartSlowly(start)
	for after, want := range map[time.Duration]uint32{0: 100, 5 * time.Second: 600, 9 * time.Second: 1000} {
		now := mono.Time(start + int64(after))
		if got := n.Share(cfg, now); got != want || n.Warming(cfg, now) != (want < 1000) {
			t.Errorf("after %v: factor %d and Warming = %t, want the factor %d", after, got, n.Warming(cfg, now), want)
		}
	}
	if n.StartSlowly(0); n.Warming(cfg, start) {
		t.Error("the node is warming up after its slow start was ended")
	}
}

func TestRecheckDiscardsOnlyAGoodVerdict(t *testing.T) {
	for ok, want := range map[bool]core.Health{true: core.Checking, false: core.Unhealthy} {
		var n health.Node
		n.Probed(&core.HealthSettings{}, start, health.Probe{OK: ok})
		if n.Recheck(start); n.State != want {
			t.Errorf("after a probe with OK = %t: the node is %v, want %v", ok, n.State, want)
		}
	}
}

func TestSteadyNeedsAFullShareThatWasReported(t *testing.T) {
	cfg := &core.HealthSettings{Fall: 2, SlowStart: 10 * time.Second}
	var n health.Node
	for _, step := range []struct {
		name string
		do   func()
		want bool
	}{
		{"its creation", func() {}, true},
		{"a passed probe", func() { n.Probed(cfg, start, health.Probe{OK: true}) }, true},
		{"Recheck", func() { n.Recheck(start) }, false},
		{"the next tick", func() { n.Tick(cfg, start) }, true},
		{"the first step of slow start", func() { n.StartSlowly(start); n.Tick(cfg, start) }, false},
		{"its end", func() { n.Tick(cfg, mono.Time(start+int64(time.Minute))) }, true},
		{"a failed probe", func() { n.Probed(cfg, mono.Time(start+int64(time.Minute)), health.Probe{}) }, false},
	} {
		if step.do(); n.Steady() != step.want {
			t.Errorf("after %s: Steady = %t, want %t", step.name, n.Steady(), step.want)
		}
	}
}

func TestUnprobedNodeIsHealthyOnlyAfterAGoodResponse(t *testing.T) {
	cfg := &core.HealthSettings{Kind: core.HealthNone, Burst: 5}
	var n health.Node
	if n.RequestsEnded(cfg, start, health.Passive{Errors: 1}); n.State != core.Checking {
		t.Errorf("after an error, the node is %v, want it unchecked", n.State)
	}
	if n.RequestsEnded(cfg, start, health.Passive{Good: 1}); n.State != core.Healthy {
		t.Errorf("after a good response, the node is %v, want it healthy", n.State)
	}
}
