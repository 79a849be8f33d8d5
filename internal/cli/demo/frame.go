package demo

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"roost/internal/format/human"
)

// state holds the data displayed at one moment.
type state struct {
	Result
	opts   Options
	at     time.Duration
	victim int
	killed bool
	warm   [2][]int // warm functions per node; -1 if the node is dead
}

// paint colours text if it is true.
type paint bool

const (
	bold   = "1"
	dim    = "2"
	red    = "31"
	green  = "32"
	yellow = "33"
)

func (p paint) as(style, text string) string {
	if !p || text == "" {
		return text
	}
	return "\x1b[" + style + "m" + text + "\x1b[0m"
}

// Widths within a frame, which fits in 80 columns.
const (
	labelWidth  = 25
	columnWidth = 26
	barWidth    = 20
)

// title returns the lines that introduce the demo.
func title(s state, p paint) []string {
	return []string{
		p.as(bold, fmt.Sprintf("A function's first call on a node is slow: a cold start, %s.", human.Millis(s.opts.Cold))),
		fmt.Sprintf("The same %g calls a second to %d functions go through Roost, which brings each", s.opts.Rate, s.opts.Functions),
		fmt.Sprintf("function home to one of %d nodes, and through round robin. A node keeps %d warm.", s.opts.Nodes, s.opts.Capacity),
	}
}

// frame draws a state.
func frame(s state, p paint) []string {
	lines := title(s, p)
	text := func(label, a, b string) {
		lines = append(lines, strings.TrimRight(left(label, labelWidth)+right(a, columnWidth)+right(b, columnWidth), " "))
	}
	coloured := func(label, a, b string) {
		lines = append(lines, left(label, labelWidth)+p.as(green, right(a, columnWidth))+p.as(yellow, right(b, columnWidth)))
	}
	a, b := &s.Roost, &s.RoundRobin

	coloured(progress(s), "Roost", "round robin")
	text("calls", human.Thousands(a.Calls), human.Thousands(b.Calls))
	text("failed", human.Thousands(a.Failed), human.Thousands(b.Failed))
	text("cold starts", human.Thousands(a.Cold), human.Thousands(b.Cold))
	coloured("  per function", twoDigits(a.PerFunction()), twoDigits(b.PerFunction()))
	top := highest(a.PerSecond, b.PerSecond)
	coloured("  each second", spark(a.PerSecond, top), spark(b.PerSecond, top))
	text("half of all calls within", human.Millis(a.P50), human.Millis(b.P50))
	coloured("99 % of all calls within", human.Millis(a.P99), human.Millis(b.P99))
	text("one hot function", hotSpread(a.Hot), hotSpread(b.Hot))
	lines = append(lines, "")
	for i := range s.warm[sideRoost] {
		label := "warm functions, " + nodeName(i)
		if s.warm[sideRoost][i] < 0 {
			lines = append(lines, left(label, labelWidth)+p.as(red, right("killed", columnWidth)+right("killed", columnWidth)))
			continue
		}
		coloured(label, bar(s.warm[sideRoost][i], s.opts.Capacity), bar(s.warm[sideRobin][i], s.opts.Capacity))
	}
	lines = append(lines, "")
	if !s.killed {
		return append(lines, p.as(dim, "Soon one node is killed, on both sides."), "", "", "")
	}
	k := a.Kill
	lines = append(lines, p.as(red, fmt.Sprintf("%s was killed at %s, on both sides. Since then:", nodeName(s.victim), human.Seconds(k.At))))
	text("cold starts", human.Thousands(a.coldAfterKill()), human.Thousands(b.coldAfterKill()))
	text(fmt.Sprintf("  of the %d at home there", k.Homes), human.Thousands(k.Restarts), "no homes here")
	text("other functions moved", human.Thousands(k.Moved), "no homes here")
	return lines
}

func hotFunctionNotice() string {
	return fmt.Sprintf("one function is suddenly hot, with %d calls a second of %s each", hotRate, human.Millis(hotDuration))
}

// hotSpread describes where the calls of the hot function went.
func hotSpread(h *Hot) string {
	switch {
	case h == nil:
		return "not yet"
	case len(h.Calls) == 1:
		return "1 node"
	}
	return fmt.Sprintf("%d nodes, busiest %.0f %%", len(h.Calls), 100*h.Busiest())
}

func progress(s state) string {
	if s.opts.For > 0 {
		return human.Seconds(min(s.at, s.opts.For)) + " of " + human.Seconds(s.opts.For)
	}
	return human.Seconds(s.at) + ", Ctrl-C ends"
}

