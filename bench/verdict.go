package main

import (
	"cmp"
	"io"
	"slices"
	"strconv"
	"strings"
)

// Verdict rates Roost's result in a case against one of its goals.
type Verdict struct {
	Case       string  `json:"case"`
	Name       string  `json:"contestant"`
	Peer       string  `json:"better_peer,omitempty"`
	PeerFigure string  `json:"peers_figure"`
	Figure     string  `json:"figure"`
	Ratio      float64 `json:"ratio"`
	// Spread is the range over the rounds of the judged value, which is the ratio or Roost's figure.
	Spread string  `json:"spread,omitempty"`
	Goal   Goal    `json:"goal"`
	Growth bool    `json:"growth,omitempty"` // Peer is a smaller case, and Goal limits the ratio to it
	OK     string  `json:"ok"`               // "aim", "must" or "NO"; "yes" in pass/fail cases; "-" without a goal or result
	P50x   float64 `json:"p50_ratio"`
	P99x   float64 `json:"p99_ratio"`
	P999x  float64 `json:"p999_ratio"`
}

// verdicts judges Roost by each goal of a case, and adds separate comparisons with roostBefore and
// the blind relay.
func (r *Result) verdicts() (vs []Verdict) {
	for i, row := range r.Rows {
		if row.Peer || row.Context || row.Name == roostBefore {
			continue
		}
		others := []string{blindRelay}
		if i+1 < len(r.Rows) && r.Rows[i+1].Name == roostBefore { // it has the configuration of the row above it
			others = []string{roostBefore, blindRelay}
		}
		for _, g := range r.Case.goals() {
			v := r.compare(row, r.better(g.Of), g.Of)
			v.Goal = g
			v.P50x = row.P50x
			v.P99x = row.P99x
			v.P999x = row.P999x
			if !g.Of.relative() {
				v.Spread = spread(g.Of.each(row.Rounds), g.Of.number)
			}
			if row.Invalid != "" {
				v.Figure = "-"
				v.OK = "NO"
			} else {
				v.OK = r.judge(g, row.Median, v.Ratio)
			}
			vs = append(vs, v)
			for _, name := range others {
				if other := r.valid(name); other != nil && row.Invalid == "" {
					vs = append(vs, r.compare(row, other, g.Of))
				}
			}
		}
	}
	return vs
}

// growth compares Roost's figures with those in the Smaller case, if that is among the earlier
// results.
func (r *Result) growth(earlier []Result) (vs []Verdict) {
	i := slices.IndexFunc(earlier, func(e Result) bool { return e.Case.Name == r.Case.Smaller })
	if i < 0 {
		return nil
	}
	large := r.valid("roost")
	small := earlier[i].valid("roost")
	if large == nil || small == nil {
		return nil
	}
	for _, g := range r.Case.goals() {
		v := r.compare(*large, small, g.Of)
		v.Peer = r.Case.Smaller
		v.Goal = Goal{g.Of, maxGrowth, maxGrowth}
		v.Growth = true
		v.OK = yes(v.Ratio <= maxGrowth)
		vs = append(vs, v)
	}
	return vs
}

// compare returns a verdict without a goal on one figure of two rows. other may be nil.
func (r *Result) compare(row Row, other *Row, f Figure) Verdict {
	v := Verdict{Case: r.Case.Name, Name: row.Name, PeerFigure: "-", Figure: r.figure(f, row.Median), Goal: Goal{Of: f}, OK: "-"}
	if other != nil {
		rs := ratios(row.Rounds, other.Rounds, f.of)
		v.Peer = other.Name
		v.PeerFigure = r.figure(f, other.Median)
		v.Ratio = median(rs)
		v.Spread = spread(rs, times)
	}
	return v
}

// figure formats the figure of a sample that the verdict shows.
func (r *Result) figure(f Figure, s Sample) string {
	if r.Case.Kind == Flooded {
		return strconv.FormatInt(s.Served, 10) + " served"
	}
	return f.format(f.of(s))
}

func (r *Result) judge(g Goal, s Sample, ratio float64) string {
	judged := ratio
	switch {
	case r.Case.Kind == Flooded:
		n := int64(r.Case.Limit)
		return yes(s.Served == n && s.Kept == n && s.Refused+s.Closed == s.Requests-n)
	case r.Case.Kind == Slow:
		return yes(s.Errors == 0)
	case g.Must == 0:
		return "-"
	case !g.Of.relative():
		judged = g.Of.of(s)
	case ratio == 0:
		return "-"
	}
	if s.Errors > 0 {
		return "NO" // failed requests invalidate the result
	}
	switch {
	case judged <= g.Aim:
		return "aim"
	case judged <= g.Must:
		return "must"
	}
	return "NO"
}

func yes(ok bool) string {
	if ok {
		return "yes"
	}
	return "NO"
}

// summary prints the verdicts in human-readable form.
func summary(w io.Writer, vs []Verdict) error {
	rows := [][]string{{"case", "", "better peer", "its", "Roost", "ratio", "spread", "must", "aim", "ok?", "p50 x", "p99 x", "p99.9 x"}}
	for _, v := range vs {
		must := times(v.Goal.Must)
		aim := times(v.Goal.Aim)
		if f := v.Goal.Of; v.Goal.Must > 0 && !f.relative() && !v.Growth {
			must = f.format(v.Goal.Must)
			aim = f.format(v.Goal.Aim)
		}
		rows = append(rows, []string{strings.TrimSpace(v.Case + " " + string(v.Goal.Of)), v.Name, cmp.Or(v.Peer, "-"), v.PeerFigure, v.Figure,
			times(v.Ratio), cmp.Or(v.Spread, "-"), must, aim, v.OK, times(v.P50x), times(v.P99x), times(v.P999x)})
	}
	_, err := io.WriteString(w, align(rows))
	return err
}
