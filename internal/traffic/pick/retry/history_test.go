package retry_test

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick/retry"
)

// avoided returns those of the first eight nodes that a request has tried.
func avoided(h *retry.History) (refs []core.NodeRef) {
	for ref := range core.NodeRef(8) {
		if h.Tried(ref) {
			refs = append(refs, ref)
		}
	}
	return refs
}

func wantHistory(t *testing.T, when string, h *retry.History, attempts uint8, nodes ...core.NodeRef) {
	t.Helper()
	if got := avoided(h); !slices.Equal(got, nodes) || h.Attempts() != attempts {
		t.Errorf("%s: %d attempts, avoiding %v; want %d and %v", when, h.Attempts(), got, attempts, nodes)
	}
}

func TestHistoryAvoidsTheLatestNodesAndCountsAllAttempts(t *testing.T) {
	var h retry.History
	wantHistory(t, "at first", &h, 0)
	for ref := range core.NodeRef(6) {
		h.Add(ref, nil)
	}
	wantHistory(t, "after six attempts", &h, 6, 2, 3, 4, 5)
	h.Allow(3)
	wantHistory(t, "after Allow", &h, 6, 2, 4, 5)
	h.Withdraw(&core.Attempt{Node: 5, Try: 5})
	wantHistory(t, "after Withdraw", &h, 5, 2, 4)
	if first, second := h.Rest(), h.Rest(); first != 250*time.Millisecond || second != 0 {
		t.Errorf("Rest = %v and then %v, want 250ms and 0", first, second)
	}
	wantHistory(t, "after Rest", &h, 5)
	for range 300 {
		h.Add(0, nil)
	}
	wantHistory(t, "after 300 more attempts", &h, 255, 0)
}

func TestNodeMayBeTriedAgainByAnotherPath(t *testing.T) {
	paths := map[string]*core.RelayPath{"direct": nil, "lb2": {Member: "lb2"}, "lb3": {Member: "lb3"}}
	for _, c := range []struct {
		last, now string
		want      [3]bool // for the earlier node, the last one, and an untried one
	}{
		{"direct", "direct", [3]bool{true, true, false}},
		{"direct", "lb2", [3]bool{false, false, false}},
		{"lb2", "direct", [3]bool{true, false, false}},
		{"lb2", "lb2", [3]bool{true, true, false}},
		{"lb2", "lb3", [3]bool{true, false, false}},
	} {
		var h retry.History
		h.Add(0, nil)
		h.Add(1, paths[c.last])
		for ref, want := range c.want {
			if got := h.TriedPath(core.NodeRef(ref), paths[c.now]); got != want {
				t.Errorf("last path %s: TriedPath(%d, %s) = %t, want %t", c.last, ref, c.now, got, want)
			}
		}
	}
}

func TestOwnNetworkIsBlamedAfterTwoSilentHosts(t *testing.T) {
	r := newRequest(t, "")
	for i, step := range []struct {
		outcome       string
		excused, want bool
	}{{"silent", false, false}, {"refused", false, false}, {"silent", true, false}, {"silent", false, true}} {
		r.Excused = step.excused
		r.attempt(core.NodeRef(i), step.outcome)
		if got := r.BlamesOwnNetwork(); got != step.want {
			t.Errorf("after attempt %d: BlamesOwnNetwork = %t, want %t", i+1, got, step.want)
		}
	}
	r.Add(0, &core.RelayPath{Member: "lb2"})
	if r.BlamesOwnNetwork() {
		t.Error("BlamesOwnNetwork after an attempt through a peer, want false")
	}
}

func TestHistoryFollowsItsNodesIntoAnotherTable(t *testing.T) {
	var nodes [3]core.NodeView
	for i := range nodes {
		nodes[i].Live = new(core.Live)
	}
	before := &core.PoolView{Table: &core.Table{}, Nodes: nodes[:]}
	after := &core.PoolView{Table: &core.Table{}, Nodes: nodes[1:]}
	r := newRequest(t, "retry: { tries: 4 }")
	r.attempt(0, "refused")
	r.attempt(1, "refused")
	r.attempt(2, "stale")

	r.Translate(before, after)
	wantHistory(t, "without the first node", &r.History, 3, 0)
	if _, reason := r.attempt(1, "drop"); reason != retry.ConnectionBroke {
		t.Errorf("a drop by the node of the stale connection has reason %d, want a retry", reason)
	}
	r.Translate(after, before)
	wantHistory(t, "with the first node back", &r.History, 4, 1, 2)
}
