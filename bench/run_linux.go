package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
)

// Report is the output of -json.
type Report struct {
	Date    string   `json:"date"`
	Kernel  string   `json:"kernel"`
	CPUs    int      `json:"cpus"`
	Go      string   `json:"go"`
	Rounds  int      `json:"rounds"`
	Seconds float64  `json:"seconds"`
	Results []Result `json:"results"`
	// Verdicts holds Roost's verdict for each case.
	Verdicts []Verdict `json:"verdicts"`
}

// found is a contestant that is available on this machine.
type found struct {
	contestant
	path          string
	versionOutput string // its version output
}

// harness holds the state of one invocation.
type harness struct {
	o     options
	dir   string // temporary directory, removed at the end
	self  string
	cpus  []int
	files int // descriptor limit per process
	tls   certificate
	found []found
	built string // path of the Roost binary, once built

	services []found                          // contestants for cases with a Program
	apps     []found                          // contestants for cases with Apps
	keys     []found                          // contestants for cases with Agent
	cookies  []found                          // contestants for cases with Sessions
	sizes    []found                          // contestants for cases with Growth
	most     float64                          // the slowest peer's requests/s in the saturation case; 0 until measured
	note     func(format string, args ...any) // prints a progress message
}

// child runs the bench in one of its child roles.
func child(what, arg string, out io.Writer) error {
	if what == childUpstream && arg != "" && arg != upstreamWide {
		return runNetUpstream(arg, out)
	}
	if what == childUpstream {
		return runUpstream(arg == upstreamWide, out)
	}
	if what == childServer {
		return runServer(arg)
	}
	if what == childRelay {
		return runRelay(arg)
	}
	if what == childNoRing {
		return runWithoutRing(arg)
	}
	var load Load
	if err := json.Unmarshal([]byte(arg), &load); err != nil {
		return fmt.Errorf("read the job: %w", err)
	}
	if what == childDrip {
		return load.drip(context.Background(), os.Stdin, out)
	}
	if what == childDownload {
		return newGzipLoader(load).runBeside(context.Background(), os.Stdin, out)
	}
	return runLoad(load, out)
}

