package top

import (
	"strings"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/format/human"
)

const noFigure = "–"

// latency formats milliseconds, or returns noFigure if there is no measurement.
func latency(ms float64) string {
	if ms <= 0 {
		return noFigure
	}
	return human.LatencyFromMillis(ms)
}

func names(ids []roost.NodeID, between string) string {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = string(id)
	}
	return strings.Join(texts, between)
}

// when returns v if ok is true, and otherwise the zero value.
func when[T any](ok bool, v T) (zero T) {
	if ok {
		return v
	}
	return zero
}

// block returns a block character whose height represents share, from 0 to 1.
func block(share float64) string {
	blocks := []rune("▁▂▃▄▅▆▇")
	return string(blocks[min(max(int(share*6), 0), 6)])
}

// sparkline draws values on a scale from low to high, newest at the right. pick combines values
// that share a column. Negative values are drawn as gaps.
func sparkline(values []float64, width int, low, high float64, pick func(a, b float64) float64, st style) line {
	n := min(len(values), width)
	l := dim.repeat("·", width-n)
	for i := range n {
		shown := -1.0
		for _, v := range values[i*len(values)/n : (i+1)*len(values)/n] {
			if shown < 0 {
				shown = v
			} else if v >= 0 {
				shown = pick(shown, v)
			}
		}
		if shown < 0 {
			l = append(l, dim.of("·")...)
		} else {
			l = append(l, st.of(block((shown-low)/(high-low)+0.08))...) // round to the nearest height
		}
	}
	return l
}

// withLevel returns text with the marker and colour of its level.
func withLevel(level, text string) line {
	switch level {
	case api.LevelError:
		return bad.of("!! " + text)
	case api.LevelWarn:
		return warn.of("! " + text)
	}
	return plain.of(text)
}

// states returns the node states, worst first.
func states() []string {
	return []string{api.StateUnhealthy, api.StateDegraded, api.StateDown, api.StateDraining, api.StateChecking, api.StateHealthy}
}

func stateStyle(state string) style {
	switch state {
	case api.StateHealthy:
		return good
	case api.StateUnhealthy:
		return bad
	}
	return warn
}
