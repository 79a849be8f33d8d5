package top

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
)

func TestFollowReconnectsAndGivesUp(t *testing.T) {
	refused := &client.Problem{Problem: api.Problem{Status: 401}}
	pool := api.Screen{Pool: "functions"}
	// Each letter scripts one connection, and the last repeats: v sends a view, - is unreachable, s hangs, p is a 404, r is a 401.
	for script, want := range map[string]struct {
		err  error
		lost bool
		last api.Screen
	}{
		"vvr":    {refused, false, pool},
		"v---vr": {refused, true, pool},
		"vsvr":   {refused, true, pool},
		"vpr":    {refused, false, api.Screen{Overview: true}},
		"v-":     {ErrGone, true, pool},
		"vs":     {ErrGone, true, pool},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := showing(sample(3), 80, 24)
			n := 0
			lost := false
			began := time.Now()
			var asked api.Screen
			err := follow(t.Context(), func(ctx context.Context, screen api.Screen, f func(*api.View)) error {
				asked = screen
				n = min(n+1, len(script))
				switch script[n-1] {
				case 'v':
					f(sample(3))
				case 's':
					<-ctx.Done()
					return ctx.Err()
				case 'p':
					return &client.Problem{Problem: api.Problem{Status: 404}}
				case 'r':
					return refused
				}
				return client.ErrUnreachable
			}, api.Screen{}, time.Minute, func(change func(*state)) {
				change(s)
				lost = lost || s.lost
			})
			gone := want.err == ErrGone
			if !errors.Is(err, want.err) || lost != want.lost || asked != want.last || s.lost != gone || time.Since(began) >= time.Minute != gone {
				t.Errorf("script %s: follow = %v after %v, lost %t, last screen %+v; want %+v, and a minute's wait only for ErrGone", script, err, time.Since(began), lost, asked, want)
			}
		})
	}
}
