package route

import (
	"fmt"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// checkSkipping compares the results for an expression with those of an automaton that skips nothing.
func checkSkipping(text, path string) error {
	var m core.Match
	if AddRegexp(&m, text) != nil {
		return nil
	}
	quick := m.Paths[0]
	thorough := quick
	thorough.Regexp = new(*quick.Regexp)
	thorough.Regexp.Opening = core.PathOpening{}
	thorough.Regexp.Last = core.StateSet{}
	results := func(p core.Pattern) [3]bool {
		below := p
		below.Subtree = p.Segments
		return [3]bool{MatchesRegexp(p.Regexp, path), resemblesRegexp(&p, path, hasDots(path)), resemblesRegexp(&below, path, hasDots(path))}
	}
	if got, want := results(quick), results(thorough); got != want {
		return fmt.Errorf("%s matches, resembles and covers %s: %v, but %v without skipping", text, path, got, want)
	}
	return nil
}

func TestSkippingChangesNoResult(t *testing.T) {
	parts := strings.Fields(`/ / a b A \. . .* [^/]+ [a-b]? (a|b/) (/|$) (^|/) ^ $ $ (?i) a{2,3} ; %3B % 3 @ x x \.x x+ (xa|a)`)
	pieces := strings.Fields(`/ / a a b x x A . .. ; \ %2F %3B %20 %2561 % # @ 3`)
	rapid.Check(t, func(t *rapid.T) {
		for range 20 {
			text := strings.Join(rapid.SliceOfN(rapid.SampledFrom(parts), 1, 4).Draw(t, "parts"), "")
			path := "/" + strings.Join(rapid.SliceOfN(rapid.SampledFrom(pieces), 0, 10).Draw(t, "pieces"), "")
			if err := checkSkipping(text, path); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzPathRegexp(f *testing.F) {
	for _, text := range []string{`\.(bak|sql)$`, `^/api/v\d+/admin/`, `(?i)\.(png|jpe?g)$`, `/[[:alpha:]]{2,5}(/|$)`, `a%40b/[^/]*$`} {
		f.Add(text, "api/v1/admin;x/a.sql.")
	}
	f.Fuzz(func(t *testing.T, text, path string) {
		if err := checkSkipping(text, "/"+path); err != nil {
			t.Fatal(err)
		}
	})
}

// BenchmarkLongPathAndSuffixes has a budget of 1 ms for each path.
func BenchmarkLongPathAndSuffixes(b *testing.B) {
	var routes []*core.Route
	for i := range 50 {
		routes = append(routes, restricted(regexpRoute(b, fmt.Sprintf(`\.(e%d|f%d)$`, i, i))))
	}
	lv := listenerWith(routes...)
	for _, text := range []string{"a/b1", "a.b1", "a;b1", "a%20", ".e.e", "....", "/../", ".e1x"} {
		b.Run(strings.ReplaceAll(text, "/", "_"), func(b *testing.B) {
			r := core.Request{Method: "GET", Target: "/" + strings.Repeat(text, 2000)}
			for b.Loop() {
				Match(lv, &r)
			}
		})
	}
}
