package main

import (
	"slices"
	"strings"
	"testing"
)

func TestVerdictUsesTheMetricOfTheCase(t *testing.T) {
	flood := Case{Kind: Flooded, Limit: 8}
	for _, c := range []struct {
		about string
		c     Case
		peer  Sample
		roost Sample
		want  string
	}{
		{"at the aim", Case{Goal: Goal{CPU, 0.9, 0.7}}, Sample{CPU: 10}, Sample{CPU: 7}, "aim"},
		{"between aim and must", Case{Goal: Goal{CPU, 0.9, 0.7}}, Sample{CPU: 10}, Sample{CPU: 8}, "must"},
		{"above must", Case{Goal: Goal{CPU, 0.9, 0.7}}, Sample{CPU: 10}, Sample{CPU: 9.1}, "NO"},
		{"cheap because it fails", Case{Goal: Goal{CPU, 0.9, 0.7}}, Sample{CPU: 10}, Sample{CPU: 1, Errors: 1}, "NO"},
		{"wrong bodies", Case{Goal: Goal{CPU, 0.9, 0.7}}, Sample{CPU: 10}, Sample{CPU: 1, Wrong: 1}, "NO"},
		{"no goal", Case{}, Sample{CPU: 10}, Sample{CPU: 1}, "-"},
		{"peer not measured", Case{Goal: Goal{CPU, 0.9, 0.7}}, Sample{}, Sample{CPU: 1}, "-"},
		{"low CPU but high p99", Case{Goal: Goal{P99, 1.1, 0.9}}, Sample{CPU: 10, P99: 10}, Sample{CPU: 1, P99: 12}, "NO"},
		{"memory is absolute", Case{Kind: Idle, Goal: Goal{Memory, 10, 8}}, Sample{Memory: 1024}, Sample{Memory: 9 * 1024}, "must"},
		{"memory of lost connections", Case{Kind: Idle, Goal: Goal{Memory, 10, 8}}, Sample{Memory: 1024}, Sample{Memory: 1, Errors: 1}, "NO"},
		{"undisturbed", Case{Kind: Slow, Goal: Goal{Of: P99}}, Sample{P99: 1}, Sample{P99: 2}, "yes"},
		{"disturbed", Case{Kind: Slow, Goal: Goal{Of: P99}}, Sample{P99: 1}, Sample{P99: 1, Errors: 1}, "NO"},
		{"flood served up to the limit", flood, Sample{Served: 10}, Sample{Requests: 10, Served: 8, Kept: 8, Refused: 1, Closed: 1}, "yes"},
		{"flood served over the limit", flood, Sample{Served: 10}, Sample{Requests: 10, Served: 9, Kept: 9, Refused: 1}, "NO"},
		{"flood loses a connection", flood, Sample{Served: 10}, Sample{Requests: 10, Served: 8, Kept: 7, Refused: 2}, "NO"},
		{"flood leaves clients waiting", flood, Sample{Served: 10}, Sample{Requests: 10, Served: 8, Kept: 8, Silent: 2}, "NO"},
	} {
		c.peer.Requests, c.roost.Requests = max(c.peer.Requests, 1), max(c.roost.Requests, 1)
		r := Result{Case: c.c, Rows: []Row{{Name: "peer", Peer: true, Rounds: []Sample{c.peer}}, {Name: "roost", Rounds: []Sample{c.roost}}}}
		r.settle()
		if vs := r.verdicts(); len(vs) != 1 || vs[0].OK != c.want {
			t.Errorf("%s: verdicts = %+v, want one with OK %q", c.about, vs, c.want)
		}
	}
}

func TestTheSummaryHasOneLineForEachVerdict(t *testing.T) {
	var b strings.Builder
	err := summary(&b, []Verdict{
		{Case: "small", Name: "roost", Peer: "nginx", PeerFigure: "10.00 us", Figure: "6.00 us", Ratio: 0.6, Spread: "0.58..0.63", Goal: Goal{CPU, 0.75, 0.6}, OK: "aim", P50x: 0.5, P99x: 0.7, P999x: 2},
		{Case: "idle", Name: "roost-new", PeerFigure: "-", Figure: "9.00 KiB", Goal: Goal{Memory, 0.6, 0.3}, OK: "NO"},
	})
	const want = `case                    better peer       its     Roost  ratio      spread      must       aim  ok?  p50 x  p99 x  p99.9 x
small            roost        nginx  10.00 us   6.00 us   0.60  0.58..0.63      0.75      0.60  aim   0.50   0.70     2.00
idle memory  roost-new            -         -  9.00 KiB      -           -  0.60 KiB  0.30 KiB   NO      -      -        -
`
	if b.String() != want || err != nil {
		t.Errorf("summary returned %v and wrote:\n%swant:\n%s", err, b.String(), want)
	}
}

func TestBetterPeerOfALatencyCaseHasTheLowerP99(t *testing.T) {
	r := Result{Case: Case{Goal: Goal{Of: P99}}, Rows: []Row{
		{Name: "cheap", Peer: true, Rounds: []Sample{{Requests: 1, CPU: 1, P99: 9}}},
		{Name: "quick", Peer: true, Rounds: []Sample{{Requests: 1, CPU: 9, P99: 1}}},
	}}
	r.settle()
	if r.Better != "quick" {
		t.Errorf("better peer = %q, want quick", r.Better)
	}
}

