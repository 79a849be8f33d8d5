package outlier

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

func TestBadNodeBecomesSuspectAndRecovers(t *testing.T) {
	for _, c := range []struct {
		want           string
		warmUp, within float64
		part           float64
		result         core.Result
		took           time.Duration
		keys           []int
	}{
		{"slower", 30, 5, 1, core.Succeeded, 10 * quick, []int{0, 32, 200}},
		{"tried elsewhere", 0, 40, 1, core.Succeeded, 10 * quick, []int{32, 200}},
		{"failed", 30, 5, 0.5, core.Failed, 0, []int{0, 32, 200}},
		{"failed", 30, 10, 0.5, core.Failed, 0, []int{8}},
		{"failed", 0, 2, 1, core.Failed, 0, []int{0, 1, 3, 200}},
		{"failed", 30, 15, 0.3, core.Failed, 0, []int{0, 200}},
		{"abandoned", 0, 5, 1, core.Abandoned, 2 * time.Second, []int{0, 32, 200}},
		{"no response", 30, 10, 1, core.Pending, 0, []int{32, 200}},
	} {
		for _, keys := range c.keys {
			for seed := range uint64(5) {
				f := newFarm(seed, keys)
				f.run(c.warmUp, healthy)
				f.run(c.within, when(f.sometimes(c.part, first), c.result, c.took))
				if got := f.evidence; !strings.Contains(got[0], c.want) || got != [nodes]string{got[0]} {
					t.Errorf("seed %d, %d keys, after %g good seconds: evidence = %q, want %q against only the first node", seed, keys, c.warmUp, got, c.want)
					continue
				}
				f.live[0].InFlight.Store(0)
				f.run(70, healthy)
				if n := f.nodes[0]; n.Evidence != "" || n.Share() != core.WeightOne || !n.Steady() {
					t.Errorf("seed %d, %d keys, %s: after the fault, evidence = %q and share = %d, want none and the full share", seed, keys, c.want, n.Evidence, n.Share())
				}
			}
		}
	}
}

func TestHarmOfAFaultInItsFirstMinute(t *testing.T) {
	for _, c := range []struct {
		keys   int
		part   float64
		result core.Result
		most   float64 // percent of 2,400 calls
	}{
		{200, 0.5, core.Failed, 0.4}, {8, 0.5, core.Failed, 0.6}, {0, 0.3, core.Failed, 0.5}, {3, 1, core.Failed, 0.5},
		{3, 1, core.Abandoned, 0.5}, {200, 1, core.Abandoned, 3}, {200, 1, core.Succeeded, 3.5},
	} {
		bad := 0
		for seed := range uint64(10) {
			f := newFarm(seed, c.keys)
			f.run(20, healthy)
			f.run(60, when(f.sometimes(c.part, first), c.result, 20*quick))
			bad += f.bad
		}
		if got := float64(bad) / 10 / 24; got > c.most {
			t.Errorf("%+v: %.2f %% of the calls are harmed", c, got)
		}
	}
}

