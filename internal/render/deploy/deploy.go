// Package deploy keeps the configuration files of nginx, HAProxy and other programs up to date.
// Package render generates their contents.
//
// A file is rolled back if it fails its test or the program does not serve with it, at the latest
// when Roost next starts. The package never starts or stops a program. Only one process at a time
// writes a file.
//
// nginx can test a file only at the path that its main configuration includes, so a new file is put
// in place before it is known to be valid.
package deploy

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

// Options configures Files. The callbacks are called from multiple goroutines.
type Options struct {
	State  string // Roost's state directory; "" if there is none
	Log    *slog.Logger
	Config func() *core.Config // returns the current configuration
	Status func() core.Status  // provides nodes, node sources and cluster members

	Automatic Automatic // may be nil
	// Unresolved returns the last address of a host name for which the resolver fails, as in package hostnames. It may be nil.
	Unresolved func(ctx context.Context, host string, timeout time.Duration) netip.Addr
	// LookUp returns the addresses of a host name, as in package hostnames. It may be nil.
	LookUp func(ctx context.Context, host string, timeout time.Duration) ([]netip.Addr, error)

	// SourcesReady reports whether everything that supplies nodes has responded. Until then, a file with
	// servers is not replaced by one without. If SourcesReady is nil, the condition is that all node
	// sources have responded and, in a cluster, that a peer is reachable.
	SourcesReady func() bool
	// Rendered, if not nil, is called with each new text before it is tested.
	Rendered func(name string, text []byte)
}

// Files maintains the files in the render section of the current configuration.
type Files struct {
	o          Options
	configured chan struct{}
	stop       chan struct{}
	stopOnce   sync.Once
	targets    atomic.Pointer[[]*target]
	drains     atomic.Pointer[map[nodeKey]drain] // replaced by each sample
}

// New returns a Files, which writes nothing until Run is called.
func New(o Options) *Files {
	f := &Files{o: o, configured: make(chan struct{}, 1), stop: make(chan struct{})}
	f.targets.Store(new([]*target))
	f.drains.Store(new(map[nodeKey]drain))
	return f
}

// Run keeps the files up to date until Stop is called, and then leaves them in place. A change in
// progress is completed, unless ctx is done.
func (f *Files) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-f.configured:
			f.follow(ctx, &running, f.o.Config().Render)
		case <-f.stop:
			f.follow(ctx, &running, nil)
			return
		}
	}
}

// follow starts and stops targets, so that there is one for each entry in wanted.
func (f *Files) follow(ctx context.Context, running *sync.WaitGroup, wanted []core.Render) {
	before := *f.targets.Load()
	var now []*target
	for _, r := range wanted {
		if i := slices.IndexFunc(before, func(t *target) bool { return t.isFor(r) }); i >= 0 {
			now = append(now, before[i])
			continue
		}
		t := newTarget(&f.o, r)
		now = append(now, t)
		running.Go(func() { t.run(ctx) })
		if t.isHAProxy() {
			running.Go(func() { f.watchDrains(ctx, t.stop) })
		}
	}
	for _, t := range before {
		if !slices.Contains(now, t) {
			close(t.stop)
		}
	}
	f.targets.Store(&now)
}

// Configure signals that a new configuration is in use. Call it for the first configuration too. It
// does not block.
func (f *Files) Configure() {
	select {
	case f.configured <- struct{}{}:
	default:
	}
}

// Stop makes Run return. It does not block.
func (f *Files) Stop() { f.stopOnce.Do(func() { close(f.stop) }) }

// Status returns the status of each file, in configuration order.
func (f *Files) Status() (all []core.RenderStatus) {
	for _, t := range *f.targets.Load() {
		all = append(all, *t.shown.Load())
	}
	return all
}
