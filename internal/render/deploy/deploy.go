// Package deploy keeps the files of nginx, HAProxy and other programs up to date. Package render makes the text.
//
// Guarantee: a file that fails its test, or that the program does not answer by, is taken back, at the latest when Roost starts again.
// No program is started or stopped. One process at a time writes a file.
//
// Trap: nginx tests a file only where its main file includes it, so a new file is in place before it is known to be good.
package deploy

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"roost"
)

// Options are what Files is given. The functions are called from several goroutines.
type Options struct {
	State  string // Roost's own directory; "": none
	Log    *slog.Logger
	Config func() *roost.Config // the one in use
	Status func() roost.Status  // for nodes, their sources, and members

	// Heard reports whether those who bring nodes were heard. Before that, a file that has servers is not replaced by one without.
	// nil: another member is heard, if there is a cluster, and all sources have answered.
	Heard func() bool
	// Rendered gets each new text before it is tested. It may be nil.
	Rendered func(name string, text []byte)
}

// Files are the files that the configuration in use asks for.
type Files struct {
	o          Options
	configured chan struct{}
	stop       chan struct{}
	stopOnce   sync.Once
	targets    atomic.Pointer[[]*target]
}

// New returns Files that write nothing before Run.
func New(o Options) *Files {
	f := &Files{o: o, configured: make(chan struct{}, 1), stop: make(chan struct{})}
	f.targets.Store(new([]*target))
	return f
}

// Run keeps the files up to date until Stop, and leaves them as they are then. A change under way is finished, unless ctx ends.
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

// follow starts and stops targets, so that there is one for each of wanted.
func (f *Files) follow(ctx context.Context, running *sync.WaitGroup, wanted []roost.Render) {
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
	}
	for _, t := range before {
		if !slices.Contains(now, t) {
			close(t.stop)
		}
	}
	f.targets.Store(&now)
}

// Configure says that a new configuration is in use, also the first. It does not wait.
func (f *Files) Configure() {
	select {
	case f.configured <- struct{}{}:
	default:
	}
}

// Stop has Run return. It does not wait.
func (f *Files) Stop() { f.stopOnce.Do(func() { close(f.stop) }) }

// Status says how each file is, in the order of the configuration.
func (f *Files) Status() (all []roost.RenderStatus) {
	for _, t := range *f.targets.Load() {
		all = append(all, *t.shown.Load())
	}
	return all
}
