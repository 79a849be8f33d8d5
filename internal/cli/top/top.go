// Package top implements 'roost top', the live view of a pool in a terminal.
//
// One loop owns the state. Key presses (input.go), views (follow.go) and API responses
// (question.go) update the state, and a frame is a pure function of it (frame.go). All text is
// escaped before it enters a frame (text.go).
package top

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"strings"
	"sync"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/admin/client"
)

// Options configures Run.
type Options struct {
	ReadOnly bool
	Colour   bool
	RetryFor time.Duration // how long to keep retrying an unreachable balancer
}

// Print writes one frame as plain text, with all nodes and keys.
func Print(w io.Writer, v *api.View) error {
	s := &state{height: roomyFrom, zone: time.Local}
	s.show(v)
	s.width = max(100, s.nameWidth(64)*10/3+1) // do not truncate names, so that grep works
	s.node.listed = false
	var b strings.Builder
	nodes := append(s.summary(""), s.nodeList(s.width, len(v.Nodes)+2)...)
	for _, l := range stack(math.MaxInt, nodes, s.keyList(s.width, len(v.Keys)+2), s.events(s.width), s.balancers()) {
		b.WriteString(l.String() + "\n")
	}
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	return nil
}

// Run displays first and the subsequent views on the process's terminal, until the user quits, ctx
// is done or the balancer is gone. It restores the terminal before returning.
func Run(ctx context.Context, c *client.Client, first *api.View, o Options) error {
	t, err := openTerminal(o.Colour)
	if err != nil {
		return fmt.Errorf("open the terminal: %w; 'roost top | cat' prints one frame without it", err)
	}
	defer t.close()
	s := &state{zone: time.Local, readOnly: o.ReadOnly}
	s.show(first)
	l := &loop{client: c, retryFor: o.RetryFor, updates: make(chan update), failed: make(chan error)}
	err = l.run(ctx, t, s)
	if q, ok := s.dialog.(*question); ok && q.sent {
		err = errors.Join(err, fmt.Errorf("the %s was sent but not answered; 'roost events' shows whether it was made", q.verb))
	}
	return err
}

type loop struct {
	client   *client.Client
	retryFor time.Duration
	updates  chan update
	failed   chan error
	tasks    sync.WaitGroup
}

func (l *loop) run(ctx context.Context, t *terminal, s *state) (err error) {
	defer l.tasks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unfollow := l.follow(ctx, s.pool)
	for !s.quit && err == nil {
		s.width, s.height = t.Size()
		// Handle pending key presses first, so that they cannot confirm a preview that the user has
		// not seen yet.
		idle := len(t.events) == 0
		if idle {
			t.draw(s.frame())
		}
		var next call
		select {
		case <-ctx.Done():
			return nil
		case err = <-l.failed:
		case u := <-when(idle, l.updates):
			next = u(s)
		case e := <-t.events:
			pool := s.pool
			if next, err = t.handle(s, e); s.pool != pool {
				unfollow()
				unfollow = l.follow(ctx, s.pool)
			}
		}
		if next != nil {
			l.tasks.Go(func() { send(ctx, l.updates, next(ctx, l.client)) })
		}
	}
	return err
}

func (l *loop) follow(ctx context.Context, pool roost.PoolID) context.CancelFunc {
	ctx, cancel := context.WithCancel(ctx)
	l.tasks.Go(func() {
		err := follow(ctx, l.client.FollowView, pool, l.retryFor, func(change func(*state)) {
			send(ctx, l.updates, func(s *state) call {
				if ctx.Err() == nil { // otherwise the user has switched pools
					change(s)
				}
				return nil
			})
		})
		send(ctx, l.failed, err)
	})
	return cancel
}

func send[T any](ctx context.Context, to chan<- T, v T) {
	select {
	case to <- v:
	case <-ctx.Done():
	}
}
