package top

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"roost"
	"roost/internal/admin/api"
)

const noFigure = "–"

func thousands[N int | int64](n N) string {
	s := strconv.FormatInt(int64(n), 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

func count(n int, thing string) string {
	if n != 1 {
		thing += "s"
	}
	return thousands(n) + " " + thing
}

func rate(r float64) string {
	switch {
	case r > 0 && r < 9.95:
		return fmt.Sprintf("%.1f", max(r, 0.1))
	case r >= 999_999.5:
		return fmt.Sprintf("%.2f M", r/1e6)
	}
	return thousands(int(math.Round(r)))
}

// percent never rounds to 0 or 100: those mean none and all.
func percent(share float64, digits int) string {
	p, step := share*100, math.Pow10(-digits)
	if share > 0 && share < 1 {
		p = min(max(p, step), 100-step)
	}
	return fmt.Sprintf("%.*f %%", digits, p)
}

func latency(ms float64) string {
	switch {
	case ms <= 0:
		return noFigure
	case ms < 9.95:
		return fmt.Sprintf("%.1f ms", max(ms, 0.1))
	case ms < 999.5:
		return fmt.Sprintf("%.0f ms", ms)
	}
	return fmt.Sprintf("%.1f s", ms/1000)
}

func age(d time.Duration) string {
	switch {
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", max(d, 0)/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d hours", d/time.Hour)
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

func names(ids []roost.NodeID, between string) string {
	texts := make([]string, len(ids))
	for i, id := range ids {
		texts[i] = string(id)
	}
	return strings.Join(texts, between)
}

// when is v if ok, else nothing.
func when[T any](ok bool, v T) (zero T) {
	if ok {
		return v
	}
	return zero
}

// block is a column of the height share, from 0 to 1.
func block(share float64) string {
	blocks := []rune("▁▂▃▄▅▆▇")
	return string(blocks[min(max(int(share*6), 0), 6)])
}

// sparkline draws values between low and high, the latest at the right. Where several share a column, pick chooses. Negative ones are gaps.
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
			l = append(l, st.of(block((shown-low)/(high-low)+0.08))...) // to the nearest height
		}
	}
	return l
}

// levelled is a text with the sign and the colour of its level.
func levelled(level, text string) line {
	switch level {
	case api.LevelError:
		return bad.of("!! " + text)
	case api.LevelWarn:
		return warn.of("! " + text)
	}
	return plain.of(text)
}

// states are those of a node, the worst first.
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