func run(ctx context.Context, o options, out, errs io.Writer) (err error) {
	h := &harness{o: o, note: func(format string, args ...any) { fmt.Fprintf(errs, format+"\n", args...) }}
	h.self, err = os.Executable()
	if err != nil {
		return fmt.Errorf("find our own program: %w", err)
	}
	h.cpus, err = allowed()
	if err != nil {
		return err
	}
	var files unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &files); err != nil {
		return fmt.Errorf("look up how many files may be open: %w", err)
	}
	h.files = int(min(files.Max, maxFiles))
	h.dir, err = os.MkdirTemp("", "roost-bench-")
	if err != nil {
		return fmt.Errorf("make a directory: %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(h.dir)) }()
	h.tls, err = makeCertificate(h.dir, ecdsaKey)
	if err != nil {
		return err
	}
	if err := h.find(ctx); err != nil {
		return err
	}
	if slices.ContainsFunc(o.cases, func(c Case) bool { return c.Program != "" }) {
		h.services, err = h.findWithBefore(ctx, serviceContestants, "roost")
		if err != nil {
			return err
		}
	}
	if slices.ContainsFunc(o.cases, func(c Case) bool { return c.Apps > 0 }) {
		h.apps, err = h.findWithBefore(ctx, appContestants, "300 applications")
		if err != nil {
			return err
		}
	}
	if slices.ContainsFunc(o.cases, func(c Case) bool { return c.Agent }) {
		h.keys, err = h.findWithBefore(ctx, keyContestants, "json, conversation")
		if err != nil {
			return err
		}
	}
	if slices.ContainsFunc(o.cases, func(c Case) bool { return c.Sessions > 0 }) {
		h.cookies, err = h.findWithBefore(ctx, cookieContestants, "cookie")
		if err != nil {
			return err
		}
	}
	if slices.ContainsFunc(o.cases, func(c Case) bool { return c.Growth != nil }) {
		h.sizes, err = h.findOurs(ctx, growthContestants)
		if err == nil {
			err = h.tls.addOthers(h.dir, manyCertificates-1)
		}
		if err != nil {
			return err
		}
	}
	rep := Report{Date: time.Now().UTC().Format(time.DateOnly), Kernel: kernel(), CPUs: len(h.cpus), Go: runtime.Version(),
		Rounds: o.rounds, Seconds: o.seconds}
	if !o.json {
		fmt.Fprintf(out, "%s, Linux %s, %d CPUs, %s\n", rep.Date, rep.Kernel, rep.CPUs, rep.Go)
		for _, f := range h.found {
			if !f.tuned {
				fmt.Fprintf(out, "%s: %s\n", f.name, firstLine(f.versionOutput))
			}
		}
		fmt.Fprintln(out)
	}
	for _, c := range o.cases {
		if c.Pinned && len(h.cpus) < 2 {
			h.note("%s: skipped, it needs two CPUs", c.Name)
			continue
		}
		r, err := h.measure(ctx, c, o.rounds)
		if err != nil {
			return fmt.Errorf("case %s: %w", c.Name, err)
		}
		rep.Results = append(rep.Results, r)
		rep.Verdicts = slices.Concat(rep.Verdicts, r.verdicts(), r.growth(rep.Results))
		if !o.json {
			if err := table(out, r); err != nil {
				return err
			}
		}
	}
	if o.json {
		enc := json.NewEncoder(out)
		enc.SetIndent("", "  ")
		return enc.Encode(rep)
	}
	if len(rep.Results) == 0 {
		return nil
	}
	return summary(out, rep.Verdicts)
}

// maxFiles caps the descriptor limit, from which contestants size their tables.
const maxFiles = 1 << 17

func kernel() string {
	var u unix.Utsname
	if err := unix.Uname(&u); err != nil {
		return "?"
	}
	return unix.ByteSliceToString(u.Release[:])
}

// find locates the contestants. Other programs that are not installed are reported and skipped. A
// wrong path in a flag, or a failure to build Roost, is an error.
func (h *harness) find(ctx context.Context) error {
	for _, c := range contestants {
		if (len(h.o.only) > 0 && !slices.Contains(h.o.only, c.name)) || (c.name == roostBefore && h.o.before == "") {
			continue
		}
		f := found{contestant: c}
		var err error
		if c.bin != "roost" {
			given := h.o.paths[c.bin]
			f.path, err = exec.LookPath(cmp.Or(given, c.bin))
			if err != nil && given != "" {
				return fmt.Errorf("-%s: %w", c.bin, err)
			}
			if err != nil {
				if !c.tuned {
					h.note("%s: skipped: %v", c.name, err)
				}
				continue
			}
		} else if c.name == roostBefore {
			f.path = h.o.before
		} else if f.path, err = h.build(ctx); err != nil {
			return err
		}
		f.versionOutput, err = runOutput(ctx, f.path, c.ask...)
		if err != nil {
			return fmt.Errorf("get the version of %s: %w: %s", f.path, err, firstLine(f.versionOutput))
		}
		h.found = append(h.found, f)
	}
	if len(h.o.only) == 0 || slices.Contains(h.o.only, blindRelay) {
		h.found = append(h.found, found{contestant: relayContestant, versionOutput: "built in"})
	}
	if len(h.found) == 0 {
		return errors.New("nothing to measure")
	}
	return nil
}

// findOurs locates contestants that use the Roost binary or need no binary.
func (h *harness) findOurs(ctx context.Context, contestants []contestant) (all []found, err error) {
	path, err := h.build(ctx)
	if err != nil {
		return nil, err
	}
	for _, c := range contestants {
		f := found{contestant: c}
		if c.bin != "" {
			f.path = path
			f.versionOutput, err = runOutput(ctx, path, "version")
			if err != nil {
				return nil, fmt.Errorf("get the version of %s: %w: %s", path, err, firstLine(f.versionOutput))
			}
		}
		all = append(all, f)
	}
	return all, nil
}

// findWithBefore is like findOurs, but adds the binary of -before. That is started in the same way as the
// contestant named twin, and follows it in the list.
func (h *harness) findWithBefore(ctx context.Context, list []contestant, twin string) ([]found, error) {
	all, err := h.findOurs(ctx, list)
	if err != nil || h.o.before == "" {
		return all, err
	}
	i := slices.IndexFunc(all, func(f found) bool { return f.name == twin })
	f := all[i]
	f.name = roostBefore
	f.path = h.o.before
	f.versionOutput, err = runOutput(ctx, f.path, "version")
	if err != nil {
		return nil, fmt.Errorf("get the version of %s: %w: %s", f.path, err, firstLine(f.versionOutput))
	}
	return slices.Insert(all, i+1, f), nil
}

// runOutput runs a program and returns its combined output.
func runOutput(ctx context.Context, path string, args ...string) (string, error) {
	output, err := prepare(ctx, syscall.SIGKILL, nil, path, args...).CombinedOutput()
	return string(output), err
}

// build builds Roost once, from the module that contains the bench, and returns its path.
func (h *harness) build(ctx context.Context) (string, error) {
	if h.o.roost != "" {
		return exec.LookPath(h.o.roost)
	}
	if h.built != "" {
		return h.built, nil
	}
	path := filepath.Join(h.dir, "roost")
	module := strings.TrimSuffix(reflect.TypeFor[core.Table]().PkgPath(), "/internal/core")
	if output, err := runOutput(ctx, "go", "build", "-o", path, module+"/cmd/roost"); err != nil {
		return "", fmt.Errorf("build roost: %w:\n%s", err, strings.TrimSpace(output))
	}
	h.built = path
	return path, nil
}
