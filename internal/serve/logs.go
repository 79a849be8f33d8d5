package serve

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"roost/internal/traffic/observe/accesslog"
)

// accessLog is the access log in use. Reloads replace it.
type accessLog struct {
	current       atomic.Pointer[accesslog.Log]
	droppedBefore atomic.Uint64 // lines dropped by previous logs
	stop          func()        // stops the current log
}

// lateLimit is how long a replaced log keeps accepting lines. A request that already loaded the old
// log adds its line within microseconds, or milliseconds if its thread is descheduled.
const lateLimit = time.Second

// use makes l the current access log.
func (a *accessLog) use(l *accesslog.Log, g *group, log *slog.Logger) {
	old := a.current.Swap(l)
	stop := a.stop
	a.stop = g.start("access log", func(ctx context.Context) error {
		if err := l.Run(ctx); err != nil { // lost lines must not stop the balancer or fail its shutdown
			log.Warn("the access log was not closed cleanly", "error", err)
		}
		return nil
	})
	if old == nil {
		return
	}
	g.start("closing the previous access log", func(ctx context.Context) error {
		late := time.NewTimer(lateLimit)
		defer late.Stop()
		select {
		case <-late.C:
		case <-ctx.Done():
		}
		stop()
		a.droppedBefore.Add(old.Dropped())
		return nil
	})
}

// dropped returns the number of lines dropped since startup.
func (a *accessLog) dropped() uint64 { return a.droppedBefore.Load() + a.current.Load().Dropped() }

// ReopenLogs reopens the access log file, for use after log rotation.
func (b *Balancer) ReopenLogs() {
	l := b.access.current.Load()
	if l == nil {
		return // still starting, so the log has only just been opened
	}
	b.log.Info("reopening the access log", "file", b.config().Log.Access)
	l.Reopen()
}

// closeLog closes a log that was opened but never used.
func closeLog(l *accesslog.Log) {
	ended, end := context.WithCancel(context.Background())
	end()
	l.Run(ended) // cannot fail, because the log is empty
}
