package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

// checkPromises prints the violations in some scenes, and fails if one has no exception. For a single scene, it also
// prints the timeline.
func checkPromises(s *side, scenes []scene.Scene, out io.Writer) error {
	totals := map[string]int{}
	var broken, excepted int
	check := func(sc scene.Scene) (reply, error) {
		return s.ask(request{Run: s.runOf(sc, 1), Promises: true, Timeline: len(scenes) == 1})
	}
	err := playAll(scenes, check, func(sc scene.Scene, r reply) {
		if r.Timeline != "" {
			text, _ := json.Marshal(sc) // the player has received the same
			fmt.Fprintf(out, "%s%s\n", r.Timeline, text)
		}
		for _, v := range r.Violations {
			class := fmt.Sprintf("%s [%s]", v.Promise, cmp.Or(v.Exception, "BROKEN"))
			totals[class]++
			fmt.Fprintf(out, "%d %s %s (%s)\n", sc.ID, class, v.Detail, describeFaults(sc))
		}
		if slices.ContainsFunc(r.Violations, func(v play.Violation) bool { return v.Exception == "" }) {
			broken++
		} else if len(r.Violations) > 0 {
			excepted++
		}
	})
	if err != nil {
		return err
	}
	for _, class := range slices.Sorted(maps.Keys(totals)) {
		fmt.Fprintf(out, "%5d %s\n", totals[class], class)
	}
	fmt.Fprintf(out, "%d scenes: %d break a promise, and %d more have only exceptions\n", len(scenes), broken, excepted)
	if broken > 0 {
		return fmt.Errorf("%s breaks a promise in %d scenes", s.name, broken)
	}
	return nil
}

// describeFaults is like describe, with the settings and times that matter in a failure.
func describeFaults(s scene.Scene) string {
	words := []string{fmt.Sprintf("%s %dx%d %.0f%%", s.Kind, s.Nodes, s.Workers, 100*s.Busy)}
	addIf := func(condition bool, word ...any) {
		if condition {
			words = append(words, fmt.Sprint(word...))
		}
	}
	addIf(s.Balancers > 1, "cluster")
	addIf(s.NoCheck, "no check")
	addIf(s.HTTPCheck, "path")
	addIf(s.InFlight > 0, "in_flight")
	addIf(s.Fallback != "", s.Fallback)
	addIf(s.Tries > 0, "tries ", s.Tries)
	addIf(s.HoldFor != "", "hold ", s.HoldFor)
	addIf(s.Retries > 0, "retrying")
	text := strings.Join(words, ", ")
	for _, e := range s.Events {
		text += fmt.Sprintf("; %s x%d %g+%g", e.Action, e.Affected(s.Nodes), e.At, e.For)
	}
	return text
}
