package main

import (
	"testing"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

func TestPromisesHold(t *testing.T) {
	sample := "2000000:2000200"
	if testing.Short() {
		sample = "2000000:2000010"
	}
	scenes, err := selectScenes(sample, "")
	if err != nil {
		t.Fatal(err)
	}
	// These have found faults: a long ejection in an empty pool, a dead machine that seemed to serve, one that
	// kept its keys beside nodes that were too slow for their checks, a second rest for old errors, and long ejections
	// of nodes that already served their sessions and tenants.
	for _, id := range []uint64{2031508, 2030804, 2051995, 2061569, 2110474, 2110784} {
		scenes = append(scenes, scene.Generate(id))
	}
	check := func(s scene.Scene) ([]play.Violation, error) {
		return play.Check(play.Run{Scene: s, Program: play.Roost, Seed: 1}, nil)
	}
	excepted := 0
	err = playAll(scenes, check, func(s scene.Scene, violations []play.Violation) {
		for _, v := range violations {
			if v.Exception == "" {
				t.Errorf("scene %d: %s %s; study it with make promises SCENES=%[1]d", s.ID, v.Promise, v.Detail)
			}
		}
		if len(violations) > 0 {
			excepted++
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	// A new fault could hide in a class. The bound is twice the usual number, because the sample is small.
	if most := 1 + len(scenes)/30; excepted > most {
		t.Errorf("%d of %d scenes have violations, want at most %d", excepted, len(scenes), most)
	}
}