func TestBadKeysAndCommonFaultsMakeNoNodeSuspect(t *testing.T) {
	for name, c := range map[string]struct {
		warmUp float64
		part   float64
		where  func(node, key int) bool
		result core.Result
		took   time.Duration
	}{
		"one node has all slow keys":  {0, 1, func(_, key int) bool { return key%nodes == 0 }, core.Succeeded, 80 * quick},
		"three keys of one node fail": {30, 1, func(_, key int) bool { return key%nodes == 0 && key < 3*nodes }, core.Failed, 0},
		"one key fails now and then":  {30, 0.5, func(_, key int) bool { return key == 0 }, core.Failed, 0},
		"one key becomes slow":        {30, 1, func(_, key int) bool { return key == 0 }, core.Succeeded, 80 * quick},
		"all nodes fail":              {30, 1, everywhere, core.Failed, 0},
		"all nodes fail some calls":   {30, 0.1, everywhere, core.Failed, 0},
		"all nodes fail a third":      {30, 0.3, everywhere, core.Failed, 0},
		"one node fails a few calls":  {30, 0.01, first, core.Failed, 0},
		"all nodes are slow":          {30, 1, everywhere, core.Succeeded, 80 * quick},
		"a node is 3 times as slow":   {30, 1, first, core.Succeeded, 3 * quick},
		"a node has some slow calls":  {30, 0.1, first, core.Succeeded, 80 * quick},
		"all nodes hang":              {30, 1, everywhere, core.Pending, 0},
		"clients leave at once":       {30, 1, first, core.Abandoned, time.Millisecond},
	} {
		for seed := range uint64(10) {
			f := newFarm(seed, []int{32, 200}[seed%2])
			f.run(c.warmUp, healthy)
			f.run(120, when(f.sometimes(c.part, c.where), c.result, c.took))
			if f.evidence != [nodes]string{} || f.nodes[0].Share() != core.WeightOne {
				t.Errorf("%s, seed %d: evidence = %q and share = %d, want none and the full share", name, seed, f.evidence, f.nodes[0].Share())
			}
		}
	}
}

func TestColdStartsAndShortPausesAreNoEvidence(t *testing.T) {
	f := newFarm(1, 200)
	f.run(30, healthy)
	f.run(1.5, when(first, core.Succeeded, 20*quick))
	f.run(5, healthy)
	f.nodes[0] = new(Node)
	started := map[int]bool{}
	f.run(60, when(func(node, key int) bool {
		cold := node == 0 && !started[key]
		started[key] = started[key] || cold
		return cold
	}, core.Succeeded, 2*time.Second))
	if f.evidence != [nodes]string{} {
		t.Errorf("evidence = %q, want none", f.evidence)
	}
}

func TestOnlyAbandonedRequestsAreSlowInConversations(t *testing.T) {
	for result, want := range map[core.Result]bool{core.Succeeded: false, core.Pending: false, core.Abandoned: true} {
		for _, warmUp := range []float64{0, 30} {
			f := newFarm(1, 32)
			f.IgnoreSlow = true
			f.run(warmUp, healthy)
			f.run(20, when(first, result, 20*quick))
			if got := f.nodes[0].Share() < core.WeightOne; got != want {
				t.Errorf("result %d after %g s: the share has fallen = %t, want %t", result, warmUp, got, want)
			}
		}
	}
}

// shares returns the first node's successive shares during a run, with the seconds for which each lasted.
func (f *farm) shares(seconds int, respond behavior) (shares []uint32, lasted []float64) {
	for range 10 * seconds {
		f.run(0.1, respond)
		if share := f.nodes[0].Share(); shares == nil || shares[len(shares)-1] != share {
			shares = append(shares, share)
			lasted = append(lasted, 0)
		}
		lasted[len(lasted)-1] += 0.1
	}
	return shares, lasted
}

func TestRestsDoubleUpToALimitAndAreForgotten(t *testing.T) {
	f := newFarm(1, 200)
	f.Rest = 2 * time.Second
	rests := func(seconds int) (all []float64) {
		shares, lasted := f.shares(seconds, when(first, core.Failed, 0))
		for i, share := range shares[:len(shares)-1] {
			if share == 0 {
				all = append(all, math.Round(lasted[i]))
			}
		}
		return all
	}
	if got, want := rests(220), []float64{2, 4, 8, 16, 32, 64, 64}; !slices.Equal(got, want) {
		t.Errorf("rests = %v, want %v", got, want)
	}
	if got, _ := f.shares(100, healthy); !slices.Equal(got, []uint32{0, 63, 126, 252, 504, 1000}) {
		t.Errorf("shares after the fault = %v, want them to double from a sixteenth", got)
	}
	if got := rests(4); !slices.Equal(got, []float64{2}) {
		t.Errorf("rests in a later fault = %v, want 2 s", got)
	}
}

