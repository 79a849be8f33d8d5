package main

import (
	"errors"
	"flag"
	"fmt"
	"math"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

// The flag is not named update, so that make golden cannot accept a worse scene.
var record = flag.Bool("record", false, "store the figures of this tree, after a release or a change of the models")

const gateScenes = "0:200"

const gateFigures = "testdata/figures.txt"

func playRoost(s scene.Scene, seed uint64) (play.Figures, error) {
	f, err := play.Play(play.Run{Scene: s, Program: play.Roost, Seed: seed}, nil)
	// Rounded figures are short to store, and equal ones end a comparison after one seed.
	for _, x := range []*float64{&f.Lost, &f.Delay, &f.Cold, &f.Logouts, &f.Twice} {
		*x = math.Round(*x*1000) / 1000
	}
	return f, err
}

// dataLines returns the lines of a file without comments.
func dataLines(t *testing.T, file string) (lines []string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}
	return lines
}

func storedFigures(t *testing.T) source {
	stored := map[[2]uint64]play.Figures{}
	for _, line := range dataLines(t, gateFigures) {
		var run [2]uint64
		var f play.Figures
		if _, err := fmt.Sscan(line, &run[0], &run[1], &f.Lost, &f.Delay, &f.Cold, &f.Logouts, &f.Twice); err != nil {
			t.Fatalf("%s: %q: %v", gateFigures, line, err)
		}
		stored[run] = f
	}
	return func(s scene.Scene, seed uint64) (play.Figures, error) {
		f, ok := stored[[2]uint64{s.ID, seed}]
		if !ok {
			return f, errors.New(gateFigures + " lacks a scene; run this test with -record")
		}
		return f, nil
	}
}

func recordFigures(t *testing.T, scenes []scene.Scene) {
	text := []byte("# scene, seed, lost, delay, cold, logouts, twice. Written by go test -run Gate -record.\n")
	lines := make([][]byte, len(scenes))
	var workers sync.WaitGroup
	for first := range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := first; i < len(scenes); i += runtime.GOMAXPROCS(0) {
				for seed := uint64(1); seed <= 2*seedsPerRound; seed++ {
					f, err := playRoost(scenes[i], seed)
					if err != nil {
						t.Error(err)
					}
					lines[i] = fmt.Appendf(lines[i], "%d %d %g %g %g %g %g\n", scenes[i].ID, seed, f.Lost, f.Delay, f.Cold, f.Logouts, f.Twice)
				}
			}
		})
	}
	workers.Wait()
	text = append(text, slices.Concat(lines...)...)
	if err := os.WriteFile(gateFigures, text, 0o644); err != nil {
		t.Fatal(err)
	}
}

func TestGateFindsNoWorseScene(t *testing.T) {
	if testing.Short() {
		t.Skip("plays 200 scenes; run make long")
	}
	scenes, err := selectScenes(gateScenes, "")
	if err != nil {
		t.Fatal(err)
	}
	if *record {
		recordFigures(t, scenes)
		return
	}
	accepted, err := acceptedTrades(acceptedList, "release")
	if err != nil {
		t.Fatal(err)
	}
	err = compareAll(playRoost, storedFigures(t), scenes, func(s scene.Scene, c comparison) {
		if (c.verdict == worse || c.collapsed()) && !accepted[s.ID] {
			t.Errorf("scene %d is worse: %v (%s); study it with make scenes ARGS='-reduce %[1]d', or add it to %[4]s", s.ID, c, describe(s), acceptedFile)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
