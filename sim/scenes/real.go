package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

// compareWithReal plays scenes with real programs and in the simulation, and prints both verdicts. The
// scenes get one balancer. All runs of a seed are concurrent, and take about four minutes.
func compareWithReal(scenes []scene.Scene, out io.Writer) error {
	const most = 12
	if len(scenes) > most {
		return fmt.Errorf("-real takes at most %d scenes, got %d", most, len(scenes))
	}
	self, err := os.Executable()
	if err != nil {
		return err
	}
	programs := play.Programs{Roost: "bin/roost", HAProxy: "haproxy", Self: self}
	actual := make([]comparison, len(scenes))
	simulated := make([]comparison, len(scenes))
	for seed := uint64(1); seed <= seedsPerRound; seed++ {
		var runs sync.WaitGroup
		var mu sync.Mutex
		for i, s := range scenes {
			s.Balancers = 1
			for _, program := range []play.Program{play.Roost, play.HAProxy} {
				run := play.Run{Scene: s, Program: program, Seed: seed}
				runs.Go(func() {
					measured, realErr := play.Real(run, programs)
					mu.Lock()
					defer mu.Unlock()
					predicted, playErr := play.Play(run, nil)
					err = errors.Join(err, realErr, playErr)
					actual[i].add(program, measured)
					simulated[i].add(program, predicted)
				})
			}
		}
		runs.Wait()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "seed %d of %d is done\n", seed, seedsPerRound)
	}
	agree := 0
	for i, s := range scenes {
		actual[i].decide()
		simulated[i].decide()
		if actual[i].verdict == simulated[i].verdict {
			agree++
		}
		fmt.Fprintf(out, "%d (%s)\n  real:      %s\n  simulated: %s\n", s.ID, describe(s), actual[i].allFigures(), simulated[i].allFigures())
	}
	fmt.Fprintf(out, "%d scenes: %d have the same verdict\n", len(scenes), agree)
	return nil
}

func (c *comparison) add(program play.Program, f play.Figures) {
	if program == play.Roost {
		c.tree = append(c.tree, f)
	} else {
		c.base = append(c.base, f)
	}
}

func (c *comparison) allFigures() string {
	text := fmt.Sprintf("%-6s", c.verdict)
	for _, m := range measures() {
		text += fmt.Sprintf("  %s %.3g -> %.3g", m.name, m.mean(c.base), m.mean(c.tree))
	}
	return text
}
