package core_test

import (
	"testing"

	"roost/internal/core"
)

func TestTriedAvoidsTheLatestNodesAndCountsAllAttempts(t *testing.T) {
	var tried core.Tried
	if tried.Has(0) {
		t.Error("the zero Tried has a node, want none")
	}
	for ref := range core.NodeRef(core.MaxTries + 2) {
		tried.Add(ref)
	}
	if want := [...]core.NodeRef{2, 3, 4, 5}; tried.N != core.MaxTries || tried.Refs != want || tried.Attempts != core.MaxTries+2 {
		t.Errorf("Tried after MaxTries+2 calls of Add = %+v, want the nodes %v and all attempts", tried, want)
	}
	tried.Allow(3)
	if tried.N != core.MaxTries-1 || tried.Has(3) || !tried.Has(2) || !tried.Has(5) || tried.Attempts != core.MaxTries+2 {
		t.Errorf("Tried after Allow(3) = %+v, want the same attempts, and all nodes but 3", tried)
	}
	for range 300 {
		tried.Add(0)
	}
	if tried.Attempts != 255 {
		t.Errorf("Attempts after 300 more calls of Add = %d, want 255", tried.Attempts)
	}
}
