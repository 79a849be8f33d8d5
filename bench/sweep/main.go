// Sweep times what operators wait for: the start, the commands, the API, a reload, an upgrade and the live view. Each site is
// large in one respect, such as its number of pools, and runs at a usual size and at ten times that.
//
// A time is that of the clock, from the start of a command to its end. A step that can be repeated runs up to three times,
// and its best time counts. Sweep prints the slowest steps. It fails if a step grows much faster than its job,
// which normally grows like the site. docs/benchmarks.md has the results.
package main

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

const (
	factor = 10
	// tolerance leaves room for sorting, for the CPU's caches and for noise.
	tolerance = 2.5
	// noticeable is the time below which growth is mostly noise.
	noticeable = 200 * time.Millisecond
)

// result holds the times of one step.
type result struct {
	site         *site
	step         string
	usual, large time.Duration
}

func (r result) growth() float64 { return r.large.Seconds() / r.usual.Seconds() }

func (r result) growsTooFast() bool {
	return r.large >= noticeable && r.growth() > tolerance*cmp.Or(r.site.jobs[r.step], factor)
}

func main() {
	roost := flag.String("roost", "bin/roost", "path of the roost binary")
	names := flag.String("sites", "", "sites to run, separated by commas; all when empty")
	rows := flag.Int("rows", 30, "number of the slowest steps to print")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := sweep(ctx, *roost, *names, *rows)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "sweep:", err)
		os.Exit(1)
	}
}

func sweep(ctx context.Context, roost, names string, rows int) error {
	roost, err := filepath.Abs(roost)
	if err != nil {
		return err
	}
	var results []result
	for _, s := range sites() {
		if names != "" && !slices.Contains(strings.Split(names, ","), s.name) {
			continue
		}
		fmt.Fprintln(os.Stderr, "timing", s.name)
		usual, err := measure(ctx, roost, s, s.usual)
		if err != nil {
			return fmt.Errorf("%d %s: %w", s.usual, s.name, err)
		}
		large, err := measure(ctx, roost, s, factor*s.usual)
		if err != nil {
			return fmt.Errorf("%d %s: %w", factor*s.usual, s.name, err)
		}
		for i := range usual {
			results = append(results, result{s, usual[i].step, usual[i].took, large[i].took})
		}
	}
	if results == nil {
		return fmt.Errorf("there is no site among %q", names)
	}
	return report(os.Stdout, results, rows)
}

// report prints the slowest steps and all that grow too fast, and returns an error if there are such.
func report(out io.Writer, results []result, rows int) error {
	slices.SortStableFunc(results, func(a, b result) int { return cmp.Compare(b.large, a.large) })
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "LARGE SITE\tSTEP\tUSUAL, S\tLARGE, S\tGROWTH\t")
	failed := 0
	for i, r := range results {
		remark := ""
		if r.growsTooFast() {
			remark = "too fast"
			failed++
		}
		if i < rows || r.growsTooFast() {
			fmt.Fprintf(w, "%d %s\t%s\t%.3f\t%.3f\t%.1f\t%s\n", factor*r.site.usual, r.site.name, r.step, r.usual.Seconds(), r.large.Seconds(), r.growth(), remark)
		}
	}
	w.Flush()
	if failed > 0 {
		return fmt.Errorf("%d of %d steps grow faster than their job", failed, len(results))
	}
	fmt.Fprintf(out, "%d steps were timed\n", len(results))
	return nil
}
