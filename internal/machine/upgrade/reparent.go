package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"strconv"
	"syscall"
	"time"
)

// systemd supervises a main process fully only if it is that process's parent. Otherwise it misses a crash,
// and does not wait for a drain. The child of an upgrade therefore starts itself once more, and the copy is
// adopted by systemd when this intermediate process exits.
//
// To the parent, the intermediate process looks like a wrapper script. It stays until the copy is ready, so that
// the parent gets the exit status of one that fails.

const (
	// intermediateVariable holds the ID of the intermediate process.
	intermediateVariable = "ROOST_UPGRADE_VIA"
	// dismissSignal makes the intermediate process exit.
	dismissSignal  = syscall.SIGUSR2
	dismissTimeout = 10 * time.Second
)

// RunIntermediate reports whether this process has served as the intermediate process of an upgrade. It must then exit
// with code. Call it under systemd, before any inherited descriptor is taken over.
func RunIntermediate() (code int, done bool) {
	if os.Getenv(Variable) == "" || os.Getenv(intermediateVariable) != "" {
		return 0, false
	}
	err := runCopy()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.ExitCode() > 0 {
		return exit.ExitCode(), true
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "run the new process:", err)
		return 1, true
	}
	return 0, true
}

// runCopy runs this program again with all inherited descriptors, until it exits or sends dismissSignal.
func runCopy() error {
	path, err := ownPath()
	if err != nil {
		return err
	}
	dismissed := make(chan os.Signal, 1)
	signal.Notify(dismissed, dismissSignal)
	cmd := &exec.Cmd{Path: path, Args: os.Args, Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr,
		Env: append(os.Environ(), intermediateVariable+"="+strconv.Itoa(os.Getpid()))}
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }() // ends with this process
	select {
	case err = <-ended:
	case <-dismissed:
	}
	return err
}

// ownPath returns the path of this program. It prefers the name by which the program was called, which may be
// a symbolic link, because the kernel names a process after it.
func ownPath() (string, error) {
	image, err := os.Executable()
	if err != nil {
		return "", err
	}
	if called, err := exec.LookPath(os.Args[0]); err == nil && isSameFile(called, image) {
		return called, nil
	}
	return image, nil
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Stat(a)
	infoB, errB := os.Stat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}

// takeIntermediate returns the ID of the intermediate process, or 0, and removes it from the environment.
func takeIntermediate() int {
	pid, _ := strconv.Atoi(os.Getenv(intermediateVariable))
	os.Unsetenv(intermediateVariable)
	return pid
}

// dismiss ends the intermediate process, if there is one, and returns once this process has a new parent.
func dismiss(intermediate int) error {
	if intermediate <= 1 || os.Getppid() != intermediate {
		return nil
	}
	if err := syscall.Kill(intermediate, dismissSignal); err != nil {
		return fmt.Errorf("end the intermediate process: %w", err)
	}
	for began := time.Now(); os.Getppid() == intermediate; time.Sleep(time.Millisecond) {
		if time.Since(began) > dismissTimeout {
			return fmt.Errorf("the intermediate process did not exit within %v", dismissTimeout)
		}
	}
	return nil
}
