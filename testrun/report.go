package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// event is a line of go test -json; see go doc cmd/test2json.
type event struct {
	Action, Package, ImportPath, Test, Output string
	Elapsed                                   float64
}

// report collects the results of all suites. It prints a line for each package as it ends, and the
// output of each failure as it happens.
type report struct {
	mu       sync.Mutex // guards the fields below
	out      io.Writer
	passed   map[string]bool   // by test, so a test that runs in two suites counts once
	skipped  map[string]string // the reason, by test
	failures []string          // the shortened output of each failed test, package or build
}

func newReport(out io.Writer) *report {
	return &report{out: out, passed: map[string]bool{}, skipped: map[string]string{}}
}

// follow runs a command that prints test events, and records them. It returns an error if the
// command fails without a failed test.
func (r *report) follow(cmd *exec.Cmd) error {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	failed, readErr := r.read(events)
	if err := cmd.Wait(); (err != nil && !failed) || readErr != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, errors.Join(err, readErr), &stderr)
	}
	return nil
}

// read records one stream of events, and reports whether it had a failure.
func (r *report) read(events io.Reader) (failed bool, err error) {
	type subject struct{ pkg, test string }
	output := map[subject][]string{} // output of unfinished tests and packages
	running := map[subject]bool{}
	for in := bufio.NewReader(events); ; {
		line, err := in.ReadBytes('\n')
		if err == io.EOF {
			return failed, nil
		} else if err != nil {
			return failed, err
		}
		var e event
		if json.Unmarshal(line, &e) != nil {
			continue // go prints some notes as plain text
		}
		s := subject{cmp.Or(e.Package, e.ImportPath), e.Test}
		switch e.Action {
		case "run", "cont":
			running[s] = true
		case "pause":
			delete(running, s)
		case "output", "build-output":
			// test2json gives the test that ended last all output up to the next test, such as
			// the panic of a timeout. That output belongs to the package.
			if n := len(output[s]); n > 0 && endOfTest.MatchString(output[s][n-1]) {
				s.test = ""
			}
			if !strings.HasPrefix(e.Output, "=== ") {
				output[s] = append(output[s], e.Output)
			}
		case "pass", "skip", "fail", "build-fail":
			text := output[s]
			delete(output, s)
			delete(running, s)
			failed = failed || strings.HasSuffix(e.Action, "fail")
			if e.Action == "fail" && s.test == "" { // a panic or a timeout leaves tests without a result
				var names []string
				for other := range running {
					if other.pkg == s.pkg {
						text = slices.Concat(output[other], text)
						names = append(names, "still running: "+other.test+"\n")
					}
				}
				slices.Sort(names)
				text = append(text, names...)
			}
			r.record(e, strings.Join(text, ""))
		}
	}
}

// endOfTest matches the last line of a test that did not fail.
var endOfTest = regexp.MustCompile(`^\s*--- (PASS|SKIP): `)

// logLine matches the start of a message of t.Log or t.Skip, and its first line.
var logLine = regexp.MustCompile(`(?m)^\s+\S+\.go:\d+: (?:SKIP: )?(.*)$`)

func (r *report) record(e event, output string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	pkg, _, _ := strings.Cut(e.Package, " ") // a shard's label also includes its test name
	name := pkg[strings.LastIndexByte(pkg, '/')+1:] + "." + e.Test
	switch {
	case strings.HasSuffix(e.Action, "fail"):
		r.failures = append(r.failures, shorten(output))
		fmt.Fprint(r.out, output)
		if e.Test == "" {
			fmt.Fprintf(r.out, "FAIL %6.1fs %s\n", e.Elapsed, cmp.Or(e.Package, e.ImportPath))
		}
	case e.Test == "":
		_, cpu, _ := strings.Cut(output, cpuPrefix)
		cpu, _, _ = strings.Cut(cpu, "\n")
		fmt.Fprintf(r.out, "ok   %6.1fs %7s CPU  %s\n", e.Elapsed, cpu, e.Package)
	case e.Action == "pass":
		r.passed[name] = true
	default:
		r.skipped[name] = "no reason given"
		if messages := logLine.FindAllStringSubmatch(output, -1); len(messages) > 0 {
			r.skipped[name] = cmp.Or(messages[len(messages)-1][1], r.skipped[name])
		}
	}
}

// programOutput matches the message in which a failed end-to-end test logs the last output of a
// program that it started.
var programOutput = regexp.MustCompile(`(?m)^ +\S+\.go:\d+: last output of .*\n(?: {8}.*\n)*`)

// goroutineStack matches the stack of one goroutine in the output of a crash or a timeout.
var goroutineStack = regexp.MustCompile(`(?m)^\ngoroutine \d+ .*\]:\n(?:.+\n\t.*\n|\.\.\..*\n)*`)

// shorten removes the parts of a failure's output that would bury its cause: the output of
// programs, and all but the first two stacks. After a crash in the runtime, the first is the
// thread's system stack and the second is the goroutine that ran on that thread.
func shorten(failure string) string {
	stacks := 0
	return goroutineStack.ReplaceAllStringFunc(programOutput.ReplaceAllString(failure, ""), func(stack string) string {
		stacks++
		if stacks > 2 {
			return ""
		}
		return stack
	})
}

// summarize prints the skipped tests by reason, and then repeats the failures in short form. It
// reports whether there were no failures.
func (r *report) summarize() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.skipped, func(name, _ string) bool { return r.passed[name] })
	byReason := map[string][]string{}
	for name, reason := range r.skipped {
		byReason[reason] = append(byReason[reason], name)
	}
	fmt.Fprintf(r.out, "\n%d tests and subtests passed, %d were skipped\n", len(r.passed), len(r.skipped))
	for _, reason := range slices.Sorted(maps.Keys(byReason)) {
		const shown = 3
		names := slices.Sorted(slices.Values(byReason[reason]))
		if len(names) > shown+1 {
			names = append(names[:shown], fmt.Sprintf("and %d more", len(names)-shown))
		}
		fmt.Fprintf(r.out, "  %s\n      %s\n", reason, strings.Join(names, "\n      "))
	}
	if len(r.failures) > 0 {
		fmt.Fprintf(r.out, "\nFailures:\n%s", strings.Join(r.failures, ""))
	}
	return len(r.failures) == 0
}
