// Scenes judges the rules that choose nodes. It plays generated scenes through this tree and through a
// base, and lists those in which the tree is clearly worse or better.
//
//	scenes [-base BASE] [-scenes FROM:TO] [-kinds cache,functions] [-most N]
//	scenes [-base BASE] -reduce SCENE
//	scenes -base BASE -identical [-scenes FROM:TO]
//	scenes -base tree -promises -scenes FROM:TO
//	scenes -real -scenes 3,17,40
//
// Run it in the repository's root, or with make scenes. BASE is one of these:
//
//   - release, the latest release
//   - a commit that has the simulator, or a folder with such a checkout
//   - haproxy, a model of HAProxy with an expert's file; see play/haproxy_file.go
//   - jitter, this tree with other timing and random numbers, which should differ in no scene
//
// Package scene describes the scenes, and package play the models.
//
// # Verdicts
//
// Both sides get the same calls, with three seeds. A measure differs clearly if the sign is the same for
// all seeds, and the means differ by both a factor and an amount:
//
//	lost     1.25   0.5 % of the calls
//	delay    1.25   50 ms
//	cold     1.25   1 per 100 calls
//	logouts  1.15   5 per 100 sessions
//	twice    1.25   0.5 per 100 calls
//
// Lost calls decide first, because a call that is lost has no delay. Otherwise a scene with a worse and a
// better measure is a trade, and counts as neither; for that, lost calls need only their amount.
// A verdict counts only if three fresh seeds give the same
// one for the same measure. The printed figures are means of all six seeds, the base's first.
//
// A verdict is noticeable if the sides differ by two points of lost calls, or by 0.5 s of delay.
//
// A scene has collapsed if the tree loses ten points more of its calls, as the mean of six seeds. That needs no
// verdict, because an overloaded pool may collapse with some seeds only. With -most, a collapse fails the run,
// unless testdata/accepted.txt names its cause.
//
// -promises compares nothing. It checks four promises in the scenes from 2000000 on; see play.Promise and play.Exception.
// -identical is for a change that must alter no decision. It compares a hash of every choice and every retry.
// -reduce removes all that a scene does not need for its verdict, and prints the timelines of both sides.
// -real plays scenes in real time against the installed haproxy and bin/roost, beside the simulation.
//
// Figures are cached by program, in the user's cache folder.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "scenes:", err)
		os.Exit(1)
	}
}

func run(args []string, out io.Writer) error {
	flags := flag.NewFlagSet("scenes", flag.ContinueOnError)
	baseName := flags.String("base", "release", "release, a commit, a folder, haproxy or jitter")
	list := flags.String("scenes", "0:360", "scenes, as a list of numbers and ranges FROM:TO, without TO")
	kinds := flags.String("kinds", "", "play only the scenes of these kinds")
	most := flags.Int("most", -1, "fail if more scenes than this are worse, or if one collapses without an accepted cause")
	reduced := flags.Int64("reduce", -1, "reduce this `scene`, and print its timelines")
	identical := flags.Bool("identical", false, "fail if any choice or retry differs from the base")
	promises := flags.Bool("promises", false, "check the promises in the base, which may be tree")
	realTime := flags.Bool("real", false, "compare the simulation with real programs")
	serve := flags.Bool("serve", false, "play the runs on standard input; for this program itself")
	relay := flags.String("relay", "", "be the process of a node; for this program itself")
	if err := flags.Parse(args); err != nil {
		return err
	}
	switch {
	case *serve:
		debug.SetGCPercent(1000)
		return serveRuns(os.Stdin, out)
	case *relay != "":
		return play.Relay(*relay)
	}
	scenes, err := selectScenes(*list, *kinds)
	if err != nil {
		return err
	}
	if *realTime {
		return compareWithReal(scenes, out)
	}
	tree, base, err := openSides(*baseName)
	if err != nil {
		return err
	}
	defer tree.close()
	defer base.close()
	if *reduced >= 0 {
		return reduce(tree, base, scene.Generate(uint64(*reduced)), out)
	}
	if *promises {
		return checkPromises(base, scenes, out)
	}
	if *identical {
		return checkIdentical(tree.figures, base.figures, scenes, out)
	}
	found, err := report(tree.figures, base.figures, scenes, out)
	if err != nil || *most < 0 {
		return err
	}
	accepted, err := acceptedTrades(acceptedList, *baseName)
	if err != nil {
		return err
	}
	return found.check(*most, accepted)
}

// maxScenes would take a day to play.
const maxScenes = 200_000

func selectScenes(list, kinds string) (scenes []scene.Scene, _ error) {
	wanted := scene.Kinds()
	if kinds != "" {
		wanted = nil
		for name := range strings.SplitSeq(kinds, ",") {
			kind := scene.Kind(strings.TrimSpace(name))
			if !slices.Contains(scene.Kinds(), kind) {
				return nil, fmt.Errorf("-kinds %q: want some of %v", name, scene.Kinds())
			}
			wanted = append(wanted, kind)
		}
	}
	for item := range strings.SplitSeq(list, ",") {
		first, end, isRange := strings.Cut(strings.TrimSpace(item), ":")
		from, err := strconv.ParseUint(first, 10, 32)
		to := from + 1
		if isRange && err == nil {
			to, err = strconv.ParseUint(end, 10, 32)
		}
		if err != nil || to <= from || uint64(len(scenes))+to-from > maxScenes {
			return nil, fmt.Errorf("-scenes %q: want a number or a range such as 0:360, and at most %d scenes", item, maxScenes)
		}
		for id := from; id < to; id++ {
			if s := scene.Generate(id); slices.Contains(wanted, s.Kind) {
				scenes = append(scenes, s)
			}
		}
	}
	return scenes, nil
}
