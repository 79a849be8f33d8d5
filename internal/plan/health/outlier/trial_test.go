package outlier

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

// add gives a node one sample for each key, each in a tick of its own.
func (f *farm) add(node int, result core.Result, took time.Duration, keys ...keyload.Tag) {
	for _, key := range keys {
		f.live[node].Samples.Add(core.Sample{Key: key, Result: result, Took: took})
		f.tick()
	}
}

func (f *farm) wait(d time.Duration) {
	for range d / keyload.SampleEvery {
		f.tick()
	}
}

func TestHungNodeWithThreePathsCostsAtMostSevenRequests(t *testing.T) {
	for onFirst, want := range map[int]int{1: 3, 2: 6, 3: 7} {
		f := newFarm(1, 3*nodes)
		paths := append([]int{0, nodes, 2 * nodes}[:onFirst:onFirst], 1, 2)[:3]
		for i, key := range slices.Repeat(paths, 13) {
			f.send(key, when(func(node, _ int) bool { return node == 0 && i >= 9 }, core.Abandoned, time.Second))
			f.wait(500 * time.Millisecond)
		}
		if f.bad != want || f.nodes[0].FailsAlone() {
			t.Errorf("%d paths on the node: %d requests were abandoned and FailsAlone = %t, want %d and false", onFirst, f.bad, f.nodes[0].FailsAlone(), want)
		}
	}
}

func TestTrialsOfANodeAreLimited(t *testing.T) {
	for result, want := range map[core.Result]core.AvoidedKeys{core.Failed: {1}, core.Abandoned: {1, 2, 3}} {
		f := newFarm(1, 0)
		f.respond(1, core.Succeeded, 0, 1, 2, 3, 4)
		f.wait(time.Second)
		n := f.nodes[0]
		if f.add(0, result, time.Second, 0, 0, 0, 1, 1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4); n.Avoids() != want {
			t.Errorf("result %d: Avoids = %v, want %v", result, n.Avoids(), want)
		}
		if f.wait(28 * time.Second); n.Avoids() != want {
			t.Errorf("result %d: Avoids = %v after 28 s, want still %v", result, n.Avoids(), want)
		}
		f.wait(3 * time.Second)
		if f.add(0, result, time.Second, 1); n.Avoids() != (core.AvoidedKeys{1}) {
			t.Errorf("result %d: Avoids = %v after another failure, want only that key", result, n.Avoids())
		}
	}
}

func TestKeyStaysAtANodeThatServesMostRequests(t *testing.T) {
	for _, result := range []core.Result{core.Failed, core.Abandoned} {
		f := newFarm(1, 0)
		for range 10 {
			f.respond(0, core.Succeeded, 0, 1, 2, 3, 4, 5, 6, 7, 8)
			f.add(0, result, time.Second, 9)
		}
		if !f.nodes[0].Steady() {
			t.Errorf("result %d: Avoids = %v, want no key", result, f.nodes[0].Avoids())
		}
	}
}

func TestTrialNeedsAsManySuccessesAsTheKeyHadRequests(t *testing.T) {
	f := newFarm(1, 0)
	f.respond(0, core.Succeeded, 0, 7, 7, 7)
	for range 3 {
		f.respond(0, core.Failed, 0, 7, 7)
		f.respond(0, core.Succeeded, 0, 7)
	}
	n := f.nodes[0]
	if got := n.keyTrials[0].left; got != 4 {
		t.Fatalf("the key needs %d successes, want the 4 requests from its first failure to its third", got)
	}
	f.respond(1, core.Succeeded, 0, slices.Repeat([]keyload.Tag{7}, 12)...)
	if got := n.scores[failed].own.bad; got != 1+minBad {
		t.Errorf("%d errors count against the node, want its first and %d more", got, minBad)
	}
}

func TestNodeDoesNotFailAloneOnceAllKnownKeysFail(t *testing.T) {
	f := newFarm(1, 32)
	f.run(10, healthy)
	for range 20 { // all sessions stay on their nodes
		for key, tag := range f.tags {
			s := core.Sample{Key: tag, Took: quick}
			if key%nodes == 0 {
				s.Result = core.Failed
			}
			f.live[key%nodes].Samples.Add(s)
		}
		f.tick()
	}
	if !f.nodes[0].FailsAlone() {
		t.Fatal("the node does not fail alone while the others serve")
	}
	for range 30 {
		for key, tag := range f.tags {
			f.live[key%nodes].Samples.Add(core.Sample{Key: tag, Result: core.Failed})
		}
		f.tick()
	}
	if f.nodes[0].FailsAlone() {
		t.Error("the node still fails alone after all have failed for 3 s")
	}
}

