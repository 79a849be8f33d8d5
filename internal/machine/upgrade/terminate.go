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
		pid, err := p.link.peer()
		if err != nil {
			errs = append(errs, fmt.Errorf("find the ID of an older process: %w", err))
		} else if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
			errs = append(errs, fmt.Errorf("send SIGTERM to process %d: %w", pid, err))
		}
	}
	return errors.Join(errs...)
}

// signalDelay is how long an older process may take to notice a signal that was sent to all processes.
const signalDelay = 300 * time.Millisecond

// Wait waits until all older processes have exited, or ctx is done. signaledAt is when they should have received
// SIGTERM. Wait ignores those that report later that they have not, as with KillMode=mixed in systemd.
func (o *OlderProcesses) Wait(ctx context.Context, signaledAt time.Time) {
	tick := time.NewTicker(PollInterval)
	defer tick.Stop()
	for !o.allStayAfter(signaledAt.Add(signalDelay)) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

func (o *OlderProcesses) allStayAfter(t time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, p := range o.all {
		if !p.open.Stays || p.reportedAt.Before(t) {
			return false
		}
	}
	return true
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
