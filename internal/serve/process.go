package serve

// This file has the process-wide setup that all commands which run a balancer share. Open and Run
// never call it.

import (
	"cmp"
	"context"
	"math"
	"os"
	"os/signal"
	"runtime/debug"
	"sync"
	"syscall"
	"time"

	"roost/internal/machine/cgroup"
)

// heapShare is the share of the cgroup's memory limit that the Go runtime may use. The rest is for
// the kernel, whose socket buffers also count against the limit.
const heapShare = 0.75

// LimitMemory sets the runtime's soft memory limit from the cgroup's limit, unless GOMEMLIMIT is
// set. It leaves GOGC alone: requests on the event loops do not allocate, so rarer collections
// would gain nothing and let garbage from TLS handshakes and HTTP/2 pile up.
func LimitMemory() {
	if limit := cgroup.Memory(os.DirFS("/")); limit > 0 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(float64(limit) * heapShare))
	}
}

// streamMemory returns how many bytes HTTP/2 streams may hold: a third of the runtime's limit,
// which is a quarter of the cgroup's or the machine's memory. The rest is for connections, and for
// garbage until it is collected.
func streamMemory() int64 {
	return cmp.Or(memoryLimit()/3, 1<<30)
}

// bodyMemory returns how many bytes of request bodies may be held for the sake of their keys: half
// as many as HTTP/2 streams may hold.
func bodyMemory() int64 { return streamMemory() / 2 }

// keyMemory returns how many bytes the remembered keys of all pools may take: an eighth of the
// cgroup's or the machine's memory.
func keyMemory() int64 { return streamMemory() / 2 }

// rateMemory returns how many bytes the buckets of rate limits may take: a sixteenth of the cgroup's
// or the machine's memory.
func rateMemory() int64 { return keyMemory() / 2 }

// memoryLimit returns the limit of the Go runtime in bytes, or 0.
func memoryLimit() int64 {
	if limit := debug.SetMemoryLimit(-1); limit < math.MaxInt64 {
		return limit
	}
	return 0
}

// NotifySignals returns a channel for the signals that RunWithSignals handles; release it with
// signal.Stop. Call it before any slow startup work, because an unhandled SIGHUP terminates the
// process.
func NotifySignals() chan os.Signal {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1)
	return signals
}

// IgnoreSIGPIPE keeps the process running if stdout or stderr is closed, until stop is called. Log
// lines are lost, but traffic continues. Short-lived commands should not call it.
func IgnoreSIGPIPE() (stop func()) {
	ignored := make(chan os.Signal, 1) // never read: the write returns an error
	signal.Notify(ignored, syscall.SIGPIPE)
	return func() { signal.Stop(ignored) }
}

// duplicateSignalWindow is the time in which a repeated signal counts once. timeout(1) and npm
// forward signals that the terminal has already sent to the whole process group.
const duplicateSignalWindow = 100 * time.Millisecond

// RunWithSignals is like Run, but also handles signals: SIGHUP reloads, and SIGUSR1 reopens the
// logs.
//
// The caller must cancel ctx on the first SIGINT or SIGTERM, which starts the drain. SIGINT also
// skips the drain delay. A second signal aborts the drain, and a third gets the system's default
// handling.
func (b *Balancer) RunWithSignals(ctx context.Context, signals <-chan os.Signal) error {
	running, ended := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	wg.Go(func() {
		var last os.Signal
		var lastAt time.Time
		for ends := 0; ; {
			var s os.Signal
			select {
			case <-running.Done():
				return
			case s = <-signals:
			}
			switch s {
			case syscall.SIGHUP:
				b.Reload(running, BySignal, false)
			case syscall.SIGUSR1:
				b.ReopenLogs()
			default:
				if s == os.Interrupt {
					b.SkipDelay()
				}
				if s == last && time.Since(lastAt) < duplicateSignalWindow {
					continue
				}
				last = s
				lastAt = time.Now()
				ends++
				if ends == 2 {
					signal.Reset(os.Interrupt, syscall.SIGTERM)
					b.AbortDrain()
				}
			}
		}
	})
	err := b.Run(ctx)
	ended()
	wg.Wait()
	return err
}
