package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"roost/internal/testkit/seedtest"
)

// verdict is the result for one mutant. Among several suites, the highest counts.
type verdict int

const (
	unreached verdict = iota
	missed
	caught
)

// suite is the test binary of one package, compiled with mutants.
type suite struct {
	dir, temp, binary string
	tests             []test // the quickest first
}

// test describes the run of a top-level test without a mutant.
type test struct {
	name      string
	cpu, took time.Duration
	reaches   []byte // by the mutant's number
}

// newSuite compiles the tests of dir with the overlay in temp, and runs each once.
func newSuite(dir, temp string, mutants int) (*suite, error) {
	s := &suite{dir: dir, temp: temp, binary: filepath.Join(temp, "test")}
	build := exec.Command("go", "test", "-c", "-vet=off", "-overlay", filepath.Join(temp, overlayFile), "-o", s.binary, "./"+dir)
	if out, err := build.CombinedOutput(); err != nil {
		return nil, fmt.Errorf("compile the tests of %s: %w\n%s", dir, err, out)
	}
	list, err := exec.Command(s.binary, "-test.list", "^(Test|Example|Fuzz)").Output()
	if err != nil {
		return nil, fmt.Errorf("list the tests of %s: %w", dir, err)
	}
	names := strings.Fields(string(list))
	s.tests = make([]test, len(names))
	errs := make([]error, len(names))
	inParallel(len(names), func(i int) { s.tests[i], errs[i] = s.measure(names[i], mutants) })
	slices.SortFunc(s.tests, func(a, b test) int { return cmp.Compare(a.cpu, b.cpu) })
	return s, errors.Join(errs...)
}

func (s *suite) measure(name string, mutants int) (test, error) {
	file := filepath.Join(s.temp, name+".reached")
	if err := os.WriteFile(file, make([]byte, mutants+1), 0o600); err != nil {
		return test{}, err
	}
	began := time.Now()
	cmd := s.command(context.Background(), []string{name}, 10*time.Minute, "MUTANTS_REACHED="+file)
	if out, err := cmd.CombinedOutput(); err != nil {
		return test{}, fmt.Errorf("%s fails without a mutant: %w\n%s", name, err, out)
	}
	reaches, err := os.ReadFile(file)
	return test{name, cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), time.Since(began), reaches}, err
}

// command returns a run of tests that is killed once it has used a CPU time. A limit on the elapsed time
// alone would either be long, or count a busy machine as a catch.
func (s *suite) command(ctx context.Context, names []string, cpu time.Duration, variable string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-c", `ulimit -t "$0" && exec "$@"`, fmt.Sprint(int(cpu.Seconds())),
		s.binary, "-test.short", "-test.failfast", "-test.run", "^("+strings.Join(names, "|")+")$")
	cmd.Dir = s.dir
	cmd.Env = append(os.Environ(), variable, seedtest.Variable+"=1") // a catch must not depend on luck
	return cmd
}

// batchTime is the CPU time of the tests that share a process.
const batchTime = 200 * time.Millisecond

// try runs the tests that reach a mutant, until one fails.
func (s *suite) try(mutant int) verdict {
	left := slices.DeleteFunc(slices.Clone(s.tests), func(t test) bool { return t.reaches[mutant] == 0 })
	if len(left) == 0 {
		return unreached
	}
	for len(left) > 0 {
		var names []string
		var cpu, took time.Duration
		for len(left) > 0 && (names == nil || cpu+left[0].cpu < batchTime) {
			names = append(names, left[0].name)
			cpu += left[0].cpu
			took += left[0].took
			left = left[1:]
		}
		ctx, cancel := context.WithTimeout(context.Background(), 10*took+20*time.Second)
		err := s.command(ctx, names, 4*cpu+2*time.Second, fmt.Sprint("MUTANT=", mutant)).Run()
		cancel()
		if err != nil {
			return caught
		}
	}
	return missed
}
