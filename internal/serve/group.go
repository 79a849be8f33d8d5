package serve

import (
	"context"
	"errors"
	"fmt"
	"sync"
)

// group runs named goroutines, cancels them and waits for them. Create it with newGroup.
type group struct {
	ctx    context.Context // parent context of all goroutines; canceled by end
	cancel context.CancelFunc
	failed chan<- error // receives the first failure; has a buffer of one
	wg     sync.WaitGroup
	mu     sync.Mutex // guards errs
	errs   []error
}

func newGroup(failed chan<- error) *group {
	ctx, cancel := context.WithCancel(context.Background())
	return &group{ctx: ctx, cancel: cancel, failed: failed}
}

// start runs f in a goroutine and saves its error for end. stop cancels f without waiting for it.
func (g *group) start(name string, f func(context.Context) error) (stop func()) {
	ctx, cancel := context.WithCancel(g.ctx)
	g.wg.Go(func() {
		defer cancel()
		err := f(ctx)
		if err == nil {
			return
		}
		err = fmt.Errorf("%s: %w", name, err)
		g.mu.Lock()
		g.errs = append(g.errs, err)
		g.mu.Unlock()
		select {
		case g.failed <- err:
		default: // the first failure already shuts the balancer down
		}
	})
	return cancel
}

// end cancels all goroutines, waits for them and returns their errors. start must not be called
// afterwards.
func (g *group) end() error {
	g.cancel()
	g.wg.Wait()
	g.mu.Lock()
	defer g.mu.Unlock()
	return errors.Join(g.errs...)
}
