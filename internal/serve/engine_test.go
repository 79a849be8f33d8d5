package serve

import (
	"fmt"
	"slices"
	"testing"
)

// The number of loops is fixed for the life of the process. A reload that changes it succeeds with a warning.
func TestLoopsChangeIsDeferredToNextProcess(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	text := fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\n", node)
	lb := start(t, text+"loops: 1\n", testOptions{})
	lb.write(text + "loops: 3\n")
	for i, changes := range [][]string{{"process: loops 1 → 3"}, {}} {
		r := lb.reloaded()
		if !slices.Equal(r.Changes, changes) {
			t.Errorf("reload %d: changes = %q, want %q", i, r.Changes, changes)
		}
		var paths []string
		for _, w := range r.Warnings {
			if w.Code != codeRestart || w.File != lb.file {
				t.Errorf("reload warning = %+v, want code %s and file %s", w, codeRestart, lb.file)
			}
			paths = append(paths, w.Path)
		}
		if !slices.Equal(paths, []string{"loops"}) { // every reload repeats the warning
			t.Errorf("reload %d: warnings are for %q, want only \"loops\"", i, paths)
		}
	}
	lb.log.await(0, "loops: 3 takes effect at the next upgrade or restart; this process keeps using 1")
	if n := len(lb.engine.Loops()); n != 1 {
		t.Errorf("the engine has %d loops after the reload, want 1", n)
	}
}

func TestEnablingGossipByReloadWarns(t *testing.T) {
	text := "listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ 127.0.0.1:1 ] } }\n"
	lb := start(t, text, testOptions{})
	t.Setenv("ROOST_GOSSIP_KEY", "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=")
	lb.write(text + "gossip: { listen: \"127.0.0.1:0\", advertise: 127.0.0.1, member: a }\n")
	var paths []string
	for _, w := range lb.reloaded().Warnings {
		paths = append(paths, w.Path)
	}
	if !slices.Equal(paths, []string{"gossip"}) {
		t.Errorf("reload warnings are for %q, want only \"gossip\"", paths)
	}
}

func TestLoopsSetsTheNumberOfEventLoops(t *testing.T) {
	t.Parallel()
	node, _ := echo(t, "n")
	text := fmt.Sprintf("listeners: { web: { address: \"127.0.0.1:0\" } }\npools: { fn: { nodes: [ %s ] } }\nloops: 2\n", node)
	lb := start(t, text, testOptions{})
	if body, _ := dial(t, lb.addr("web")).get("/x"); body != "n /x" || len(lb.engine.Loops()) != 2 {
		t.Errorf("body = %q with %d loops, want \"n /x\" with 2", body, len(lb.engine.Loops()))
	}
}
