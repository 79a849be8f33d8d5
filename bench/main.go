package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"slices"
	"strings"
	"syscall"
)

// options holds the command-line flags.
type options struct {
	cases   []Case
	only    []string
	rounds  int
	seconds float64
	settle  float64 // seconds before a proxy at rest is measured
	rest    float64 // seconds for which it is measured
	json    bool
	roost   string
	before  string
	paths   map[string]string // of otherPrograms, from their flags
}

func main() {
	// Children are killed when the thread that started them exits (PR_SET_PDEATHSIG), and they
	// inherit its CPU affinity. Start them from the main thread, which lives as long as the
	// process.
	runtime.LockOSThread()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	code := command(ctx, os.Args[1:], os.Stdout, os.Stderr)
	stop()
	os.Exit(code)
}

// command runs the program and returns its exit code: 0 for success, 1 for failure, 2 for wrong
// usage.
func command(ctx context.Context, args []string, out, errs io.Writer) int {
	if isChild(args) {
		if err := child(args[0], args[1], out); err != nil {
			fmt.Fprintf(errs, "bench %s: %v\n", args[0], err)
			return 1
		}
		return 0
	}
	o, err := parse(args, errs)
	if err == flag.ErrHelp {
		return 0
	}
	if err != nil {
		fmt.Fprintf(errs, "bench: %v\n", err)
		return 2
	}
	err = run(ctx, o, out, errs)
	if ctx.Err() != nil {
		err = errors.New("interrupted") // any other error is a consequence
	}
	if err != nil {
		fmt.Fprintf(errs, "bench: %v\n", err)
		return 1
	}
	return 0
}

// Roles in which the bench re-executes itself. childLoad, childDrip and childDownload take a Load as JSON.
const (
	childUpstream = "upstream"
	childLoad     = "load"
	childDrip     = "drip"
	childDownload = "download"
	childServer   = "server" // takes a port
	childRelay    = "relay"  // takes a list of ports as JSON
	childNoRing   = "noring" // takes a command line as JSON
)

// Environments for child processes. noGCEnv is for children that block their only thread in raw system
// calls, so nothing may stop the world; their short lifetime bounds their allocations. oneProcEnv is for
// the others, which run normally on one thread.
var (
	noGCEnv    = []string{"GOMAXPROCS=1", "GOGC=off", "GODEBUG=asyncpreemptoff=1"}
	oneProcEnv = []string{"GOMAXPROCS=1"}
)

func isChild(args []string) bool {
	return len(args) == 2 && slices.Contains([]string{childUpstream, childLoad, childDrip, childDownload, childServer, childRelay, childNoRing}, args[0])
}

const (
	maxRounds  = 100 // more rounds do not improve the median
	maxSeconds = 60  // per run; enough to reach a steady state, and limits the total time
	maxRest    = 600 // seconds; covers several of the Go runtime's periodic collections
)

func parse(args []string, errs io.Writer) (options, error) {
	o := options{paths: map[string]string{}}
	fs := flag.NewFlagSet("bench", flag.ContinueOnError)
	fs.SetOutput(errs)
	names := fs.String("cases", "", "cases to run, by comma; a final * matches any rest of a name; all when empty")
	only := fs.String("only", "", "contestants to run, by comma ("+strings.Join(contestantNames(), ", ")+"); all when empty")
	fs.IntVar(&o.rounds, "rounds", 3, "rounds of each case; medians are taken over them")
	fs.Float64Var(&o.seconds, "seconds", 1.5, "length of one run, after a warm-up of a quarter of it")
	fs.Float64Var(&o.settle, "settle", 8, "seconds from the last request until a proxy at rest is measured")
	fs.Float64Var(&o.rest, "rest", 20, "seconds for which a proxy at rest is measured")
	fs.BoolVar(&o.json, "json", false, "print JSON instead of tables")
	fs.StringVar(&o.roost, "roost", "", "a built roost to run, instead of building ./cmd/roost")
	fs.StringVar(&o.before, "before", "", "another built roost to compare with, as the contestant "+roostBefore)
	for _, name := range otherPrograms {
		fs.Func(name, "`path` of the "+name+" to run, instead of the one in $PATH", func(path string) error {
			o.paths[name] = path
			return nil
		})
	}
	fs.Usage = func() {
		fmt.Fprintln(errs, "usage: go run ./bench [flags]")
		fs.PrintDefaults()
		fmt.Fprintln(errs, "cases:")
		for _, c := range cases {
			fmt.Fprintf(errs, "  %-18s %s\n", c.Name, c.About)
		}
	}
	if err := fs.Parse(args); err != nil {
		return o, err
	}
	if fs.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q; only flags are accepted", fs.Arg(0))
	}
	if o.rounds < 1 || o.rounds > maxRounds {
		return o, fmt.Errorf("-rounds %d: from 1 to %d", o.rounds, maxRounds)
	}
	if !(o.seconds >= 0.1 && o.seconds <= maxSeconds) {
		return o, fmt.Errorf("-seconds %g: from 0.1 to %d", o.seconds, maxSeconds)
	}
	if !(o.settle >= 0 && o.settle <= maxRest) {
		return o, fmt.Errorf("-settle %g: from 0 to %d", o.settle, maxRest)
	}
	if !(o.rest >= 0.1 && o.rest <= maxRest) {
		return o, fmt.Errorf("-rest %g: from 0.1 to %d", o.rest, maxRest)
	}
	o.cases = cases
	if *names != "" {
		o.cases = nil
		for name := range strings.SplitSeq(*names, ",") {
			named := slices.DeleteFunc(slices.Clone(cases), func(c Case) bool {
				prefix, star := strings.CutSuffix(name, "*")
				return c.Name != name && !(star && strings.HasPrefix(c.Name, prefix))
			})
			if len(named) == 0 {
				return o, fmt.Errorf("-cases: no case %q; -help lists them", name)
			}
			o.cases = append(o.cases, named...)
		}
	}
	if *only != "" {
		o.only = strings.Split(*only, ",")
		for _, name := range o.only {
			if !slices.Contains(contestantNames(), name) {
				return o, fmt.Errorf("-only: no contestant %q; there are %s", name, strings.Join(contestantNames(), ", "))
			}
		}
	}
	if o.only != nil && slices.Contains(o.only, roostBefore) != (o.before != "") {
		return o, fmt.Errorf("-only: %s and -before go together", roostBefore)
	}
	return o, nil
}