const plainHead = "          ----------------- Roost -----------------   -------------- round robin --------------\n" +
	"   time    calls failed   cold per fn      p50      p99    calls failed   cold per fn      p50      p99\n"

// plainLine formats a state as one line, for files and pipes.
func plainLine(s state) string {
	side := func(d *Side) string {
		return fmt.Sprintf("%8s %6s %6s %6s %8s %8s", human.Thousands(d.Calls), human.Thousands(d.Failed), human.Thousands(d.Cold), twoDigits(d.PerFunction()), human.Millis(d.P50),
			human.Millis(d.P99))
	}
	return fmt.Sprintf("%7s %s %s\n", human.Seconds(s.at), side(&s.Roost), side(&s.RoundRobin))
}

// summary formats the final result.
func summary(s state) string {
	var b strings.Builder
	a := &s.Roost
	r := &s.RoundRobin
	ak := a.Kill
	rk := r.Kill
	when := "Until " + nodeName(s.victim) + " was killed"
	if !s.killed {
		when = "Until the end, before any node was killed"
		ak = a.asKill()
		rk = r.asKill()
	}
	per := func(k *Kill) string {
		return fmt.Sprintf("%s cold starts per function (%s for %s), p50 %s, p99 %s", twoDigits(k.PerFunction()), human.Thousands(k.Cold), human.Thousands(k.Called),
			human.Millis(k.P50), human.Millis(k.P99))
	}
	fmt.Fprintf(&b, "%s:\n  Roost        %s\n  round robin  %s\n", when, per(ak), per(rk))
	if s.killed {
		fmt.Fprintf(&b, "After it:\n")
		fmt.Fprintf(&b, "  Roost        %s cold starts: %s of functions that lost their home (%s of %s were called),\n", human.Thousands(a.coldAfterKill()),
			human.Thousands(ak.Restarts), human.Thousands(ak.Back), human.Thousands(ak.Homes))
		fmt.Fprintf(&b, "               %s of functions never called before, %s of all others;\n", human.Thousands(ak.First), human.Thousands(ak.Again))
		fmt.Fprintf(&b, "               %s of surviving nodes moved\n", human.Count(ak.Moved, "function"))
		fmt.Fprintf(&b, "  round robin  %s cold starts\n", human.Thousands(r.coldAfterKill()))
	}
	if a.Hot != nil && r.Hot != nil {
		fmt.Fprintf(&b, "Then %s:\n", hotFunctionNotice())
		fmt.Fprintf(&b, "  Roost        %s; cold starts of other functions: %s\n", hotSpread(a.Hot), human.Thousands(a.Hot.Others))
		fmt.Fprintf(&b, "  round robin  %s; cold starts of other functions: %s\n", hotSpread(r.Hot), human.Thousands(r.Hot.Others))
	}
	fmt.Fprintf(&b, "Failed calls: %s of %s through Roost, %s of %s through round robin.\n", human.Thousands(a.Failed), human.Thousands(a.Calls), human.Thousands(r.Failed),
		human.Thousands(r.Calls))
	if late := max(a.Late, r.Late); late > a.Calls/100 {
		fmt.Fprintf(&b, "This machine was too busy: %s calls went out more than %s late. Try --rate %.0f.\n", human.Thousands(late), human.Millis(lateAfter),
			max(s.opts.Rate/4, 1))
	}
	return b.String()
}

// spark draws a sparkline with eight levels. A positive value is never drawn as blank.
func spark(ns []int, top int) string {
	const eighths = " ▁▂▃▄▅▆▇█"
	var b strings.Builder
	for _, n := range ns {
		i := 0
		if top > 0 {
			i = (n*8 + top - 1) / top
		}
		b.WriteRune([]rune(eighths)[min(i, 8)])
	}
	return b.String()
}

func highest(nss ...[]int) (top int) {
	for _, ns := range nss {
		for _, n := range ns {
			top = max(top, n)
		}
	}
	return top
}

// bar draws a bar for the fraction n/of, followed by n.
func bar(n, of int) string {
	full := 0
	if of > 0 {
		full = min(n*barWidth/of, barWidth)
	}
	return strings.Repeat("█", full) + strings.Repeat("░", barWidth-full) + fmt.Sprintf("%5d", n)
}

func left(text string, width int) string {
	return text + strings.Repeat(" ", max(width-utf8.RuneCountInString(text), 0))
}

func right(text string, width int) string {
	return strings.Repeat(" ", max(width-utf8.RuneCountInString(text), 0)) + text
}

func twoDigits(x float64) string { return fmt.Sprintf("%.2f", x) }
