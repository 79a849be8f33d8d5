package play

import (
	"fmt"
	"strings"
	"testing"

	"roost/sim/scenes/scene"
)

func mustPlay(t testing.TB, r Run) Figures {
	t.Helper()
	f, err := Play(r, nil)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// calm returns a lightly loaded pool to which nothing happens.
func calm(kind scene.Kind, events ...scene.Event) scene.Scene {
	return scene.Scene{Kind: kind, Balancers: 1, Nodes: 4, Workers: 4, Busy: 0.05, Service: 0.1, Keys: 100, Noise: 0.1, ColdWait: 0.1,
		Patience: 5, Events: events}
}

func TestRunsRepeatExactly(t *testing.T) {
	scenes := uint64(40)
	if testing.Short() {
		scenes = 2
	}
	for id := range scenes {
		for _, program := range []Program{Roost, HAProxy} {
			r := Run{Scene: scene.Generate(id), Program: program, Seed: 1}
			if first, second := mustPlay(t, r), mustPlay(t, r); first != second {
				t.Errorf("scene %d with %s gave %+v, and then %+v", id, program, first, second)
			}
		}
	}
}

// In this scene, the connections to several dead machines end at once.
func TestRunWithOpenConnectionsRepeatsExactly(t *testing.T) {
	r := Run{Scene: scene.Generate(2000175), Program: Roost, Seed: 1}
	first := mustPlay(t, r)
	for range 3 {
		if again := mustPlay(t, r); again != first {
			t.Fatalf("the scene gave %+v, and then %+v", first, again)
		}
	}
}

// A few sessions may split, if their first two calls overlap.
func TestCalmPoolsDoNoHarm(t *testing.T) {
	for _, kind := range scene.Kinds() {
		for _, program := range []Program{Roost, HAProxy} {
			s := calm(kind)
			if s.HasOwners() && program == HAProxy {
				continue // it has no model for them
			}
			s.Balancers = 2
			s.GRPC = kind == scene.Functions
			s.Posts = 1
			s.Beacons = 0.1
			if f := mustPlay(t, Run{Scene: s, Program: program}); f.Lost+f.Twice > 0 || f.Logouts > 2 || f.Delay > 0.05 {
				t.Errorf("%s with %s: %+v, want no harm", kind, program, f)
			}
		}
	}
}

func TestMeasuresShowUnavoidableHarm(t *testing.T) {
	all := func(action scene.Action, seconds, size float64) scene.Event {
		return scene.Event{Action: action, At: 100, For: seconds, Part: 1, Size: size}
	}
	grpc := calm(scene.Functions, all(scene.Fail, 17, 1))
	grpc.GRPC = true
	grpc.Posts = 1
	impatient := calm(scene.Cache, all(scene.Slow, 100, 8))
	impatient.Patience = 0.5
	impatient.Posts = 1
	impatient.Retries = 1
	for name, c := range map[string]struct {
		scene.Scene
		measure     func(Figures) float64
		least, most float64
	}{
		"errors for a tenth of the time":    {grpc, func(f Figures) float64 { return f.Lost }, 8, 13},
		"twice the time for half the calls": {calm(scene.Cookie, all(scene.Slow, 85, 2)), func(f Figures) float64 { return f.Delay }, 0.04, 0.06},
		"100 objects lost, of 1,360 calls":  {calm(scene.Cache, all(scene.Crash, 1, 0)), func(f Figures) float64 { return f.Cold }, 6.5, 100},
		"all sessions lost once":            {calm(scene.Session, all(scene.Crash, 1, 0)), func(f Figures) float64 { return f.Logouts }, 30, 50},
		"POSTs that outlast their clients":  {impatient, func(f Figures) float64 { return f.Twice }, 45, 65},
	} {
		for _, program := range []Program{Roost, HAProxy} {
			if got := c.measure(mustPlay(t, Run{Scene: c.Scene, Program: program})); got < c.least || got > c.most {
				t.Errorf("%s with %s: %.3g, want %g to %g", name, program, got, c.least, c.most)
			}
		}
	}
}

func TestRolloutsReplaceEveryNode(t *testing.T) {
	for _, variant := range []scene.Variant{scene.Kubernetes, scene.ECS, scene.Nomad, scene.AddFirst, scene.Restart} {
		var timeline strings.Builder
		s := calm(scene.Cache, scene.Event{Action: scene.Rollout, Variant: variant, At: 40, For: 5, Gap: 5, Part: 1})
		if _, err := Play(Run{Scene: s, Program: HAProxy}, &timeline); err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(strings.Count(timeline.String(), "joins"), strings.Count(timeline.String(), "drains"))
		if got != "8 4" {
			t.Errorf("%s: joins and drains are %s, want 8 4:\n%s", variant, got, &timeline)
		}
	}
}

func BenchmarkRun(b *testing.B) {
	for id := uint64(0); b.Loop(); id++ {
		mustPlay(b, Run{Scene: scene.Generate(id), Program: Roost, Seed: 1})
	}
}