func TestBurstIsTheLeastNumberOfErrors(t *testing.T) {
	for burst, want := range map[int]int{0: 5, 5: 5, 12: 12} {
		f := newFarm(1, 0)
		f.Burst = burst
		errors := 0
		for ; f.suspects() == 0; errors++ {
			f.respond(0, core.Failed, 0, 0)
			f.respond(1, core.Succeeded, 0, 0, 0, 0)
		}
		text := fmt.Sprintf("%d of its last %[1]d requests failed, against 0 of %d at other nodes", want, 3*want-3)
		if errors != want || f.evidence[0] != text {
			t.Errorf("burst %d: suspect after %d errors, with %q; want %d and %q", burst, errors, f.evidence[0], want, text)
		}
	}
}

func TestNodeThatFailsFirstIsClearedWhenTheOthersFollow(t *testing.T) {
	f := newFarm(1, 200)
	f.run(20, healthy)
	for !f.nodes[0].FailsAlone() {
		f.run(0.1, when(first, core.Failed, 0))
	}
	f.run(1, when(everywhere, core.Failed, 0))
	if n := f.nodes[0]; n.FailsAlone() || n.Share() != core.WeightOne || f.suspects() > 0 {
		t.Errorf("FailsAlone = %t, share %d, %d suspects; want false, the full share and none", n.FailsAlone(), n.Share(), f.suspects())
	}
}

func TestAtMostHalfOfTheNodesInServiceAreSuspect(t *testing.T) {
	f := newFarm(1, 0)
	f.run(5, healthy)
	for bad := range nodes - 1 {
		f.run(3, when(func(node, _ int) bool { return node <= bad }, core.Failed, 0))
	}
	if got := f.suspects(); got != 2 {
		t.Errorf("%d of 4 nodes are suspect, want 2", got)
	}
	f.nodes[3].Out = true
	f.tick()
	if got := f.suspects(); got != 1 {
		t.Errorf("%d of 3 nodes are suspect, want 1", got)
	}
}

func TestEjectedNodeKeepsItsEvidence(t *testing.T) {
	f := newFarm(1, 200)
	f.run(20, healthy)
	f.run(2, when(first, core.Failed, 0))
	n := f.nodes[0]
	n.Out = true
	f.tick()
	if !n.FailsAlone() || n.Evidence != "" {
		t.Errorf("out of service: FailsAlone = %t and evidence %q, want true and none", n.FailsAlone(), n.Evidence)
	}
	n.Out = false
	f.tick()
	if n.FailsAlone() || n.Share() != core.WeightOne || f.AtFault(n) {
		t.Errorf("back in service: FailsAlone = %t and share %d, want false and the full share", n.FailsAlone(), n.Share())
	}
	if f.respond(0, core.Failed, 0, 7); n.Share() != 0 {
		t.Errorf("share = %d after one more error, want 0", n.Share())
	}
}

func TestSlowNodeLosesOnlyWhatTheOthersCanAbsorb(t *testing.T) {
	f := newFarm(1, 200)
	f.run(30, healthy)
	if got, _ := f.shares(15, when(first, core.Succeeded, 10*quick)); !slices.Equal(got, []uint32{1000, 500, 250, 125, 63}) {
		t.Errorf("shares beside quick nodes = %v, want them to halve down to a sixteenth", got)
	}
	loaded := func(times time.Duration) behavior {
		return func(node, _ int) core.Sample {
			if node == 0 {
				return core.Sample{Took: 10 * quick}
			}
			return core.Sample{Took: times * quick}
		}
	}
	if f.run(15, loaded(9)); f.nodes[0].Share() != core.WeightOne {
		t.Errorf("share = %d beside nodes that are almost as slow, want the full share", f.nodes[0].Share())
	}
}

func TestSuspectWithoutRequestsReturns(t *testing.T) {
	f := newFarm(1, 200)
	f.run(30, healthy)
	f.run(15, when(first, core.Succeeded, 10*quick))
	began := f.now
	for !f.nodes[0].Steady() {
		f.tick()
	}
	if took := f.now.Sub(began); took < 15*time.Second || took > 22*time.Second {
		t.Errorf("the node had its full share after %v, want four steps of 5 s", took)
	}
}

