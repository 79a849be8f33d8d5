package persist

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

// replyDelay is how long a lateReplies store holds back a result.
const replyDelay = 100 * time.Millisecond

// lateReplies is a store that executes Publish and Peek at once, but returns their results late.
type lateReplies struct{ *faulty }

func (s lateReplies) Publish(ctx context.Context, l store.Lease, m *core.Manifest, tables map[core.Digest][]byte) error {
	err := s.faulty.Publish(ctx, l, m, tables)
	time.Sleep(replyDelay)
	return err
}

func (s lateReplies) Peek(ctx context.Context) (store.Peek, error) {
	p, err := s.faulty.Peek(ctx)
	time.Sleep(replyDelay)
	return p, err
}

func TestLateSuccessDoesNotClearANewerFault(t *testing.T) {
	for name, shared := range map[string]bool{"write to a local store": false, "poll of a shared store": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db := lateReplies{&faulty{Store: store.NewMemory(), shared: shared}}
				o := options()
				o.MayLead = func() bool { return false }
				s := New(db, nil, o)
				defer run(t, s)()
				ctx, cancel := context.WithCancel(t.Context())
				var follower sync.WaitGroup
				follower.Go(func() { s.Follow(ctx) })
				defer follower.Wait()
				defer cancel()
				s.Keep(newManifest(t, 1, "fn"))

				time.Sleep(replyDelay / 2) // the first call has succeeded, and its reply is on the way
				db.fail(errors.New("connection refused"))
				if err := s.Save(&core.Edits{}, &core.Edits{Rev: 1}); err == nil {
					t.Fatal("Save succeeded on a failing store")
				}
				time.Sleep(replyDelay)
				synctest.Wait()
				if got := s.Status().Fault; got != "connection refused" {
					t.Errorf("fault after the late reply = %q, want the error of Save", got)
				}

				db.fail(nil)
				time.Sleep(2 * checkEvery)
				if got := s.Status().Fault; got != "" {
					t.Errorf("fault after the store recovered = %q, want none", got)
				}
			})
		})
	}
}
