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

// awaitOlder waits for the older processes that Stop or systemd has terminated, so that the whole balancer has
// ended when this process exits. began is the start of the shutdown.
func (b *Balancer) awaitOlder(began time.Time) {
	ctx, cancel := context.WithDeadline(b.drainAborted, began.Add(b.longestDrain()+olderExitTime))
	defer cancel()
	b.older.Wait(ctx, began)
	if n := b.older.Count(); n > 0 {
		b.log.Warn("processes from before an upgrade are still running", "processes", n)
	}
}
