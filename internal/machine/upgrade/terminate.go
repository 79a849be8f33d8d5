package upgrade

import (
	"context"
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"
)

// Count returns the number of older processes that are still running.
func (o *OlderProcesses) Count() int { return len(o.list()) }

// Terminate sends SIGTERM to all older processes. Call it only once, since a second signal aborts
// a drain.
func (o *OlderProcesses) Terminate() error {
	var errs []error
	for _, p := range o.list() {
		errs = append(errs, p.terminate())
	}
	return errors.Join(errs...)
}

func (p *olderProcess) terminate() error {
	pid, err := p.link.peer()
	if err != nil {
		return fmt.Errorf("find the ID of an older process: %w", err)
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("send SIGTERM to process %d: %w", pid, err)
	}
	return nil
}

// signalDelay is how long an older process may take to notice a signal that was sent to all processes.
const signalDelay = 300 * time.Millisecond

// TerminateUnsignaled is like Terminate, for a service manager that has signaled this process at signaledAt, and perhaps
// the older ones too. It signals those that report later that they have received no signal. It returns when all have
// exited, or ctx is done.
func (o *OlderProcesses) TerminateUnsignaled(ctx context.Context, signaledAt time.Time) error {
	var errs []error
	signaled := map[*olderProcess]bool{}
	for tick := time.Tick(PollInterval); o.Exist() && ctx.Err() == nil; <-tick {
		for _, p := range o.stayingAfter(signaledAt.Add(signalDelay)) {
			if !signaled[p] {
				signaled[p] = true
				errs = append(errs, p.terminate())
			}
		}
	}
	return errors.Join(errs...)
}

func (o *OlderProcesses) stayingAfter(t time.Time) (staying []*olderProcess) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.all {
		if p.open.Stays && p.reportedAt.After(t) {
			staying = append(staying, p)
		}
	}
	return staying
}

// Wait waits until all older processes have exited, or ctx is done.
func (o *OlderProcesses) Wait(ctx context.Context) {
	for tick := time.Tick(PollInterval); o.Exist(); {
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

// peer returns the ID of the older process at the other end of the link. That process created the
// socket pair, so the kernel reports its ID even after the link was passed on.
func (l *Link) peer() (pid int, err error) {
	raw, err := l.conn.(syscall.Conn).SyscallConn()
	if err != nil {
		return 0, err
	}
	if err := raw.Control(func(fd uintptr) { pid, err = peerPID(int(fd)) }); err != nil {
		return 0, err
	}
	if err == nil && (pid <= 0 || pid == os.Getpid()) { // kill(0) would signal the whole process group
		err = fmt.Errorf("the kernel reports process %d", pid)
	}
	return pid, err
}