func TestKeyIsTriedElsewhereAfterThreeFailures(t *testing.T) {
	const key = 7
	for _, elsewhere := range []core.Result{core.Succeeded, core.Failed} {
		f := newFarm(1, 0)
		n := f.nodes[0]
		if f.respond(0, core.Failed, 0, key, key); n.Avoids()[0] != 0 {
			t.Fatal("the node avoids a key after two failures")
		}
		if f.respond(0, core.Failed, 0, key); n.Avoids()[0] != key || n.Steady() {
			t.Fatalf("the node avoids key %d after three failures, want %d", n.Avoids()[0], key)
		}
		f.respond(1, core.Succeeded, 0, key, key)
		if n.FailsAlone() {
			t.Error("the node fails alone after two successes elsewhere, want three")
		}
		f.respond(1, elsewhere, 0, key)
		f.respond(2, core.Succeeded, 0, 8, 9)
		if want := elsewhere == core.Succeeded; n.FailsAlone() != want || (n.Avoids()[0] == key) != want {
			t.Errorf("result %d elsewhere: FailsAlone = %t and Avoids = %d, want both set: %t", elsewhere, n.FailsAlone(), n.Avoids()[0], want)
		}
		if f.respond(0, core.Failed, 0, key, key, key); elsewhere == core.Failed && n.Avoids()[0] != 0 {
			t.Error("a key that fails everywhere is tried again at once")
		}
		for range 310 {
			f.tick()
		}
		if n.Avoids()[0] != 0 {
			t.Error("the node still avoids the key after 31 s")
		}
	}
}

func TestKeyThatFailsOnlyOnOneNodeLeavesItsOtherKeysThere(t *testing.T) {
	f := newFarm(1, 0)
	f.respond(0, core.Failed, 0, 7, 7, 7)
	f.respond(0, core.Succeeded, 0, 1, 2, 3)
	f.respond(1, core.Succeeded, 0, 7, 7, 7, 7, 7, 7, 7, 7)
	if n := f.nodes[0]; n.Avoids()[0] != 7 || n.Evidence != "" {
		t.Errorf("Avoids = %d and evidence %q, want 7 and none", n.Avoids()[0], n.Evidence)
	}
}

func TestKeyCountsAgainOnlyAfterItHasDoneWell(t *testing.T) {
	times := func(n int) []keyload.Tag { return slices.Repeat([]keyload.Tag{7}, n) }
	for name, c := range map[string]struct {
		between func(*farm)
		want    int
	}{
		"nothing":                   {func(*farm) {}, 0},
		"19 successes here":         {func(f *farm) { f.respond(0, core.Succeeded, 0, times(19)...) }, 0},
		"20 successes here":         {func(f *farm) { f.respond(0, core.Succeeded, 0, times(20)...) }, 1},
		"a success elsewhere":       {func(f *farm) { f.respond(1, core.Succeeded, 0, 7) }, 1},
		"a failure there before it": {func(f *farm) { f.respond(1, core.Failed, 0, 7); f.respond(1, core.Succeeded, 0, 7) }, 0},
	} {
		f := newFarm(1, 0)
		f.respond(0, core.Failed, 0, 7)
		c.between(f)
		f.observe(f.nodes[0], core.Sample{Key: 7, Result: core.Failed}, f.now)
		if got := f.nodes[0].taken[failed].bad; got != c.want {
			t.Errorf("after %s: the next error counts %d, want %d", name, got, c.want)
		}
	}
}

