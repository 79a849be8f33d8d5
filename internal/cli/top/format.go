package top

import (
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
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

func names(ids []core.NodeID, between string) string {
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

// marker returns the sign of a level, which is empty for info.
func marker(level string) string {
	return when(level == api.LevelError, "!!") + when(level == api.LevelWarn, "!")
}

func levelStyle(level string) style {
	switch level {
	case api.LevelError:
		return bad
	case api.LevelWarn:
		return warn
	}
	return plain
}

// withLevel returns text with the marker and colour of its level.
func withLevel(level, text string) line {
	return levelStyle(level).of(marker(level) + when(marker(level) != "", " ") + text)
}

// arrows shows in which directions a list of n entries continues beyond its visible range.
func arrows(from, to, n int) string {
	return when(from > 0 || to < n, " ") + when(from > 0, "↑") + when(to < n, "↓")
}

// figure renders a labelled value that follows others in a row.
func figure(name, value string) line { return join(dim.of("  "+name+" "), plain.of(value)) }

// states returns the node states, worst first.
func states() []string {
	return []string{api.StateUnhealthy, api.StateDegraded, api.StateSuspect, api.StateDown, api.StateDraining, api.StateDrained, api.StateNotReady, api.StateChecking, api.StateAsleep,
		api.StateHealthy}
}

func stateStyle(state string) style {
	switch state {
	case api.StateHealthy:
		return good
	case api.StateUnhealthy:
		return bad
	case api.StateAsleep:
		return dim
	}
	return warn
}
