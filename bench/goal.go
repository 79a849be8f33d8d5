package main

import (
	"fmt"
	"slices"

	"roost/internal/format/human"
)

// Goal holds the required and the desired result for Roost in a case. Zero means no goal.
type Goal struct {
	Of   Figure  `json:"of,omitempty"`
	Must float64 `json:"must,omitempty"`
	Aim  float64 `json:"aim,omitempty"`
}

// goals returns all goals of a case. The first one selects the better peer of its table.
func (c Case) goals() []Goal { return slices.Concat([]Goal{c.Goal}, c.MoreGoals) }

// Figure selects the metric that is judged.
type Figure string

const (
	CPU       Figure = ""           // CPU time per request
	P50       Figure = "p50"        // median latency
	P99       Figure = "p99"        // latency
	Size      Figure = "size"       // of a compressed body
	Memory    Figure = "memory"     // per idle connection
	AllMemory Figure = "all memory" // per transfer, with sockets and pipes
	IdleCPU   Figure = "idle CPU"   // CPU time per second without traffic
	Wakeups   Figure = "wake-ups"   // context switches of all threads per second without traffic
	Private   Figure = "private"    // anonymous memory without traffic
	Start     Figure = "start"      // time until the first response
	Reload    Figure = "reload"     // CPU time of a reload that changes one pool
	AllServed Figure = "all served" // duration of a storm

	CheckCPU       Figure = "check"        // CPU time per health check
	CheckingCPU    Figure = "checking CPU" // CPU time per second with health checks
	CheckingMemory Figure = "peak private" // highest anonymous memory with health checks
	EarlyCPU       Figure = "early CPU"    // CPU time of the first Case.EarlySeconds
)

// figures gives the unit of each Figure, and its value in that unit.
var figures = map[Figure]struct {
	unit     string
	decimals int
	of       func(Sample) float64
}{
	CPU:       {"us", 2, func(s Sample) float64 { return s.CPU }},
	P50:       {"us", 0, func(s Sample) float64 { return s.P50 }},
	P99:       {"us", 0, func(s Sample) float64 { return s.P99 }},
	Size:      {"KiB", 2, func(s Sample) float64 { return s.Size / 1024 }},
	Memory:    {"KiB", 2, func(s Sample) float64 { return s.Memory / 1024 }},
	AllMemory: {"KiB", 0, func(s Sample) float64 { return (s.Memory + s.Kernel) / 1024 }},
	IdleCPU:   {"ms/s", 2, func(s Sample) float64 { return s.IdleCPU }},
	Wakeups:   {"/s", 1, func(s Sample) float64 { return s.Wakeups }},
	Private:   {"MB", 1, func(s Sample) float64 { return float64(s.Private) / 1e6 }},
	Start:     {"s", 2, func(s Sample) float64 { return s.Start }},
	Reload:    {"s", 2, func(s Sample) float64 { return s.Reload }},
	AllServed: {"s", 2, func(s Sample) float64 { return s.Seconds }},

	CheckCPU:       {"us", 1, func(s Sample) float64 { return s.CPU }},
	CheckingCPU:    {"ms/s", 1, func(s Sample) float64 { return s.IdleCPU }},
	CheckingMemory: {"MB", 1, func(s Sample) float64 { return float64(s.Private) / 1e6 }},
	EarlyCPU:       {"s", 2, func(s Sample) float64 { return s.Early }},
}

// relative reports whether goals for f are ratios to the better peer. Other goals are in f's unit.
func (f Figure) relative() bool {
	return slices.Contains([]Figure{CPU, P50, P99, Size, AllServed, AllMemory, CheckCPU, CheckingCPU, CheckingMemory, EarlyCPU}, f)
}

// of returns the figure of a sample, in its unit.
func (f Figure) of(s Sample) float64 { return figures[f].of(s) }

// each returns the figure of each round.
func (f Figure) each(rounds []Sample) (xs []float64) {
	for _, s := range rounds {
		xs = append(xs, f.of(s))
	}
	return xs
}

// number formats a value without its unit.
func (f Figure) number(x float64) string { return fmt.Sprintf("%.*f", figures[f].decimals, x) }

// format formats a value with its unit.
func (f Figure) format(x float64) string {
	if f == P50 || f == P99 {
		return human.LatencyFromMicros(x)
	}
	return f.number(x) + " " + figures[f].unit
}
