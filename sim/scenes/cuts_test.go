package main

import (
	"flag"
	"slices"
	"testing"

	"roost/sim/scenes/scene"
)

var cutScenes = flag.Uint64("cuts", 300, "the number of scenes with faults of the network to search for logouts")

func TestShortSilenceOrIsolationLogsNobodyOut(t *testing.T) {
	count := *cutScenes
	played := 0
	if testing.Short() {
		count /= 10
	}
	isLongPause := func(e scene.Event) bool { return e.Action == scene.Pause && e.For > 3 }
	for i := range count {
		s := scene.Generate(scene.FirstCut + i)
		s.Events = slices.DeleteFunc(s.Events, isLongPause)
		if !s.HasSessions() || len(s.Events) == 0 {
			continue
		}
		played++
		if f, err := playRoost(s, 1); f.Logouts != 0 || err != nil {
			t.Errorf("scene %d without its long pauses: logouts = %g, %v; want 0 (%s)", s.ID, f.Logouts, err, describe(s))
		}
	}
	if played == 0 {
		t.Error("no scene has sessions and a cut")
	}
	t.Logf("played %d scenes", played)
}
