package serve

import (
	"context"
	"os"
	"time"

	"roost/internal/admin/api"
	"roost/internal/machine/systemd"
)

// olderExitTime is how long an older process may take to exit after its drain deadline.
const olderExitTime = 5 * time.Second

// Stop starts a graceful shutdown of this process and of all older ones that still serve
// connections. It fails during an upgrade, because the new process would keep running. Calling it
// again has no further effect.
func (b *Balancer) Stop(ctx context.Context) (api.Stop, error) {
	if err := b.lockChanges(ctx); err == nil {
		b.draining.Store(true) // no upgrade may begin from here on
		b.activity.Note()
		b.changeLock.unlock()
	} else if !b.draining.Load() {
		return api.Stop{}, err
	}
	s := api.Stop{PID: os.Getpid(), Started: b.started, Older: b.older.Count(), Systemd: systemd.Manages()}
	for _, n := range b.connections() {
		s.Connections += n
	}
	if !b.stopped.Swap(true) {
		b.log.Info("stop requested by an operator", "older_processes", s.Older)
		if err := b.older.Terminate(); err != nil {
			b.log.Error("failed to stop a process from before an upgrade", "error", err)
		}
		b.requestEnd()
	}
	return s, nil
}

// stopOlder passes systemd's SIGTERM on to the older processes, unless the unit has signaled them too, or Stop has.
func (b *Balancer) stopOlder(signaledAt time.Time) {
	if b.stopped.Swap(true) {
		return
	}
	b.support.start("stop of older processes", func(ctx context.Context) error {
		if err := b.older.TerminateUnsignaled(ctx, signaledAt); err != nil {
			b.log.Error("failed to stop a process from before an upgrade", "error", err)
		}
		return nil
	})
}

// awaitOlder waits for the older processes that Stop or stopOlder has terminated, so that the whole balancer has
// ended when this process exits. began is the start of the shutdown.
func (b *Balancer) awaitOlder(began time.Time) {
	deadline := began.Add(b.longestDrain() + olderExitTime)
	ctx, cancel := context.WithDeadline(b.drainAborted, deadline)
	defer cancel()
	if b.older.Exist() {
		b.logNotifyError(systemd.ExtendTimeout(max(time.Until(deadline), 0) + exitTime))
	}
	b.older.Wait(ctx)
	if n := b.older.Count(); n > 0 {
		b.log.Warn("processes from before an upgrade are still running", "processes", n)
	}
}
