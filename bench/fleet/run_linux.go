package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// The program re-executes itself once per fleet size, in a new network namespace. That process
// starts the client processes.
const (
	roleMeasure = "measure"
	roleClients = "clients"
)

// runSpec describes the measurement of one fleet size.
type runSpec struct {
	options
	Devices int
	Layout  layout
	Dir     string // for configurations, state and logs
}

// compareSizes measures each fleet size and prints the table.
func compareSizes(ctx context.Context, o options) error {
	for _, program := range []string{"mosquitto", "nft", "ip"} {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	path, err := exec.LookPath(o.Roost)
	if err != nil {
		return err
	}
	o.Roost, err = filepath.Abs(path)
	if err != nil {
		return err
	}
	fileLimit, err := useHardFileLimit()
	if err != nil {
		return err
	}
	l, err := planLayout(o.Sizes[len(o.Sizes)-1], fileLimit)
	if err != nil {
		return err
	}
	fmt.Printf("descriptor limit %d: %d balancers, %d brokers and one that joins, %d client processes; moves: { when: needed, %s }\n",
		fileLimit, l.Balancers, l.Brokers, l.Clients, o.Moves)
	var results []result
	for _, devices := range o.Sizes {
		r, err := measureInNamespace(ctx, runSpec{options: o, Devices: devices, Layout: l})
		if err != nil {
			if len(results) > 0 {
				report(os.Stdout, results) // ignore its error in favour of err
			}
			return fmt.Errorf("measure %d devices: %w", devices, err)
		}
		results = append(results, r)
	}
	return report(os.Stdout, results)
}

// useHardFileLimit raises the soft descriptor limit to the hard one, and returns it. The Go runtime
// does so too, but not for children.
func useHardFileLimit() (int, error) {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("read descriptor limit: %w", err)
	}
	limit.Cur = limit.Max
	if err := syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0, fmt.Errorf("raise soft descriptor limit: %w", err)
	}
	return int(min(limit.Max, 1<<24)), nil
}

func measureInNamespace(ctx context.Context, spec runSpec) (r result, err error) {
	spec.Dir, err = os.MkdirTemp("", "roost-fleet-")
	if err != nil {
		return r, err
	}
	defer func() {
		if err != nil || spec.Keep {
			fmt.Fprintln(os.Stderr, "configurations and logs are in", spec.Dir)
		} else {
			err = os.RemoveAll(spec.Dir)
		}
	}()
	cmd, err := roleCommand(ctx, roleMeasure, spec)
	if err != nil {
		return r, err
	}
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if os.Geteuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	out, err := cmd.Output()
	if err != nil {
		return r, fmt.Errorf("run in a new network namespace: %w", err)
	}
	err = json.Unmarshal(out, &r)
	return r, err
}

// roleCommand prepares this program to run again in a role, with spec as its argument.
func roleCommand(ctx context.Context, role string, spec any) (*exec.Cmd, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	arg, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	cmd := exec.CommandContext(ctx, self, string(arg))
	cmd.Env = append(os.Environ(), roleVariable+"="+role)
	return cmd, nil
}

func runRole(ctx context.Context, role, arg string) error {
	switch role {
	case roleClients:
		var spec clientSpec
		if err := json.Unmarshal([]byte(arg), &spec); err != nil {
			return err
		}
		runClients(ctx, spec, os.Stdout)
		return nil
	case roleMeasure:
		var spec runSpec
		if err := json.Unmarshal([]byte(arg), &spec); err != nil {
			return err
		}
		r, err := measure(ctx, spec)
		if err != nil {
			return err
		}
		return json.NewEncoder(os.Stdout).Encode(r)
	}
	return fmt.Errorf("unknown role %q in $%s", role, roleVariable)
}