func TestAtFaultWithoutOtherNodes(t *testing.T) {
	type keys = []keyload.Tag
	served := keys{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}
	for name, c := range map[string]struct {
		served, elsewhere keys
		idle              time.Duration
		failing           keys
		clients           int
		want              bool
	}{
		"one broken key":                  {served: served, failing: keys{1, 1, 1, 1, 1}, clients: 5},
		"a new key with many clients":     {served: served, failing: keys{21, 21, 21, 21, 21}, clients: 5},
		"four of its keys":                {served: served, failing: keys{1, 2, 3, 4, 4}, clients: 5},
		"new keys of one client":          {served: served, failing: keys{21, 22, 23, 24, 25, 26}, clients: 1},
		"the same in a new pool":          {failing: keys{21, 22, 23, 24, 25, 26}, clients: 1},
		"half of its keys":                {served: served[:4], failing: keys{1, 2}, clients: 1},
		"no key":                          {failing: keys{0, 0, 0, 0, 0}, clients: 5},
		"its one key, in a pool of more":  {elsewhere: keys{2}, failing: keys{1}, clients: 1},
		"two keys, soon after the others": {served: served, idle: 6 * time.Minute, failing: keys{1, 2}, clients: 1},

		"five of its keys":                {served: served, failing: keys{1, 2, 3, 4, 5}, clients: 1, want: true},
		"new keys of five clients":        {served: served, failing: keys{21, 22, 23, 24, 25}, clients: 5, want: true},
		"most of its keys":                {served: served[:3], failing: keys{1, 2}, clients: 1, want: true},
		"the pool's only key":             {served: served[:1], failing: keys{1}, clients: 1, want: true},
		"two keys, long after the others": {served: served, idle: 11 * time.Minute, failing: keys{1, 2}, clients: 1, want: true},
	} {
		f := newFarm(1, 0)
		f.tick()
		f.respond(0, core.Failed, 40, 41, 42) // a good response ends the series
		f.respond(0, core.Succeeded, 0, 0)
		f.respond(0, core.Succeeded, 0, c.served...)
		f.respond(1, core.Succeeded, 0, c.elsewhere...)
		for range c.idle / keyload.SampleEvery {
			f.tick()
		}
		for i, key := range c.failing {
			f.respond(0, core.Failed, uint8(50+i%c.clients), key)
		}
		if got := f.AtFault(f.nodes[0]); got != c.want {
			t.Errorf("%s: AtFault = %t, want %t", name, got, c.want)
		}
	}
}

func TestMemoryOfKeysIsBounded(t *testing.T) {
	for count, limit := range map[int]int{1: minKeys, 4: 3 * keysPerNode, 100: maxKeys} {
		var m keyMemory
		m.setLimit(count)
		for tag := range keyload.Tag(4 * limit) {
			m.put(tag, keyFacts{servedBy: 1, successes: 1})
		}
		for tag := range keyload.Tag(limit) { // an outage
			m.put(tag, keyFacts{failedAt: 1})
		}
		if got := len(m.current) + len(m.previous); got != 2*limit || m.get(keyload.Tag(2*limit)).servedBy != 1 {
			t.Errorf("%d nodes: the memory has %d keys, want the last %d", count, got, 2*limit)
		}
	}
}

func TestSurprise(t *testing.T) {
	for s, want := range map[score]float64{
		{own: tally{5, 0}, others: tally{0, 5}}: 10 * math.Ln2,
		{own: tally{1, 1}, others: tally{3, 3}}: 0,
		{own: tally{5, 0}}:                      0,
	} {
		if got := s.surprise(); math.Abs(got-want) > 1e-9 {
			t.Errorf("surprise of %+v = %g, want %g", s, got, want)
		}
	}
}

func TestKeysReturnWithANodeThatWasOutOfService(t *testing.T) {
	f := newFarm(1, 0)
	n := f.nodes[0]
	f.respond(0, core.Failed, 0, 7, 7, 7)
	if n.Steady() {
		t.Fatal("the node avoids no key after three failures")
	}
	for _, out := range []bool{true, false} {
		n.Out = out
		f.tick()
	}
	if !n.Steady() {
		t.Errorf("the node avoids %v after its return, want no key", n.Avoids())
	}
}

