package serve

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"roost/internal/traffic/accesslog"
)

// accessLog is the access log in use. Reloads replace it.
type accessLog struct {
	current       atomic.Pointer[accesslog.Log]
	droppedBefore atomic.Uint64 // lines that those before lost
	stop          func()        // ends now
}

// lateLimit is how long a log that was replaced is still written: a request that found it in use adds its line within
// microseconds, or, when its thread does not run, milliseconds.
const lateLimit = time.Second

// use writes to l from now on.
func (a *accessLog) use(l *accesslog.Log, g *group, log *slog.Logger) {
	old, stop := a.current.Swap(l), a.stop
	a.stop = g.start("access log", func(ctx context.Context) error {
		if err := l.Run(ctx); err != nil { // lines are lost; that ends no balancer, and makes no end a failure
			log.Warn("the access log was not closed cleanly", "error", err)
		}
		return nil
	})
	if old == nil {
		return
	}
	g.start("end of the access log before", func(ctx context.Context) error {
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

// dropped is how many lines were lost since the start.
func (a *accessLog) dropped() uint64 { return a.droppedBefore.Load() + a.current.Load().Dropped() }

// ReopenLogs opens the access log by its name again, after it was rotated.
func (b *Balancer) ReopenLogs() {
	l := b.access.current.Load()
	if l == nil {
		return // the start is not over: it has just been opened
	}
	b.log.Info("opening the access log again", "file", b.config().Log.Access)
	l.Reopen()
}

// closeLog closes a log that was opened and is not going to be used.
func closeLog(l *accesslog.Log) {
	ended, end := context.WithCancel(context.Background())
	end()
	l.Run(ended) // it is empty: there is nothing that could fail
}
