package supervisor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"roost/internal/services/group"
)

// readyVariable has the descriptor on which a supervisor in the background says that it answers, or why it can't.
const readyVariable = "ROOST_SUPERVISOR_READY"

const ready = "ready"

// Start starts this binary with args, which has to call Run with the same options, in the background. It returns when that one answers.
// If another one was faster, that one is the client's.
//
// The supervisor has a session of its own, so it outlives this process, its terminal, and a signal to its group. Where we may, it has a
// control group beside ours, too, unless it ends when it is Alone. Else a service manager that stops this process's unit ends the supervisor
// and all services; one in a unit of its own is started by the service manager, not by this function.
func Start(ctx context.Context, o Options, args ...string) (*Client, error) {
	if err := os.MkdirAll(o.State, 0o700); err != nil {
		return nil, err
	}
	path, err := os.Executable()
	if err != nil {
		return nil, err
	}
	name := filepath.Join(o.State, "supervisor.err")
	if info, err := os.Stat(name); err == nil && info.Size() > logSize {
		os.Rename(name, name+".1")
	}
	log, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	said, says, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer said.Close()
	c := exec.Command(path, args...)
	c.Stdout, c.Stderr, c.ExtraFiles = log, log, []*os.File{says}
	c.Env = with(os.Environ(), []string{readyVariable + "=3"})
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	var beside *os.File
	if o.Alone == 0 {
		beside = group.Beside(strings.TrimSuffix(groupPrefix(o), "-"))
	}
	if beside != nil {
		defer beside.Close()
		c.SysProcAttr.UseCgroupFD, c.SysProcAttr.CgroupFD = true, int(beside.Fd())
	}
	if err = c.Start(); err != nil && beside != nil { // the kernel has the last word
		c = &exec.Cmd{Path: c.Path, Args: c.Args, Env: c.Env, Stdout: log, Stderr: log, ExtraFiles: c.ExtraFiles, SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
		err = c.Start()
	}
	says.Close()
	if err != nil {
		return nil, fmt.Errorf("start a supervisor: %w", err)
	}
	ended := make(chan struct{})
	go func() { // ends with the supervisor, or with us
		defer close(ended)
		c.Wait()
		if beside != nil {
			os.Remove(beside.Name())
		}
	}()

	defer context.AfterFunc(ctx, func() { said.Close() })()
	text, _ := io.ReadAll(said)
	switch {
	case ctx.Err() != nil:
		c.Process.Kill() // it has no services yet, and no client that would end it later
		<-ended
		return nil, context.Cause(ctx)
	case string(text) == ready, strings.Contains(string(text), ErrRunning.Error()):
		return Dial(o.Socket)
	case len(text) == 0:
		text = []byte("it ended; see " + log.Name())
	}
	return nil, fmt.Errorf("start a supervisor: %w", errors.New(string(text)))
}

// begun returns a function that tells Start how it went, once.
func begun() func(error) {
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
