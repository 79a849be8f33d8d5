package main

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"roost/e2e/releasetest"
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

// A check that is too lenient, or a class of exceptions that is too wide, would hide these faults.
func TestPromisesFindKnownFaultsOfAnEarlierRelease(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles a release; run make long")
	}
	source := releasetest.Source(t, "0.8.0")
	t.Chdir("../..")
	if err := copyModels(source); err != nil {
		t.Fatal(err)
	}
	player := filepath.Join(t.TempDir(), "scenes")
	if _, err := command("go", "build", "-C", source, "-trimpath", "-buildvcs=false", "-o", player, "./"+folder); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		fault, scene string
		promise      play.Promise
	}{
		{"sessions stay on a dead machine beside a slow one", "2002435", play.NoStranding},
		{"connections stay on a replaced machine", "2020191", play.NoStranding},
		{"sessions stay on a flapping node", "2000587", play.NoStranding},
		{"limited caches stay cold", "2003150", play.Recovery},
		{"sessions crowd on the first node after a restart", "2046532", play.Recovery},
		{"status is calm while all clients give up", "2020691", play.NoFalseCalm},
	} {
		out, err := exec.Command(player, "-base", "tree", "-promises", "-scenes", c.scene).CombinedOutput()
		if want := string(c.promise) + " [BROKEN]"; !strings.Contains(string(out), want) {
			t.Errorf("%s: scene %s does not report %q (result: %v)", c.fault, c.scene, want, err)
		}
	}
}
