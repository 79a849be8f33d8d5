package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"roost/internal/testkit/seedtest"
)

// Timeouts for a test binary. With an empty build cache, the end-to-end test of a release compiles
// for four platforms, which takes 20 minutes on two busy cores.
const (
	hangLimit         = "20m"
	endToEndHangLimit = "45m"
)

// raceExclusion disables race instrumentation for sqlite/lib and libc, which are translated from C.
// .ci/compile has the same flag.
//
// The driver must stay instrumented. It uses sync.Map, and the linker keeps only one copy of generic
// code, so the detector would miss the synchronization of every sync.Map, and report false races.
const raceExclusion = "-gcflags=modernc.org/...lib...=-race=false -dwarf=false"

// runner runs suites. A failed test goes into the report; an error means that the tests could not
// be run.
type runner struct {
	jobs   int
	only   *regexp.Regexp // selects the tests to run
	seed   uint64         // of the property tests
	self   string         // path of this program, which guards each test binary
	dir    string         // directory for programs shared by end-to-end tests
	report *report
}

// command returns a command that receives SIGTERM when ctx is done, so that it can stop its own
// children.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	return cmd
}

// lines runs cmd and returns the lines of its output.
func lines(cmd *exec.Cmd) ([]string, error) {
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmd, err)
	}
	return strings.FieldsFunc(string(out), func(r rune) bool { return r == '\n' }), nil
}

// chosen returns the tests that the -run flag selects.
func (r *runner) chosen(tests []string) []string {
	return slices.DeleteFunc(tests, func(name string) bool { return !r.only.MatchString(name) })
}

// goTest returns a go test command. It skips vet, which make lint runs. Tests allocate much and
// keep little, so rarer garbage collection saves a tenth of their CPU time.
func (r *runner) goTest(ctx context.Context, args ...string) *exec.Cmd {
	cmd := command(ctx, "go", append([]string{"test", "-json", "-vet=off", "-timeout", hangLimit, "-run", r.only.String(),
		"-p", strconv.Itoa(r.jobs), "-parallel", strconv.Itoa(r.jobs), "-exec", "'" + r.self + "' " + guardFlag}, args...)...)
	cmd.Env = append([]string{"GOGC=300"}, os.Environ()...) // a later value wins
	cmd.Env = append(cmd.Env, r.seedSetting())
	return cmd
}

// seedSetting returns the environment entry that passes the seed to a test.
func (r *runner) seedSetting() string { return fmt.Sprintf("%s=%d", seedtest.Variable, r.seed) }

func (r *runner) unit(ctx context.Context) error {
	dirs, err := packages()
	if err != nil {
		return err
	}
	return r.report.follow(r.goTest(ctx, append([]string{"-short"}, dirs...)...))
}

func (r *runner) race(ctx context.Context) error {
	dirs, err := packages()
	if err != nil {
		return err
	}
	skip := matching(slices.Concat(slices.Collect(maps.Values(sequentialTests))...))
	cmd := r.goTest(ctx, append([]string{"-race", "-short", raceExclusion, "-skip", skip}, without(dirs, sequentialPackages)...)...)
	cmd.Env = append(cmd.Env, "CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0")
	return r.report.follow(cmd)
}

func (r *runner) long(ctx context.Context) error {
	if err := r.selected(ctx, longTests); err != nil {
		return err
	}
	release := r.goTest(ctx, "./...") // a separate module
	release.Dir = "packaging/release"
	return r.report.follow(release)
}

// properties bypasses the test cache, which does not notice the seed that rapid reads.
func (r *runner) properties(ctx context.Context) error {
	fmt.Println("seed", r.seed)
	return r.selected(ctx, propertyTests, "-count=1")
}

// selected runs the tests that testsIn returns for each package, with more flags for go test.
func (r *runner) selected(ctx context.Context, testsIn func(dir string) ([]string, error), flags ...string) error {
	all, err := packages()
	if err != nil {
		return err
	}
	var dirs, tests []string
	for _, dir := range all {
		found, err := testsIn(dir)
		if err != nil {
			return err
		}
		if found = r.chosen(found); len(found) > 0 {
			dirs = append(dirs, dir)
			tests = append(tests, found...)
		}
	}
	if len(dirs) == 0 {
		return nil
	}
	return r.report.follow(r.goTest(ctx, slices.Concat(flags, []string{"-run", matching(tests)}, dirs)...))
}

func (r *runner) smoke(ctx context.Context) error { return r.shards(ctx, smokeLane) }

func (r *runner) endToEnd(ctx context.Context) error { return r.shards(ctx, endToEndLane) }

func (r *runner) qualify(ctx context.Context) error { return r.shards(ctx, qualifyLane) }

// shards runs the end-to-end tests of a lane, each in its own process and network namespace. If
// namespaces are not allowed, one process runs them all, and only tests that call t.Parallel
// overlap.
func (r *runner) shards(ctx context.Context, choose lane) error {
	binary := filepath.Join(r.dir, "e2e.test")
	if _, err := lines(command(ctx, "go", "test", "-c", "-vet=off", "-o", binary, "./e2e")); err != nil {
		return err
	}
	tests, err := lines(command(ctx, binary, "-test.list", "^Test"))
	if err != nil {
		return err
	}
	tests = r.chosen(first(slowTests, choose(tests)))
	if len(tests) == 0 {
		return nil
	}
	// "go tool test2json" would check on every call that the tool is up to date, which takes longer
	// than many tests.
	test2json := filepath.Join(r.dir, "test2json")
	if _, err := lines(command(ctx, "go", "build", "-o", test2json, "cmd/test2json")); err != nil {
		return err
	}
	shard := func(mode, label string, tests ...string) error {
		cmd := command(ctx, test2json, "-t", "-p", label, r.self, mode, binary, "-test.v=test2json", "-test.paniconexit0",
			"-test.timeout", endToEndHangLimit, "-test.run", matching(tests), "-programs", r.dir)
		cmd.Dir = "e2e"
		cmd.Env = append(cmd.Environ(), r.seedSetting())
		return r.report.follow(cmd)
	}
	if command(ctx, r.self, isolateFlag, "true").Run() != nil {
		return shard(guardFlag, "e2e", tests...)
	}
	isolated := func(test string) error { return shard(isolateFlag, "e2e "+test, test) }
	if err := each(without(tests, slices.Concat(aloneTests, waitingTests)), within(tests, waitingTests), r.jobs, isolated); err != nil {
		return err
	}
	return each(within(tests, aloneTests), nil, 1, isolated)
}

// each calls f for all names in busy and then in waiting, jobs at a time, and returns the first
// error. For every four jobs, one more takes names only from waiting.
func each(busy, waiting []string, jobs int, f func(string) error) error {
	extra := jobs / 4
	errs := make(chan error, jobs+extra)
	work := func(queues ...<-chan string) {
		for _, queue := range queues {
			for name := range queue {
				if err := f(name); err != nil {
					errs <- err
					return
				}
			}
		}
	}
	busyQueue, waitingQueue := queueOf(busy), queueOf(waiting)
	var workers sync.WaitGroup
	for range jobs {
		workers.Go(func() { work(busyQueue, waitingQueue) })
	}
	for range extra {
		workers.Go(func() { work(waitingQueue) })
	}
	workers.Wait()
	close(errs)
	return <-errs
}

// queueOf returns a closed channel that holds the names.
func queueOf(names []string) <-chan string {
	queue := make(chan string, len(names))
	for _, name := range names {
		queue <- name
	}
	close(queue)
	return queue
}
