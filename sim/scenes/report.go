package main

import (
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"

	"roost/sim/scenes/scene"
)

// hopeless is the percentage of lost calls from which a scene says little about either side.
const hopeless = 25

// compareAll compares scenes on all cores, and calls each with the results in order.
func compareAll(tree, base source, scenes []scene.Scene, each func(scene.Scene, comparison)) error {
	return playAll(scenes, func(s scene.Scene) (comparison, error) {
		c, err := compare(tree, base, s)
		if err != nil {
			return c, err
		}
		return confirmCollapse(tree, base, s, c)
	}, each)
}

// playAll calls play for the scenes on all cores, and calls each with the results in order.
func playAll[T any](scenes []scene.Scene, play func(scene.Scene) (T, error), each func(scene.Scene, T)) error {
	type result struct {
		value T
		err   error
	}
	results := make([]chan result, len(scenes))
	next := make(chan int, len(scenes))
	for i := range scenes {
		results[i] = make(chan result, 1)
		next <- i
	}
	close(next)
	var workers sync.WaitGroup
	defer workers.Wait()
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for i := range next {
				value, err := play(scenes[i])
				results[i] <- result{value, err}
			}
		})
	}
	for i, s := range scenes {
		r := <-results[i]
		if r.err != nil {
			for range next { // the workers stop
			}
			return r.err
		}
		each(s, r.value)
	}
	return nil
}

type tally struct{ scenes, worse, better int }

func (t *tally) add(v verdict) {
	t.scenes++
	switch v {
	case worse:
		t.worse++
	case better:
		t.better++
	}
}

func (t tally) String() string {
	return fmt.Sprintf("%d scenes: %d worse, %d better", t.scenes, t.worse, t.better)
}

// report prints the scenes that differ and the totals.
func report(tree, base source, scenes []scene.Scene, out io.Writer) (found regressions, _ error) {
	var all, noticeable, lostByBoth tally
	byKind := map[scene.Kind]tally{}
	err := compareAll(tree, base, scenes, func(s scene.Scene, c comparison) {
		all.add(c.verdict)
		if c.isNoticeable() {
			noticeable.add(c.verdict)
		}
		t := byKind[s.Kind]
		t.add(c.verdict)
		byKind[s.Kind] = t
		if lost := measures()[0]; min(lost.mean(c.tree), lost.mean(c.base)) >= hopeless {
			lostByBoth.add(c.verdict)
		}
		if c.collapsed() {
			found.collapsed = append(found.collapsed, s.ID)
			fmt.Fprintf(out, "%5d collapsed: %v (%s)\n", s.ID, c, describe(s))
		} else if c.verdict != same {
			fmt.Fprintf(out, "%5d %-6s %v (%s)\n", s.ID, c.verdict, c, describe(s))
		}
	})
	if err != nil {
		return found, err
	}
	for _, kind := range scene.Kinds() {
		if t := byKind[kind]; t.scenes > 0 {
			fmt.Fprintf(out, "%s, %v\n", kind, t)
		}
	}
	fmt.Fprintf(out, "the difference is noticeable in %v\n", noticeable)
	fmt.Fprintf(out, "both sides lose a quarter of the calls in %v\n%v\n", lostByBoth, all)
	found.worse = all.worse
	return found, nil
}

func describe(s scene.Scene) string {
	text := fmt.Sprintf("%s, %dx%d workers, %.0f %% busy", s.Kind, s.Nodes, s.Workers, 100*s.Busy)
	if s.InFlight > 0 {
		text += ", in_flight"
	}
	for _, e := range s.Events {
		text += "; " + strings.TrimSpace(string(e.Action)+" "+string(e.Variant))
	}
	return text
}

// reduce prints the simplest form of a scene that has the same verdict, and its timelines.
func reduce(tree, base *side, s scene.Scene, out io.Writer) error {
	whole, err := compare(tree.figures, base.figures, s)
	last := whole
	if err == nil && whole.verdict != same {
		s = scene.Reduce(s, func(simpler scene.Scene) bool {
			var c comparison
			if err == nil {
				c, err = compare(tree.figures, base.figures, simpler)
			}
			holds := err == nil && c.verdict == whole.verdict && c.because[0] == whole.because[0]
			if holds {
				last = c
			}
			return holds
		})
	}
	if err != nil {
		return err
	}
	for _, side := range []*side{base, tree} {
		r, err := side.ask(request{Run: side.runOf(s, 1), Timeline: true})
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "== %s\n%s%+v\n\n", side.name, r.Timeline, r.Figures)
	}
	text, err := json.Marshal(s)
	fmt.Fprintf(out, "%s\n%s: %v\n", text, last.verdict, last)
	return err
}