func TestSlowNodeGetsItsKeysBackOnceTheQueueHasMoved(t *testing.T) {
	for inFlight, want := range map[int64]uint32{15: core.WeightOne, 25: leastShare} {
		f := newFarm(1, 200)
		f.run(30, healthy)
		f.run(15, when(first, core.Succeeded, 40*quick))
		for node := range f.live {
			f.live[node].InFlight.Store(10)
		}
		f.live[0].InFlight.Store(inFlight)
		f.run(6, func(node, _ int) core.Sample {
			if node == 0 {
				return core.Sample{Took: 40 * quick}
			}
			return core.Sample{Took: 3 * quick}
		})
		if got := f.nodes[0].Share(); (got >= core.WeightOne/2) != (want == core.WeightOne) {
			t.Errorf("with %d requests in flight beside 10 at slowed nodes, the share is %d, want about %d", inFlight, got, want)
		}
	}
}

func TestSessionsThatHaveLeftDoNotExcuseTheirFormerNode(t *testing.T) {
	for name, c := range map[string]struct{ keysStay, left, recovered, atFault bool }{
		"sessions that have left":           {keysStay: true, left: true, atFault: true},
		"the node has recovered since":      {keysStay: true, left: true, recovered: true},
		"sessions that are only idle":       {keysStay: true},
		"keys of a cache, which can return": {left: true},
	} {
		f := newFarm(1, 0)
		f.KeysStay = c.keysStay
		n := f.nodes[0]
		f.respond(0, core.Succeeded, 1, 1, 2, 3, 4, 5, 6, 7, 8)
		f.respond(0, core.Failed, 1, 1, 2, 3, 4, 5, 6, 7, 8)
		n.Out = true
		f.tick()
		if c.left {
			f.respond(1, core.Succeeded, 1, 1, 2, 3, 4, 5, 6)
		}
		n.Out = false
		f.tick()
		if c.recovered {
			f.respond(0, core.Succeeded, 1, 9)
		}
		f.respond(0, core.Failed, 1, 7, 8, 7, 8, 7)
		if got := f.AtFault(n); got != c.atFault {
			t.Errorf("%s: AtFault() = %t, want %t", name, got, c.atFault)
		}
	}
}

func TestFewFailingSessionsAreNamedAndDoNotConvictTheirNode(t *testing.T) {
	f := newFarm(1, 0)
	f.KeysStay = true
	n := f.nodes[0]
	f.respond(0, core.Succeeded, 1, 1, 2, 3, 4, 5, 6, 7, 8)
	for began := f.now; f.now.Sub(began) < 35*time.Second; f.tick() {
		f.respond(0, core.Failed, 1, 7, 8)
	}
	if keys := f.FailingSessions(n); f.AtFault(n) || !keys.Has(7) || !keys.Has(8) || keys.Has(1) {
		t.Errorf("AtFault() = %t and FailingSessions() = %v, want false and the keys 7 and 8", f.AtFault(n), keys)
	}
	f.respond(0, core.Succeeded, 1, 1)
	f.tick()
	if keys := f.FailingSessions(n); keys != nil {
		t.Errorf("FailingSessions() = %v after a good response, want nil", keys)
	}
}

func TestColdStartsAfterAnOutageAreNoSlowness(t *testing.T) {
	for name, c := range map[string]struct{ out, lateChecks, suspected bool }{
		"restarted":               {out: true},
		"in service":              {suspected: true},
		"too slow for its checks": {out: true, lateChecks: true, suspected: true},
	} {
		f := newFarm(1, 600)
		f.run(120, healthy)
		f.nodes[0].Out = c.out
		f.nodes[0].LateChecks = c.lateChecks
		f.tick()
		f.nodes[0].Out = false
		warm := map[int]bool{}
		isCold := func(node, key int) bool {
			cold := node == 0 && !warm[key]
			warm[key] = warm[key] || node == 0
			return cold
		}
		f.run(20, when(isCold, core.Succeeded, 10*quick))
		if got := f.evidence[0] != ""; got != c.suspected {
			t.Errorf("%s: suspected = %v, want %v", name, got, c.suspected)
		}
	}
}
