package main

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

// seedsPerRound is the number of seeds for a verdict, and again for its confirmation.
const seedsPerRound = 3

// A source returns the figures of one side for a scene and a seed. It is called concurrently.
type source func(s scene.Scene, seed uint64) (play.Figures, error)

// measure is one of the figures, with the bounds for a clear difference.
type measure struct {
	name           string
	of             func(play.Figures) float64
	factor, amount float64
}

// measures returns all measures. Lost calls come first.
func measures() []measure {
	return []measure{
		{"lost", func(f play.Figures) float64 { return f.Lost }, 1.25, 0.5},
		{"delay", func(f play.Figures) float64 { return f.Delay }, 1.25, 0.05},
		{"cold", func(f play.Figures) float64 { return f.Cold }, 1.25, 1},
		{"logouts", func(f play.Figures) float64 { return f.Logouts }, 1.15, 5},
		{"twice", func(f play.Figures) float64 { return f.Twice }, 1.25, 0.5},
	}
}

func (m measure) mean(runs []play.Figures) (sum float64) {
	for _, f := range runs {
		sum += m.of(f)
	}
	return sum / float64(len(runs))
}

// alwaysAbove reports whether each run of a has more than the same run of b.
func (m measure) alwaysAbove(a, b []play.Figures) bool {
	for i := range a {
		if m.of(a[i]) <= m.of(b[i]) {
			return false
		}
	}
	return true
}

// clearlyAbove returns the names of the measures in which the runs a are clearly worse than b.
func clearlyAbove(a, b []play.Figures) (names []string) {
	for _, m := range measures() {
		if x, y := m.mean(a), m.mean(b); m.alwaysAbove(a, b) && x-y > m.amount && x > y*m.factor {
			names = append(names, m.name)
		}
	}
	return names
}

type verdict string

const (
	same   verdict = "same"
	worse  verdict = "worse"
	better verdict = "better"
)

// comparison holds the paired runs of a scene.
type comparison struct {
	tree, base []play.Figures
	verdict    verdict
	because    []string // the measures behind the verdict
}

// decide sets the verdict from the runs.
func (c *comparison) decide() {
	c.verdict = worse
	c.because = outweighing(c.tree, c.base)
	if c.because != nil {
		return
	}
	c.verdict = better
	c.because = outweighing(c.base, c.tree)
	if c.because == nil {
		c.verdict = same
	}
}

// outweighing returns the measures in which a is clearly worse than b, or nil if that is a trade. A call that
// is saved adds to the other measures, so saving any number above the amount is a trade.
func outweighing(a, b []play.Figures) []string {
	names := clearlyAbove(a, b)
	lost := measures()[0]
	savesCalls := lost.alwaysAbove(b, a) && lost.mean(b)-lost.mean(a) > lost.amount
	if !slices.Contains(names, lost.name) && (savesCalls || clearlyAbove(b, a) != nil) {
		return nil
	}
	return names
}

// play adds the runs with one seed.
func (c *comparison) play(tree, base source, s scene.Scene, seed uint64) error {
	a, err := tree(s, seed)
	if err != nil {
		return err
	}
	b, err := base(s, seed)
	c.tree = append(c.tree, a)
	c.base = append(c.base, b)
	return err
}

// playRound plays one round of seeds. It stops early once no measure can have the same sign for all.
func playRound(tree, base source, s scene.Scene, round uint64) (c comparison, _ error) {
	for seed := round*seedsPerRound + 1; seed <= (round+1)*seedsPerRound; seed++ {
		if err := c.play(tree, base, s, seed); err != nil {
			return c, err
		}
		if !slices.ContainsFunc(measures(), func(m measure) bool { return m.alwaysAbove(c.tree, c.base) || m.alwaysAbove(c.base, c.tree) }) {
			break
		}
	}
	c.decide()
	return c, nil
}

// compare returns a verdict that fresh seeds have confirmed, or else same.
func compare(tree, base source, s scene.Scene) (comparison, error) {
	c, err := playRound(tree, base, s, 0)
	if err != nil || c.verdict == same {
		return c, err
	}
	fresh, err := playRound(tree, base, s, 1)
	c.tree = append(c.tree, fresh.tree...)
	c.base = append(c.base, fresh.base...)
	c.because = slices.DeleteFunc(c.because, func(name string) bool { return !slices.Contains(fresh.because, name) })
	if fresh.verdict != c.verdict || len(c.because) == 0 {
		c.verdict = same
	}
	return c, err
}

// collapsePoints is the rise of lost calls, in percentage points, that must never ship without a known cause.
const collapsePoints = 10

// confirmCollapse plays the remaining seeds of both rounds, if a run of c has come near a collapse.
func confirmCollapse(tree, base source, s scene.Scene, c comparison) (_ comparison, err error) {
	near := false
	for i := range c.tree {
		near = near || c.tree[i].Lost-c.base[i].Lost >= collapsePoints/2
	}
	for near && err == nil && len(c.tree) < 2*seedsPerRound {
		err = c.play(tree, base, s, uint64(len(c.tree)+1))
	}
	return c, err
}

func (c comparison) collapsed() bool {
	lost := measures()[0]
	return lost.mean(c.tree)-lost.mean(c.base) >= collapsePoints
}

// isNoticeable reports whether users would notice the difference behind the verdict.
func (c comparison) isNoticeable() bool {
	const points, seconds = 2, 0.5
	differs := func(m measure, by float64) bool {
		return slices.Contains(c.because, m.name) && math.Abs(m.mean(c.tree)-m.mean(c.base)) >= by
	}
	return c.verdict != same && (differs(measures()[0], points) || differs(measures()[1], seconds))
}

// String lists the measures whose means differ by at least half of their amount.
func (c comparison) String() string {
	var parts []string
	for _, m := range measures() {
		if x, y := m.mean(c.tree), m.mean(c.base); max(x-y, y-x) > m.amount/2 {
			parts = append(parts, fmt.Sprintf("%s %.3g -> %.3g", m.name, y, x))
		}
	}
	return strings.Join(parts, ", ")
}
