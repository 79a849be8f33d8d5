package top

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"roost"
	"roost/internal/admin/api"
)

const (
	retryEvery = 250 * time.Millisecond
	maxSilence = 5 * time.Second // a view is due every second
)

// ErrGone is the error when the balancer stopped answering.
var ErrGone = errors.New("the balancer is gone")

// source is the client's FollowView.
type source func(context.Context, roost.PoolID, func(*api.View)) error

// follow reports the views of a pool, over upgrades and restarts, until ctx ends, the balancer refuses, or it is away for retryFor.
func follow(ctx context.Context, stream source, pool roost.PoolID, retryFor time.Duration, report func(func(*state))) error {
	var broke time.Time // when the stream did; zero while it works
	for {
		attempt, cancel := context.WithCancel(ctx)
		watchdog := time.AfterFunc(maxSilence, cancel)
		err := stream(attempt, pool, func(v *api.View) {
			watchdog.Reset(maxSilence)
			pool, broke = v.Pool, time.Time{}
			report(func(s *state) { s.show(v) })
		})
		silent := attempt.Err() != nil
		watchdog.Stop()
		cancel()
		if silent || err == nil {
			err = errors.New("it sends nothing")
		}
		first := broke.IsZero()
		switch code := status(err); {
		case ctx.Err() != nil:
			return nil
		case code == http.StatusNotFound && pool != "":
			notice := warn.of("The pool " + string(pool) + " is gone.")
			report(func(s *state) { s.say(notice) })
			pool = ""
			continue
		case code >= 400 && code < 500:
			return err
		case first:
			broke = time.Now()
		case time.Since(broke) >= retryFor && code != 0:
			return err
		case time.Since(broke) >= retryFor:
			return fmt.Errorf("%w since %s: %w", ErrGone, broke.Format(time.TimeOnly), err)
		}
		if silent || !first { // an upgrade ends one stream, which is no cause for alarm
			report(func(s *state) { s.lost = true })
		}
		select {
		case <-time.After(retryEvery):
		case <-ctx.Done():
			return nil
		}
	}
}
