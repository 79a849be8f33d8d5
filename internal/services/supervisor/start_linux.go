package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
	"roost/internal/services/supervisor/protocol"
)

// readyVariable holds the descriptor on which a background supervisor reports that it is ready, or
// why it failed to start.
const readyVariable = "ROOST_SUPERVISOR_READY"

const ready = "ready"

// Start runs this binary in the background with args, which must make it call Run with the same
// options. It returns a client once the supervisor responds. If another supervisor started first,
// the client connects to that one.
//
// The supervisor gets its own session, so it outlives this process and its terminal, and is not
// reached by signals to this process group. Where permitted, it also gets a cgroup that is a
// sibling of ours, unless o.Alone is set. Without that cgroup, a service manager that stops this
// process's unit also stops the supervisor and all services. A supervisor with its own unit is
// started by the service manager, not by this function.
func Start(ctx context.Context, o Options, args ...string) (*protocol.Client, error) {
	if err := os.MkdirAll(o.State, 0o700); err != nil {
		return nil, err
	}
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	log, err := openOwnLog(o.State)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	outputReader, outputWriter, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer outputReader.Close()
	c := exec.Command(path, args...)
	c.Stdout = log
	c.Stderr = log
	c.ExtraFiles = []*os.File{outputWriter}
	c.Env = with(os.Environ(), []string{readyVariable + "=3"})
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var beside *os.File
	if o.Alone == 0 {
		beside = group.Beside(strings.TrimSuffix(groupPrefix(o), "-"))
	}
	if beside != nil {
		defer beside.Close()
		c.SysProcAttr.UseCgroupFD = true
		c.SysProcAttr.CgroupFD = int(beside.Fd())
	}
	if err = c.Start(); err != nil && beside != nil { // the kernel may still reject the cgroup
		c = &exec.Cmd{Path: c.Path, Args: c.Args, Env: c.Env, Stdout: log, Stderr: log, ExtraFiles: c.ExtraFiles, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
		err = c.Start()
	}
	outputWriter.Close()
	if err != nil {
		return nil, fmt.Errorf("start a supervisor: %w", err)
	}
	ended := make(chan struct{})
	go func() { // runs until the supervisor or this process exits
		defer close(ended)
		c.Wait()
		if beside != nil {
			os.Remove(beside.Name())
		}
	}()

	defer context.AfterFunc(ctx, func() { outputReader.Close() })()
	text, _ := io.ReadAll(outputReader)
	switch {
	case ctx.Err() != nil:
		c.Process.Kill() // it has no services yet, and no client to stop it later
		<-ended
		return nil, context.Cause(ctx)
	case string(text) == ready, strings.Contains(string(text), ErrRunning.Error()):
		return protocol.Dial(o.Socket)
	case len(text) == 0:
		text = []byte("the process exited; see " + log.Name())
	}
	return nil, fmt.Errorf("start a supervisor: %w", errors.New(string(text)))
}

// startupReporter returns a function that reports the result of startup to Start. Only its first
// call has an effect.
func startupReporter() func(error) {
	fd, err := strconv.Atoi(os.Getenv(readyVariable))
	if err != nil {
		return func(error) {}
	}
	os.Unsetenv(readyVariable)
	unix.CloseOnExec(fd)
	var once sync.Once
	return func(err error) {
		once.Do(func() {
			file := os.NewFile(uintptr(fd), "ready")
			text := ready
			if err != nil {
				text = err.Error()
			}
			io.WriteString(file, text)
			file.Close()
		})
	}
}
