package etcdstore

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallRetriesDuringElection(t *testing.T) {
	for _, c := range []struct {
		name        string
		leaderHangs bool
		election    time.Duration
		succeeds    bool
	}{
		{"the leader died", false, 4 * time.Second, true},
		{"the leader hangs", true, 2100 * time.Millisecond, true},
		{"the leader hangs and the first vote is split", true, 4 * time.Second, true},
		{"no majority", false, time.Hour, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				begin := time.Now()
				member := -1
				err := new(database).call(t.Context(), "save", func(ctx context.Context) error {
					member = (member + 1) % 3
					if member == 0 && c.leaderHangs {
						<-ctx.Done()
						return ctx.Err()
					}
					if time.Since(begin) < c.election {
						return &failure{http.StatusServiceUnavailable, "etcdserver: " + noLeader}
					}
					return nil
				})
				if took := time.Since(begin); (err == nil) != c.succeeds || took > 8*time.Second {
					t.Errorf("call = %v after %v, want success = %v within 8s", err, took, c.succeeds)
				}
			})
		})
	}
}
