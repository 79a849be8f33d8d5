package main

import (
	"strings"
	"testing"

	"roost/sim/scenes/play"
	"roost/sim/scenes/scene"
)

// bySeed returns a source that repeats a list of figures.
func bySeed(figures ...play.Figures) source {
	return func(_ scene.Scene, seed uint64) (play.Figures, error) {
		return figures[int(seed-1)%len(figures)], nil
	}
}

func TestVerdicts(t *testing.T) {
	type f = play.Figures
	base := f{Lost: 4, Delay: 0.1, Cold: 10}
	bad := f{Lost: 8, Delay: 0.1, Cold: 10}
	for name, c := range map[string]struct {
		tree []f
		want verdict
	}{
		"equal":                        {[]f{base}, same},
		"more losses":                  {[]f{bad}, worse},
		"below the factor":             {[]f{{Lost: 4.9, Delay: 0.1, Cold: 10}}, same},
		"below the amount":             {[]f{{Lost: 4, Delay: 0.14, Cold: 10}}, same},
		"one seed disagrees":           {[]f{bad, bad, base}, same},
		"not on fresh seeds":           {[]f{bad, bad, bad, base, base, base}, same},
		"another measure, when fresh":  {[]f{bad, bad, bad, {Lost: 4, Delay: 1, Cold: 10}, {Lost: 4, Delay: 1, Cold: 10}, {Lost: 4, Delay: 1, Cold: 10}}, same},
		"losses outrank":               {[]f{{Lost: 8}}, worse},
		"delay for cold starts":        {[]f{{Lost: 4, Delay: 1}}, same},
		"delay for a few saved calls":  {[]f{{Lost: 3.4, Delay: 1, Cold: 10}}, same},
		"delay for many saved calls":   {[]f{{Delay: 1, Cold: 10}}, better},
		"POSTs that run a second time": {[]f{{Lost: 4, Delay: 0.1, Cold: 10, Twice: 1}}, worse},
	} {
		opposite := map[verdict]verdict{same: same, worse: better, better: worse}
		got, _ := compare(bySeed(c.tree...), bySeed(base), scene.Scene{})
		swapped, _ := compare(bySeed(base), bySeed(c.tree...), scene.Scene{})
		if got.verdict != c.want || swapped.verdict != opposite[c.want] {
			t.Errorf("%s: %s, and %s with the sides swapped; want %s and its opposite", name, got.verdict, swapped.verdict, c.want)
		}
	}
}

func TestReportEndsWithTheTotals(t *testing.T) {
	scenes, err := selectScenes("0:3, 7", "")
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	tree := func(s scene.Scene, _ uint64) (play.Figures, error) { return play.Figures{Lost: float64(s.ID)}, nil }
	if n, err := report(tree, bySeed(play.Figures{Lost: 2}), scenes, &out); n.worse != 1 || err != nil || !strings.HasSuffix(out.String(), "\n4 scenes: 1 worse, 2 better\n") {
		t.Errorf("report = %d, %v, and printed:\n%swant 1 worse and 2 better", n, err, &out)
	}
}

func TestInvalidSelectionsAreRefused(t *testing.T) {
	for _, args := range []string{"-scenes 5:5", "-scenes x", "-scenes 0:9999999", "-scenes 1,", "-kinds caches"} {
		if err := run(strings.Fields(args), nil); err == nil || !strings.Contains(err.Error(), "want") {
			t.Errorf("run(%q) = %v, want an error that lists the valid values", args, err)
		}
	}
}

func TestCollapseFailsARunUnlessItsCauseIsNamed(t *testing.T) {
	lost := func(points ...float64) source {
		return func(_ scene.Scene, seed uint64) (play.Figures, error) {
			return play.Figures{Lost: points[int(seed-1)%len(points)]}, nil
		}
	}
	for name, c := range map[string]struct {
		tree, base source
		list       string
		fails      bool
	}{
		"nine points":            {lost(22), lost(13), "", false},
		"with every seed":        {lost(55), lost(13), "", true},
		"with half of the seeds": {lost(1, 60), lost(2), "", true},
		"with one seed":          {lost(30, 1, 1, 1, 1, 1), lost(2), "", false},
		"by a small factor":      {lost(71), lost(60), "", true},
		"accepted":               {lost(55), lost(13), "abc 416 A cause.", false},
		"for another release":    {lost(55), lost(13), "def 416 A cause.", true},
		"without a cause":        {lost(55), lost(13), "abc 416", true},
	} {
		found, err := report(c.tree, c.base, []scene.Scene{scene.Generate(416)}, new(strings.Builder))
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := acceptedTrades(c.list, "abc")
		if err == nil {
			err = found.check(40, accepted)
		}
		if (err != nil) != c.fails {
			t.Errorf("%s: the run ends with %v, want a failure: %v", name, err, c.fails)
		}
	}
}
