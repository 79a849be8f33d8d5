package main

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"sync"
	"syscall"
	"time"
)

// With one of these flags as its first argument, testrun runs a test binary under guard.
const (
	guardFlag   = "-guard"
	isolateFlag = "-isolate" // in a new network namespace
)

// cpuPrefix starts the line in which guard passes the CPU time to the report.
const cpuPrefix = "CPU time of the tests: "

// guard runs a test binary, prints the CPU time of all its processes, and returns its exit code. It
// returns 1 if a process of the tests outlives the binary.
func guard(args []string, isolate bool) int {
	code, err := supervise(args, isolate, 5*time.Second)
	if err != nil {
		fmt.Println("FAIL:", err)
		return 1
	}
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage) == nil {
		fmt.Printf("%s%.1fs\n", cpuPrefix, time.Duration(usage.Utime.Nano()+usage.Stime.Nano()).Seconds())
	}
	return code
}

// supervise runs a program and adopts its orphans. Orphans that still run after the grace period
// are killed and listed in the error.
func supervise(args []string, isolate bool, grace time.Duration) (code int, err error) {
	if err := adoptOrphans(); err != nil {
		return 0, fmt.Errorf("adopt orphans: %w", err)
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	if isolate {
		runtime.LockOSThread() // the namespace belongs to this thread, and the child inherits it
		if err := newNetwork(); err != nil {
			return 0, fmt.Errorf("create a network namespace: %w", err)
		}
		// Downloads need the original network namespace, which our parent is still in.
		cmd.Env = append(os.Environ(), fmt.Sprintf("ROOST_E2E_NETWORK=/proc/%d/ns/net", os.Getppid()))
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGQUIT)
	defer signal.Stop(signals)
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	ended := make(chan int, 1)
	childless := make(chan struct{})
	var reaper sync.WaitGroup
	defer reaper.Wait()
	reaper.Go(func() {
		defer close(childless)
		reap(cmd.Process.Pid, ended)
	})
	for running := true; running; {
		select {
		case s := <-signals:
			cmd.Process.Signal(s)
		case code = <-ended:
			running = false
		}
	}
	var survivors string
	for seen := map[int]bool{}; ; grace = 10 * time.Millisecond { // the children of a killed orphan are adopted in turn
		select {
		case <-childless:
			if survivors != "" {
				return code, fmt.Errorf("processes outlived the tests, and were killed:%s", survivors)
			}
			return code, nil
		case <-time.After(grace):
		}
		for pid, commandLine := range children() {
			if !seen[pid] {
				survivors += fmt.Sprintf("\n\t%d %s", pid, commandLine)
			}
			seen[pid] = true
			syscall.Kill(pid, syscall.SIGKILL)
		}
	}
}

// reap waits for children until none is left, and sends the exit code of pid to ended.
func reap(pid int, ended chan<- int) {
	for {
		var status syscall.WaitStatus
		switch child, err := syscall.Wait4(-1, &status, 0, nil); {
		case err == syscall.EINTR:
		case err != nil:
			return
		case child == pid && status.Signaled():
			ended <- 128 + int(status.Signal())
		case child == pid:
			ended <- status.ExitStatus()
		}
	}
}