func TestLoneNodeIsAtFaultThroughoutAnOutage(t *testing.T) {
	f := newFarm(1, 200)
	f.nodes = f.nodes[:1]
	f.respond(0, core.Succeeded, 0, f.tags...)
	n := f.nodes[0]
	for ejection := range 3 {
		if f.respond(0, core.Failed, 1, f.tags...); !f.AtFault(n) {
			t.Fatalf("after %d ejections, the node is not at fault although it fails all keys that it served", ejection)
		}
		n.Out = true
		f.tick()
		n.Out = false
		if f.tick(); f.AtFault(n) {
			t.Fatal("the node is at fault before its first error")
		}
	}
}

func TestAnsweredStreamsAreNotPending(t *testing.T) {
	f := newFarm(1, 32)
	f.run(10, healthy)
	f.live[0].InFlight.Store(100)
	for range 10 {
		for key := 0; key < len(f.tags); key += nodes {
			f.live[0].Samples.NoteSent(f.tags[key])
		}
		f.respond(1, core.Succeeded, 0, 1, 2, 3)
		for _, tag := range f.tags {
			f.live[0].Samples.NoteAnswered(tag)
		}
		f.respond(1, core.Succeeded, 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10)
	}
	if n := f.nodes[0]; !n.Steady() || n.unanswered != 0 {
		t.Errorf("share %d, Avoids = %v and %.2f unanswered, want no evidence", n.Share(), n.Avoids(), n.unanswered)
	}
}

func TestSlowTrialBeginsForANodeWithOnlySlowKeys(t *testing.T) {
	const now = mono.Time(10 * time.Hour)
	const six = core.KeySet(1<<6 - 1)
	for name, c := range map[string]struct {
		now   mono.Time
		trial slowTrial
		want  uint32
	}{
		"six slow keys":                {1, slowTrial{unexplained: six}, slowTrialShare},
		"five":                         {now, slowTrial{unexplained: six >> 1}, fullShare},
		"six and a quick one":          {now, slowTrial{unexplained: six, quickKeys: 1 << 9}, fullShare},
		"soon after the last trial":    {now, slowTrial{unexplained: six, began: now.Add(-slowTrialEvery / 2)}, fullShare},
		"an hour after the last trial": {now, slowTrial{unexplained: six, began: now.Add(-slowTrialEvery)}, slowTrialShare},
	} {
		n := Node{slowTrial: c.trial}
		if n.advanceSlowTrial(c.now); n.Share() != c.want {
			t.Errorf("%s: share = %d, want %d", name, n.Share(), c.want)
		}
	}
}

func TestSlowTrialEndsWhenOneResultLeads(t *testing.T) {
	for _, c := range []struct {
		quick, slow int
		after       time.Duration
		share       uint32
	}{
		{1, 0, time.Second, slowTrialShare}, {0, 1, 15 * time.Second, slowTrialShare / 3}, {1, 1, time.Minute, fullShare},
		{1, 3, time.Second, fullShare}, {3, 1, time.Second, fullShare / 2},
	} {
		f := newFarm(1, 0)
		n := f.nodes[0]
		n.slowTrial.unexplained = 1<<6 - 1
		f.tick()
		for i := range c.quick + c.slow {
			n.slowTrial.add(i < c.quick, true)
		}
		if f.wait(c.after); n.Share() != c.share || (n.Evidence != "") != (c.share == fullShare/2) {
			t.Errorf("%+v: share = %d and evidence %q", c, n.Share(), n.Evidence)
		}
	}
}

// The last working node is slow because it has all the load. Its keys must not be tried on the hung one.
func TestSlowTrialEndsWhenTooManyNodesAreSuspect(t *testing.T) {
	f := newFarm(1, 0)
	f.nodes = f.nodes[:2]
	working := f.nodes[0]
	hung := f.nodes[1]
	working.slowTrial.unexplained = 1<<6 - 1
	f.tick()
	before := working.Share()
	hung.setShare(leastShare, f.now)
	f.tick()
	if before != slowTrialShare || working.Share() != fullShare {
		t.Errorf("the share went from %d to %d, want from %d to %d", before, working.Share(), slowTrialShare, fullShare)
	}
}
