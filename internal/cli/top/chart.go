package top

import (
	"math"
	"slices"
	"time"

	"roost/internal/format/human"
)

// minChartSteps keeps the first steps after a start from being stretched over a whole chart.
const minChartSteps = 10

// series is a figure's history with its scale.
type series struct {
	title     string
	values    []float64 // oldest first; negative where nothing was measured
	step      time.Duration
	toCome    float64 // the share of the last step that has not passed yet
	low, high float64
	number    func(float64) string
	unit      string
	pick      func(a, b float64) float64 // combines values that share a column
	style     style
}

func (s *state) cameHomeSeries() series {
	h := s.view.History
	return series{title: "CAME HOME", values: h.CameHome, step: time.Duration(h.StepSeconds) * time.Second, toCome: s.stepToCome(), low: h.CameHomeFloor, high: 1,
		number: func(v float64) string { return human.Thousands(int(math.Round(100 * v))) }, unit: " %", pick: math.Min, style: good}
}

func (s *state) rateSeries() series {
	h := s.view.History
	high := max(h.RateCeiling, 1)
	r := series{title: "REQUESTS PER SECOND", values: h.Rate, step: time.Duration(h.StepSeconds) * time.Second, toCome: s.stepToCome(), high: high,
		number: func(v float64) string { return human.Thousands(int(v)) }, pick: math.Max, style: accent}
	if s.view.Groups != nil {
		r.title = "NEW CONNECTIONS AND REQUESTS PER SECOND"
	}
	return r
}

// stepToCome returns the share of the history's last step that has not passed yet.
func (s *state) stepToCome() float64 {
	h := &s.view.History
	if h.Start.IsZero() || h.StepSeconds <= 0 {
		return 0
	}
	passed := s.view.Time.Sub(h.Start).Seconds() / float64(h.StepSeconds)
	return min(max(float64(len(h.Rate))-passed, 0), 1)
}

// steps returns the length of the series in steps.
func (r series) steps() float64 { return float64(len(r.values)) - r.toCome }

func (r series) scale() line { return dim.of(r.number(r.low) + "–" + r.number(r.high) + r.unit) }

// height returns the height of column i of n on the scale, from 0 to 1, or -1 if it has no value.
func (r series) height(i, n int) float64 {
	from := int(float64(i) * r.steps() / float64(n))
	to := int(float64(i+1) * r.steps() / float64(n))
	if i == n-1 {
		to = len(r.values)
	}
	shown := -1.0
	for _, v := range r.values[from:max(to, from+1)] {
		if shown < 0 {
			shown = v
		} else if v >= 0 {
			shown = r.pick(shown, v)
		}
	}
	if shown < 0 {
		return -1
	}
	return min(max((shown-r.low)/(r.high-r.low), 0), 1)
}

// block returns a block character whose height represents share, from 0 to 1.
func block(share float64) string {
	blocks := []rune("▁▂▃▄▅▆▇")
	return string(blocks[min(max(int(share*6), 0), 6)])
}

// sparkline draws r in one row, newest at the right.
func (r series) sparkline(width int) line {
	r.toCome = 0 // a column is at least one step
	n := min(len(r.values), width)
	l := dim.repeat("·", width-n)
	for i := range n {
		if h := r.height(i, n); h < 0 {
			l = append(l, dim.of("·")...)
		} else {
			l = append(l, r.style.of(block(h+0.08))...) // round to the nearest height
		}
	}
	return l
}

// chart draws r in rows lines, including its title and both axes.
func (r series) chart(width, rows int) []line {
	r.values = append(slices.Repeat([]float64{-1}, max(minChartSteps-len(r.values), 0)), r.values...)
	top := dim.of(r.number(r.high) + r.unit)
	bottom := dim.of(r.number(r.low) + r.unit)
	margin := top.width() + 1
	columns := width - margin - 2
	height := rows - 3
	eighths := make([]int, columns)
	for i := range eighths {
		if h := r.height(i, columns); h >= 0 {
			eighths[i] = max(int(math.Round(h*float64(8*height))), 1)
		}
	}
	lines := []line{dim.of(" " + r.title)}
	blocks := []rune(" ▁▂▃▄▅▆▇█")
	for y := height - 1; y >= 0; y-- {
		row := make([]rune, columns)
		for i, n := range eighths {
			row[i] = blocks[min(max(n-8*y, 0), 8)]
		}
		lines = append(lines, join(when(y == height-1, top).right(margin), dim.of(" │"), r.style.of(string(row))))
	}
	return append(lines, join(bottom.right(margin), dim.of(" └"), dim.repeat("─", columns)),
		join(gap(margin+2), spread(dim.of(human.Age(time.Duration(r.steps()*float64(r.step)))+" ago"), dim.of("now"), columns)))
}