func TestTheSlowestPeerSetsThePaceOfOpenLoops(t *testing.T) {
	r := Result{Rows: []Row{
		{Peer: true, Median: Sample{RPS: 50}},
		{Peer: true, Median: Sample{RPS: 40}},
		{Peer: true, Median: Sample{RPS: 1}, Invalid: "no affinity"},
		{Median: Sample{RPS: 30}},
	}}
	if got := r.slowest(); got != 40 {
		t.Errorf("slowest() = %g, want 40", got)
	}
	if alone := (&Result{Rows: r.Rows[3:]}); alone.slowest() != 30 {
		t.Errorf("slowest() without a peer = %g, want 30", alone.slowest())
	}
	if got := (&Result{}).slowest(); got != 0 {
		t.Errorf("slowest() without rows = %g, want 0", got)
	}
}

func TestEarlierRoostGetsARatioButNoGoal(t *testing.T) {
	costs := func(us float64) []Sample { return []Sample{{Requests: 1, CPU: us}} }
	r := Result{Case: Case{Goal: Goal{CPU, 0.75, 0.60}},
		Rows: []Row{{Name: "nginx", Peer: true, Rounds: costs(20)}, {Name: "roost", Rounds: costs(10)}, {Name: roostBefore, Rounds: costs(8)}}}
	r.settle()
	vs := r.verdicts()
	if len(vs) != 2 || vs[0].Peer != "nginx" || vs[0].OK != "aim" || vs[1].Peer != roostBefore || vs[1].Ratio != 1.25 {
		t.Errorf("verdicts = %+v, want aim against nginx, then a ratio of 1.25 against %s", vs, roostBefore)
	}
}

func TestEarlierRoostIsComparedOnlyWithTheSameConfiguration(t *testing.T) {
	costs := func(us float64) []Sample { return []Sample{{Requests: 1, CPU: us}} }
	r := Result{Case: Case{Goal: Goal{CPU, 1.3, 1.3}}, Rows: []Row{{Name: "header", Peer: true, Rounds: costs(10)},
		{Name: "conversation", Rounds: costs(11)}, {Name: "json", Rounds: costs(12)}, {Name: roostBefore, Rounds: costs(12)}}}
	r.settle()
	var got []string
	for _, v := range r.verdicts() {
		got = append(got, v.Name+" against "+v.Peer)
	}
	want := []string{"conversation against header", "json against header", "json against " + roostBefore}
	if !slices.Equal(got, want) {
		t.Errorf("verdicts = %q, want %q", got, want)
	}
}

func TestEachGoalAtRestHasItsOwnPeerVerdictAndSpread(t *testing.T) {
	r := Result{Case: Case{Kind: Resting, Goal: Goal{IdleCPU, 0.3, 0.3}, MoreGoals: []Goal{{Wakeups, 5, 5}}}, Rows: []Row{
		{Name: "haproxy", Peer: true, Rounds: []Sample{{IdleCPU: 0.1, Wakeups: 1}, {IdleCPU: 0.1, Wakeups: 1}}},
		{Name: "nginx", Peer: true, Rounds: []Sample{{Wakeups: 2}, {Wakeups: 2}}},
		{Name: "roost", Rounds: []Sample{{IdleCPU: 0.1, Wakeups: 6}, {IdleCPU: 0.3, Wakeups: 8}}},
		{Name: roostBefore, Rounds: []Sample{{IdleCPU: 1, Wakeups: 12}, {IdleCPU: 1, Wakeups: 32}}},
	}}
	r.settle()
	var got []string
	for _, v := range r.verdicts() {
		got = append(got, strings.Join([]string{v.Peer, v.Figure, v.Spread, v.OK}, ", "))
	}
	const want = `nginx, 0.20 ms/s, 0.10..0.30, aim
roost-before, 0.20 ms/s, 0.10..0.30, -
haproxy, 7.0 /s, 6.0..8.0, NO
roost-before, 7.0 /s, 0.25..0.50, -`
	if got := strings.Join(got, "\n"); got != want {
		t.Errorf("verdicts:\n%s\nwant:\n%s", got, want)
	}
}

func TestGrowthIsRelativeToTheSmallerCase(t *testing.T) {
	small := Result{Case: Case{Name: "small", Kind: Resting}, Rows: []Row{{Name: "roost", Rounds: []Sample{{Start: 1, Reload: 1}}}}}
	large := Result{Case: Case{Kind: Resting, Smaller: "small", Goal: Goal{Of: Start}, MoreGoals: []Goal{{Of: Reload}}},
		Rows: []Row{{Name: "roost", Rounds: []Sample{{Start: 4, Reload: 5}}}}}
	if vs := large.growth([]Result{small}); len(vs) != 2 || vs[0].OK != "yes" || vs[1].OK != "NO" || vs[1].Ratio != 5 {
		t.Errorf("growth = %+v, want yes for the start, and NO with a ratio of 5 for the reload", vs)
	}
	if vs := large.growth(nil); vs != nil {
		t.Errorf("growth without the smaller case = %+v, want nil", vs)
	}
}

func TestContextRowGetsNoVerdictAndIsNeverTheBetterPeer(t *testing.T) {
	r := Result{Rows: []Row{{Name: "nginx", Peer: true, Rounds: cpu(20)}, {Name: blindRelay, Context: true, Rounds: cpu(1)}, {Name: "roost", Rounds: cpu(10)}}}
	r.settle()
	var got []string
	for _, v := range r.verdicts() {
		got = append(got, v.Name+" against "+v.Peer)
	}
	// The first is the verdict. The second only shows how far Roost is from the relay.
	const want = "roost against nginx, roost against " + blindRelay
	if got := strings.Join(got, ", "); got != want {
		t.Errorf("verdicts = %s, want %s", got, want)
	}
}
