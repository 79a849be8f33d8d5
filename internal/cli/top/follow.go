package top

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"roost/internal/admin/api"
)

const (
	retryEvery = 250 * time.Millisecond
	maxSilence = 5 * time.Second // a view is due every second
)

// ErrGone is returned when the balancer has stopped responding.
var ErrGone = errors.New("the balancer is unreachable")

// source is the type of [client.Client.FollowView].
type source func(context.Context, api.Screen, func(*api.View)) error

// follow reports the views of a screen, reconnecting after upgrades and restarts. It returns when ctx
// is done, the balancer rejects the request, or the balancer has been unreachable for retryFor.
func follow(ctx context.Context, stream source, screen api.Screen, retryFor time.Duration, report func(func(*state))) error {
	var broke time.Time // when the stream broke; zero while it works
	for {
		attempt, cancel := context.WithCancel(ctx)
		watchdog := time.AfterFunc(maxSilence, cancel)
		err := stream(attempt, screen, func(v *api.View) {
			watchdog.Reset(maxSilence)
			screen = v.Shows()
			broke = time.Time{}
			report(func(s *state) { s.show(v) })
		})
		silent := attempt.Err() != nil
		watchdog.Stop()
		cancel()
		if silent || err == nil {
			err = errors.New("timed out waiting for an update")
		}
		first := broke.IsZero()
		switch code := status(err); {
		case ctx.Err() != nil:
			return nil
		case code == http.StatusNotFound && (screen.Pool != "" || screen.Service != ""):
			notice := warn.of("The " + cmp.Or(when(screen.Pool != "", "pool "+string(screen.Pool)), "service "+string(screen.Service)) + " is gone.")
			report(func(s *state) { s.setNotice(notice) })
			screen = api.Screen{Overview: true}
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
		if silent || !first { // ignore the first break, which is normal during an upgrade
			report(func(s *state) { s.lost = true })
		}
		select {
		case <-time.After(retryEvery):
		case <-ctx.Done():
			return nil
		}
	}
}
