package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"syscall"
	"time"

	"roost/internal/testkit/porttest"
)

// runner is a running contestant.
type runner struct {
	found
	setup    setup
	target   target
	process  *process
	pids     []int         // its process tree
	startup  time.Duration // from its start until its first response
	row      int           // index in Result.Rows
	logged   int64         // size of the access log after the last run
	sessions string        // see Load
}

// checked starts a contestant and verifies that it does the required work.
func (h *harness) checked(ctx context.Context, f found, c Case, ports []int, cpu int) (*runner, error) {
	r, err := h.start(ctx, f, c, ports, cpu)
	if err != nil {
		return nil, err
	}
	if c.Program != "" { // a local service has no affinity or forwarding to check
		return r, nil
	}
	if c.Sessions > 0 {
		err = r.openSessions(ctx)
	} else if f.name == blindRelay {
		err = check(ctx, r.target, Relay)
	} else {
		err = check(ctx, r.target, c.Front)
	}
	if err == nil && c.JWT != "" {
		err = r.issueTokens(ctx)
	}
	if err == nil && c.Growth != nil {
		err = r.awaitQuiet(ctx)
	}
	if err == nil && c.Realistic {
		err = r.awaitHealthChecks(ctx)
	}
	if err != nil {
		r.process.stop()
		return nil, err
	}
	if c.Kind != Idle {
		return r, nil
	}
	// Restart it, or memory allocated during the check would be reused and hide the cost of the
	// connections.
	r.process.stop()
	return h.start(ctx, f, c, ports, cpu)
}

// start runs a contestant and waits until it serves requests.
func (h *harness) start(ctx context.Context, f found, c Case, ports []int, cpu int) (*runner, error) {
	s, err := h.newSetup(f, c, ports)
	if err != nil {
		return nil, err
	}
	return launch(ctx, f, s, cpu)
}

// newSetup gives a contestant a new directory and a port.
func (h *harness) newSetup(f found, c Case, ports []int) (setup, error) {
	c.Apps = f.apps
	if f.unsupported != nil {
		if why := f.unsupported(f.path, f.versionOutput, c); why != "" {
			return setup{}, errors.New(why)
		}
	}
	dir, err := os.MkdirTemp(h.dir, f.name+"-")
	if err != nil {
		return setup{}, fmt.Errorf("make a directory: %w", err)
	}
	port, err := freePort()
	cert := h.tls
	if c.RSA && err == nil {
		cert, err = makeCertificate(dir, rsaKey)
	}
	var tokens *issuer
	if c.JWT != "" && err == nil {
		tokens, err = newIssuer(dir, c.JWT)
	}
	return setup{dir: dir, port: port, nodes: ports, c: c, keys: f.keys, cookie: f.cookie, tuned: f.tuned, root: os.Geteuid() == 0,
		files: h.files, versionOutput: f.versionOutput, path: f.path, tls: cert, issuer: tokens, self: h.self}, err
}

// launch is like start, for a given setup.
func launch(ctx context.Context, f found, s setup, cpu int) (*runner, error) {
	args, files, env := f.start(s)
	if err := writeFiles(files); err != nil {
		return nil, err
	}
	path := f.path
	if path == "" { // the program runs without Roost
		path = args[0]
		args = args[1:]
	}
	if s.c.MemoryMiB > 0 && f.bin == "roost" { // the peers do not adapt to a limit
		var err error
		if path, args, err = withMemory(s.dir, s.c.MemoryMiB, path, args); err != nil {
			return nil, err
		}
	}
	if s.c.NoRing {
		path, args = withoutRing(s.self, path, args)
	}
	cmd := prepare(ctx, syscall.SIGTERM, env, path, args...)
	if s.c.Realistic {
		log, err := s.createAccessLog()
		if err != nil {
			return nil, fmt.Errorf("create the access log: %w", err)
		}
		defer log.Close()
		cmd.Stdout = log // HAProxy cannot open a log file itself
	}
	began := time.Now()
	p, err := spawn(cmd, cpu)
	if err != nil {
		return nil, err
	}
	r := &runner{found: f, setup: s, target: s.c.target(s.port, s.tls.roots), process: p}
	r.target.byAddress = f.byAddress
	if err := r.await(ctx); err != nil {
		p.stop()
		return nil, err
	}
	r.startup = time.Since(began)
	r.pids, err = tree(p.cmd.Process.Pid)
	if err != nil {
		p.stop()
		return nil, err
	}
	return r, nil
}

// writeFiles replaces each file atomically, since a running contestant may watch it.
func writeFiles(files map[string]string) error {
	for path, text := range files {
		err := os.WriteFile(path+".new", []byte(text), 0o600)
		if err == nil {
			err = os.Rename(path+".new", path)
		}
		if err != nil {
			return fmt.Errorf("write the configuration: %w", err)
		}
	}
	return nil
}

// freePort returns a port that no other process gets before the contestant listens on it.
func freePort() (int, error) {
	address, err := porttest.Reserve()
	if err != nil {
		return 0, fmt.Errorf("find a free port: %w", err)
	}
	return int(netip.MustParseAddrPort(address).Port()), nil
}

// await polls until a request succeeds, which shows that the workers are ready and not just the
// listener.
func (r *runner) await(ctx context.Context) error {
	timeout := checkTimeout
	if r.setup.c.Pools > 0 || r.setup.c.Growth != nil {
		timeout = poolsTimeout
	}
	return r.poll(ctx, "answer", 10*time.Millisecond, timeout, func() error {
		_, err := r.target.node(ctx, 0, "up")
		return err
	})
}

// poll calls try until it succeeds, the contestant exits or the timeout passes. what is the verb
// for the error message.
func (r *runner) poll(ctx context.Context, what string, interval, timeout time.Duration, try func() error) error {
	limit := time.Now().Add(timeout)
	for {
		err := try()
		if err == nil {
			return nil
		}
		if time.Now().After(limit) {
			return fmt.Errorf("%s does not %s within %v: %w", r.name, what, timeout, err)
		}
		select {
		case <-r.process.exited:
			return r.process.death()
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(interval):
		}
	}
}
