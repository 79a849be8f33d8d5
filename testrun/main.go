// Command testrun runs the test suites for the Makefile. It adds three things to go test:
// end-to-end tests run in parallel, each in its own network namespace; a process that outlives its
// test is a failure; and the output ends with a summary of skipped and failed tests.
//
// Usage, from the repository root:
//
//	go run ./testrun SUITE...
//
// lanes.go lists the smoke tests, the tests of make qualify, those that need both cores and so run
// alone, and those that mostly wait and so run in addition to the others. Without the right to create
// namespaces, all end-to-end tests run in one process, and only those that call t.Parallel overlap.
// Unit tests run with GOGC=300 unless it is set; Roost keeps its default in end-to-end tests.
// Property tests get the same seed in every run, unless -seed changes it.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"syscall"
	"time"
)

const suites = `
  unit       unit and contract tests, with -short
  smoke      one end-to-end test of each feature
  long       the tests that -short skips or shortens
  race       unit and contract tests under the race detector
  e2e        the other end-to-end tests, with the first and the latest release
  qualify    trial releases, the renamed module, real failovers, and a broker's reboot
  properties only the property tests, to try another -seed
`

func main() {
	if len(os.Args) > 2 && (os.Args[1] == guardFlag || os.Args[1] == isolateFlag) {
		os.Exit(guard(os.Args[2:], os.Args[1] == isolateFlag))
	}
	r := &runner{only: new(regexp.Regexp), report: newReport(os.Stdout)}
	flag.IntVar(&r.jobs, "j", 2*runtime.GOMAXPROCS(0), "the number of packages or end-to-end tests that run at once, plus a quarter for tests that mostly wait")
	flag.TextVar(r.only, "run", regexp.MustCompile(""), "run only the top-level tests that match this `regexp`")
	flag.Uint64Var(&r.seed, "seed", 1, "the seed of the property tests; not 0")
	flag.Usage = func() {
		fmt.Fprintf(os.Stderr, "usage: go run ./testrun [flags] SUITE...\n%s\n", suites)
		flag.PrintDefaults()
	}
	flag.Parse()
	if flag.NArg() == 0 || r.jobs < 1 || r.seed == 0 {
		flag.Usage()
		os.Exit(2)
	}
	if err := r.run(flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
	if !r.report.summarize() {
		os.Exit(1)
	}
}

func (r *runner) run(names []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	suite := map[string]func(context.Context) error{
		"unit": r.unit, "smoke": r.smoke, "long": r.long, "race": r.race, "e2e": r.endToEnd, "qualify": r.qualify,
		"properties": r.properties,
	}
	for _, name := range names {
		if suite[name] == nil {
			return fmt.Errorf("unknown suite %q; the suites are:%s", name, suites)
		}
	}
	r.self, err = os.Executable()
	if err != nil {
		return err
	}
	r.dir, err = os.MkdirTemp("", "roost-tests-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(r.dir)
	if err := os.Chmod(r.dir, 0o755); err != nil { // some tests run programs as another user
		return err
	}
	for _, name := range names {
		fmt.Println("==", name)
		begin := time.Now()
		if err := suite[name](ctx); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		fmt.Printf("== %s took %v\n", name, time.Since(begin).Round(time.Second))
	}
	return nil
}
