package e2e

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

func TestClientsOfAStartingServiceFollowItsPoolToOtherNodes(t *testing.T) {
	t.Parallel()
	for _, protocol := range []string{"auto", "h2c"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			d := newDeployedService(t, true, map[string]any{"instances": "0-2"})
			d.pool["protocol"] = protocol
			d.hold(t)
			d.serve(t, "v1", 0)
			calls := make([]*call, 40) // more than the budget for retries
			var clients sync.WaitGroup
			for i := range calls {
				calls[i] = &call{}
				clients.Go(func() { d.request(t.Context(), fmt.Sprint("/", i), calls[i]) })
			}
			waittest.For(t, "all requests wait for the service", func() bool {
				out, _, _ := d.roost(t, "pools", "show", "-o", "json")
				return strings.Contains(out, fmt.Sprint(`"in_flight": `, len(calls)))
			})
			d.pool = map[string]any{"nodes": echoes(t, 1)}
			d.configure(t, "")
			if out, errs, code := d.roost(t, "reload"); code != 0 {
				t.Fatalf("roost reload: exit code %d, want 0\n%s%s", code, out, errs)
			}
			clients.Wait()
			wantNoFailure(t, calls)
		})
	}
}

// The spare instance hangs too, so it never gets ready.
func TestHungServiceUsesTheFallbackOfItsPool(t *testing.T) {
	t.Parallel()
	d := newDeployedService(t, true, map[string]any{"instances": "0-2", "ready": map[string]any{"http": "/up"}})
	d.pool["fallback"] = "spare"
	d.spare = []string{newNode(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Node", "fallback 1") }))}
	d.serve(t, "v1", 0)
	d.instances(t, "v1")
	files(d.dir).write(t, "hang", nil)
	var c call
	for began := time.Now(); c.failed() && time.Since(began) < time.Minute; { // the program is stopped after that
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		d.request(ctx, "/", &c)
		cancel()
	}
	d.instances(t, "fallback")
}
