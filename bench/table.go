package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"roost/internal/format/human"
)

// maxOthers is the share of the machine that other processes may use before a table shows a
// warning.
const maxOthers = 0.05

// column is one figure of a row.
type column struct {
	name string
	of   func(Row) string
}

// columns returns the columns for a case.
func columns(c Case) []column {
	k := c.Kind
	count := func(name string, of func(Sample) int64) column {
		return column{name, func(r Row) string { return strconv.FormatInt(of(r.Median), 10) }}
	}
	number := func(name, format string, of func(Sample) float64) column {
		return column{name, func(r Row) string { return fmt.Sprintf(format, of(r.Median)) }}
	}
	latency := func(name string, of func(Sample) float64) column {
		return column{name, func(r Row) string { return human.LatencyFromMicros(of(r.Median)) }}
	}
	rounds := func(f Figure) column {
		return column{"spread", func(r Row) string { return cmp.Or(spread(f.each(r.Rounds), f.number), "-") }}
	}
	others := column{"others", func(r Row) string { return fmt.Sprintf("%.0f %%", r.Median.Others*100) }}
	errors := count("errors", func(s Sample) int64 { return s.Errors })
	rss := count("RSS MiB", func(s Sample) int64 { return s.RSS >> 20 })
	if k == Resting || k == Checking {
		var cs []column
		for _, f := range restFigures(c) {
			cs = append(cs, column{string(f), func(r Row) string { return f.format(f.of(r.Median)) }}, rounds(f))
		}
		return append(cs, number("shared", "%.1f MB", func(s Sample) float64 { return float64(s.Shared) / 1e6 }), others)
	}
	if k == Idle {
		return []column{count("connections", func(s Sample) int64 { return s.Requests }),
			number("KiB each", "%.2f", func(s Sample) float64 { return s.Memory / 1024 }), rss,
			count("lost", func(s Sample) int64 { return s.Errors })}
	}
	if k == Transfer {
		return []column{count("transfers", func(s Sample) int64 { return s.Requests }), number("KiB each", "%.0f", AllMemory.of), rounds(AllMemory),
			number("process", "%.0f", Memory.of), number("kernel", "%.0f", func(s Sample) float64 { return s.Kernel / 1024 })}
	}
	if k == Flooded {
		return []column{count("connections", func(s Sample) int64 { return s.Requests }), count("served", func(s Sample) int64 { return s.Served }),
			count("served again", func(s Sample) int64 { return s.Kept }), count("503", func(s Sample) int64 { return s.Refused }),
			count("closed", func(s Sample) int64 { return s.Closed }), count("silent", func(s Sample) int64 { return s.Silent }), rss}
	}
	cs := []column{number("req/s", "%.0f", func(s Sample) float64 { return s.RPS }), number("CPU us/req", "%.2f", func(s Sample) float64 { return s.CPU }),
		rounds(CPU), number("user", "%.2f", func(s Sample) float64 { return s.User }), number("sys", "%.2f", func(s Sample) float64 { return s.Sys }),
		latency("p50", func(s Sample) float64 { return s.P50 }), latency("p99", func(s Sample) float64 { return s.P99 }),
		latency("p99.9", func(s Sample) float64 { return s.P999 }), errors}
	if c.Goal.Of == P99 {
		cs = append(cs, column{"p99 spread us", rounds(P99).of})
	}
	if k == Storm {
		cs = append(cs, number("all served", "%.2f s", AllServed.of), rounds(AllServed))
	}
	if c.Gzip {
		cs = append(cs, number("gzip MB/s", "%.1f", func(s Sample) float64 { return s.Compressed / 1e6 }), number("KiB each", "%.2f", Size.of),
			count("uncompressed", func(s Sample) int64 { return s.Plain }))
	}
	if k == Slow {
		cs = append(cs, latency("p99 alone", func(s Sample) float64 { return s.AloneP99 }), count("slow", func(s Sample) int64 { return s.Slow }),
			count("cut", func(s Sample) int64 { return s.Cut }))
	}
	return append(cs, rss, others,
		column{"CPU x", func(r Row) string { return times(r.CPUx) }}, column{"p50 x", func(r Row) string { return times(r.P50x) }},
		column{"p99 x", func(r Row) string { return times(r.P99x) }}, column{"p99.9 x", func(r Row) string { return times(r.P999x) }})
}

// restFigures returns the figures that the table of a case without clients shows.
func restFigures(c Case) []Figure {
	switch {
	case c.EarlySeconds > 0:
		return []Figure{EarlyCPU, CheckingCPU, Wakeups, CheckingMemory}
	case c.Kind == Checking:
		return []Figure{CheckCPU, Wakeups, CheckingMemory}
	case c.Pools > 0:
		return []Figure{Start, Reload, IdleCPU, Wakeups, Private}
	}
	return []Figure{IdleCPU, Wakeups, Private}
}

// table prints the results of a case in human-readable form.
func table(w io.Writer, r Result) error {
	cs := columns(r.Case)
	if r.Direct != nil {
		for _, f := range []Figure{P50, P99} {
			cs = append(cs, column{"added " + string(f), func(row Row) string { return f.number(r.addedLatency(row, f)) + " us" }})
		}
	}
	head := []string{""}
	for _, c := range cs {
		head = append(head, c.name)
	}
	rows := [][]string{head}
	worst := 0.0
	rounds := 0
	for _, row := range r.Rows {
		worst = max(worst, row.Median.Others)
		rounds = max(rounds, len(row.Rounds))
		cells := []string{row.Name}
		for _, c := range cs {
			cells = append(cells, c.of(row))
		}
		if row.Invalid != "" {
			cells = append(cells, "INVALID: "+row.Invalid)
		}
		rows = append(rows, cells)
	}
	about := r.Case.About
	if r.Case.Share > 0 {
		about += fmt.Sprintf(" (%.0f req/s)", r.Case.Rate)
	}
	than := "no peer to compare with"
	if r.Case.Kind == Resting || r.Case.Kind == Checking || r.Case.Kind == Transfer {
		than = "a new start in each round"
	} else if r.Better != "" {
		than = "x: ratio to " + r.Better + " in the same round"
	}
	caveat := ""
	if worst > maxOthers {
		caveat = fmt.Sprintf("Others used up to %.0f %% of the machine meanwhile: these figures are rough.\n", worst*100)
	}
	_, err := fmt.Fprintf(w, "== %s: %s (median of %d; %s)\n%s%s\n", r.Case.Name, about, rounds, than, align(rows), caveat)
	return err
}

// align formats rows in columns. The first column and any cells beyond the header are left-aligned;
// the rest are right-aligned.
func align(rows [][]string) string {
	width := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row[:min(len(row), len(width))] {
			width[i] = max(width[i], len(cell))
		}
	}
	var b strings.Builder
	for _, row := range rows {
		for i, cell := range row {
			switch {
			case i == 0:
				fmt.Fprintf(&b, "%-*s", width[0], cell)
			case i < len(width):
				fmt.Fprintf(&b, "  %*s", width[i], cell)
			default:
				b.WriteString("  " + cell)
			}
		}
		b.WriteByte('\n')
	}
	return b.String()
}

// spread formats the lowest and the highest of the rounds' values. It returns "" for fewer than two.
func spread(xs []float64, format func(float64) string) string {
	if len(xs) < 2 {
		return ""
	}
	return format(slices.Min(xs)) + ".." + format(slices.Max(xs))
}

func times(x float64) string {
	if x == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", x)
}
