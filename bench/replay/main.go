package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
)

func main() {
	if err := run(os.Args[1:], os.Stdout); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(1)
	}
}

func run(args []string, out io.Writer) error {
	flags := flag.NewFlagSet("replay", flag.ContinueOnError)
	dir := flags.String("traces", "", "`folder` with traces; without it, traces are generated")
	counts := flags.String("balancers", "1,3", "`numbers` of balancers")
	seeds := flags.Int("seeds", 3, "runs to average")
	names := flags.String("rules", "haproxy,roost:spread=off,roost:max_nodes=3,roost", "`rules` to compare")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if *seeds < 1 || *seeds > 100 {
		return fmt.Errorf("-seeds %d: want 1 to 100", *seeds)
	}
	var balancers []int
	for text := range strings.SplitSeq(*counts, ",") {
		n, err := strconv.Atoi(strings.TrimSpace(text))
		if err != nil || n < 1 || n > 100 {
			return fmt.Errorf("-balancers %q: want numbers from 1 to 100", text)
		}
		balancers = append(balancers, n)
	}
	var rules []rule
	for text := range strings.SplitSeq(*names, ",") {
		r, err := parseRule(strings.TrimSpace(text))
		if err != nil {
			return err
		}
		rules = append(rules, r)
	}
	specs := flags.Args()
	if len(specs) == 0 {
		var err error
		if specs, err = defaultScenes(*dir); err != nil {
			return err
		}
	}
	for _, spec := range specs {
		sc, err := loadScene(*dir, spec)
		if err != nil {
			return fmt.Errorf("scene %s: %w", spec, err)
		}
		for _, n := range balancers {
			fmt.Fprintf(out, "\n%s: nodes %d, balancers %d, seeds %d\n", spec, sc.nodes, n, *seeds)
			fmt.Fprintf(out, "%-28s %13s %7s %7s %7s %9s %9s %9s %9s\n", "rule", sc.missName+" %", "load", "by 1 s", "worst", "mean s", "p99 s", "nodes/key", "requests")
			for _, r := range rules {
				m, err := average(sc, r, n, *seeds)
				if err != nil {
					return fmt.Errorf("scene %s, rule %s: %w", spec, r.name, err)
				}
				fmt.Fprintf(out, "%-28s %13.2f %7.3f %7.2f %7.2f %9.3f %9.3f %9.2f %9.0f\n", r.name, m.misses, m.load, m.loadBySecond, m.worstSecond,
					m.meanDelay, m.p99Delay, m.nodesPerKey, m.requests)
			}
		}
	}
	return nil
}

// average plays a scene concurrently with the seeds 1 to n, and returns the mean result.
func average(sc *scene, r rule, balancers, n int) (mean result, err error) {
	results := make([]result, n)
	errs := make([]error, n)
	var wg sync.WaitGroup
	running := make(chan struct{}, 4) // bounds memory
	for i := range n {
		running <- struct{}{}
		wg.Go(func() {
			results[i], errs[i] = play(sc, r, balancers, uint64(i+1))
			<-running
		})
	}
	wg.Wait()
	for i, r := range results {
		if errs[i] != nil {
			return result{}, errs[i]
		}
		mean.add(r, 1/float64(n))
	}
	return mean, nil
}
