package keysync

import (
	"encoding/json"
	"sync"
	"testing"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/cluster/peers/peerstest"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
)

// startRecalling starts a balancer with gossip that handles recalls.
func startRecalling(t *testing.T, id byte) (p *peers.Peers, k *Keys, m keymemory.Memory) {
	o, m := newOptions(t, "")
	p = peerstest.Balancer(t, id, func(p *peers.Peers) {
		o.Peers = p
		k = New(o)
	})
	var running sync.WaitGroup
	running.Go(func() { k.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return p, k, m
}

// recallAndWait returns the node of a key at the moment when its recall ends.
func recallAndWait(t *testing.T, k *Keys, m keymemory.Memory, key core.KeyHash) core.NodeRef {
	t.Helper()
	found := make(chan core.NodeRef, 1)
	if !k.Recall(m.Pool(), key, time.Minute, func() { found <- nodeOf(m, key) }) {
		t.Fatal("the recall was refused")
	}
	var node core.NodeRef
	waittest.Receive(t, "the end of the recall", found, func(n core.NodeRef) bool {
		node = n
		return true
	})
	return node
}

func TestRecallFindsAKeyThatAPeerHasNotSent(t *testing.T) {
	a, _, onA := startRecalling(t, 'a')
	b, keys, onB := startRecalling(t, 'b')
	if keys.HasOthers() {
		t.Error("HasOthers() = true for a lone balancer, want false")
	}
	peerstest.Join(t, a, b.Cluster())
	waittest.For(t, "b has fetched the keys of a", func() bool { return keys.HasOthers() && !onB.ByTable() })

	// A merged key is never sent in an update.
	_, elsewhere := newOptions(t, "")
	now := mono.Now()
	elsewhere.Put(firstKey, 1, 0, now)
	onA.Merge(elsewhere.TakeUnsent(now), 0, now)
	if got := recallAndWait(t, keys, onB, firstKey); got != 1 {
		t.Errorf("node of the peer's key = %d, want 1", got)
	}
	if got := recallAndWait(t, keys, onB, secondKey); got != core.NoNode {
		t.Errorf("node of an unknown key = %d, want none", got)
	}
}

func TestWaitingRecallsAreLimited(t *testing.T) {
	o, m := newOptions(t, "")
	k := New(o)
	accepted := 0
	for range maxRecalls + 10 {
		if k.Recall(m.Pool(), firstKey, time.Second, func() {}) {
			accepted++
		}
	}
	if accepted != maxRecalls {
		t.Errorf("accepted %d recalls, want %d", accepted, maxRecalls)
	}
	if got := m.Propose(firstKey, 1); got != core.NoNode {
		t.Errorf("after a refused recall, Propose = %d, want none", got)
	}
}

func TestProcessAdoptsKeysAndAnswersForThem(t *testing.T) {
	now := mono.Now()
	_, older := newOptions(t, "")
	older.Put(firstKey, 1, 0, now)
	o, latest := newOptions(t, "")
	k := New(o)
	request, _ := json.Marshal(processRequest{Adopt: [][]byte{older.TakeUnsent(now).Encode()}})
	k.AnswerProcess(request)
	if got := latest.TakeUnsent(now).Len(); got != 1 {
		t.Errorf("%d keys wait to be sent to the peers, want 1", got)
	}

	request, _ = json.Marshal(processRequest{Recall: recallQuestion{latest.Pool(): {firstKey, secondKey}}})
	var batches [][]byte
	if err := json.Unmarshal(k.AnswerProcess(request), &batches); err != nil {
		t.Fatal(err)
	}
	o, asker := newOptions(t, "")
	New(o).merge(batches, false)
	if first, second := nodeOf(asker, firstKey), nodeOf(asker, secondKey); first != 1 || second != core.NoNode {
		t.Errorf("the recalled keys have the nodes %d and %d, want 1 and none", first, second)
	}
}

func TestOnlyAnUncontestedAndCompleteRecallAllowsAChoiceByLoad(t *testing.T) {
	a, keysOfA, onA := startRecalling(t, 'a')
	b, keys, onB := startRecalling(t, 'b')
	peerstest.Join(t, a, b.Cluster())
	waittest.For(t, "b has fetched the keys of a", func() bool { return keys.HasOthers() && !onB.ByTable() })
	recallAndWait(t, keys, onB, firstKey)
	if asker, asked := onB.Propose(firstKey, 1), onA.Propose(firstKey, 0); asker != 1 || asked != core.NoNode {
		t.Errorf("the asker may choose node %d, and its peer node %d; want 1 and none", asker, asked)
	}

	keysOfA.o.Snapshot.Store(&core.Snapshot{}) // a now refuses the question
	recallAndWait(t, keys, onB, secondKey)
	if got := onB.Propose(secondKey, 1); got != core.NoNode {
		t.Errorf("after a failed question, Propose = %d, want none", got)
	}
}
