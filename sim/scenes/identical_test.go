package main

import (
	"io"
	"testing"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

func TestOnlyTheSameDecisionsAreIdentical(t *testing.T) {
	// Requests without a key take random nodes. Only the hash may tell the sides apart.
	keyless := scene.Scene{Kind: scene.Cache, Balancers: 1, Nodes: 4, Workers: 4, Busy: 0.01, Service: 0.1, Patience: 5}
	side := func(program play.Program, jitter uint64) source {
		return func(s scene.Scene, seed uint64) (play.Figures, error) {
			f, err := play.Play(play.Run{Scene: s, Program: program, Seed: seed, Jitter: jitter}, nil)
			return play.Figures{Decisions: f.Decisions}, err
		}
	}
	for _, test := range []struct {
		name       string
		tree, base source
		want       bool
	}{
		{"the same run", side(play.Roost, 0), side(play.Roost, 0), true},
		{"other random numbers", side(play.Roost, 0), side(play.Roost, 1), false},
		{"no recorded decisions", side(play.HAProxy, 0), side(play.HAProxy, 0), false},
	} {
		if err := checkIdentical(test.tree, test.base, []scene.Scene{keyless}, io.Discard); (err == nil) != test.want {
			t.Errorf("%s: checkIdentical = %v, want success: %v", test.name, err, test.want)
		}
	}
}
