package e2e

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// TestRollingRestartsFailNothing replaces balancers as Kubernetes does: it sends SIGTERM, and redirects the clients three seconds
// later. A third of the requests use a new connection, a third use keep-alive, and a third use HTTP/2.
func TestRollingRestartsFailNothing(t *testing.T) {
	restarts := 2
	if long() {
		restarts = 20
	}
	t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1") // as in every pod
	const (
		rate      = 500
		learnTime = 3 * time.Second // until clients go to the next balancer
	)
	nodes := nodeList(echoes(t, 3)...)
	var service atomic.Pointer[balancer] // the balancer that clients use
	now := serve(t, "--nodes", nodes)
	service.Store(now)

	kept := newClient(t, false)
	fresh := newClient(t, false)
	h2 := newClient(t, true)
	fresh.Transport.(*http.Transport).DisableKeepAlives = true
	l := startLoad(t, rate, func(ctx context.Context, c *call) {
		client := kept
		switch c.n % 3 {
		case 1:
			client = fresh
		case 2:
			client = h2
		}
		var body []byte
		if c.n%4 == 0 {
			body = []byte("some words")
		}
		exchange(ctx, client, service.Load().url(fmt.Sprintf("/r/f%d?ms=%d", c.n%50, c.n%20)), body, c)
	})
	l.begun(t, rate)
	for range restarts {
		next := serve(t, "--nodes", nodes)
		now.signal(t, syscall.SIGTERM)
		learned := time.NewTimer(learnTime)
		for path, want := range map[string]int{"/readyz": 503, "/healthz": 200} { // Kubernetes kills a pod whose /healthz fails
			waittest.Until(t, func() string {
				if status, _, _, err := now.call(patience, "GET", path, ""); status != want {
					return fmt.Sprintf("GET %s during shutdown: status %d, error %v; want %d", path, status, err, want)
				}
				return ""
			})
		}
		<-learned.C
		service.Store(next)
		if code := now.wait(t, patience); code != 0 {
			t.Errorf("exit code after SIGTERM = %d, want 0", code)
		}
		now = next
	}
	errs := few{t: t}
	defer errs.close()
	calls := l.finish(t)
	for _, c := range calls {
		moved := c.n%3 == 2 && c.err == nil && c.status == http.StatusOK // after a GOAWAY, Go's client sends the request on another connection
		if c.failed() && !moved {
			errs.Errorf("request failed during a rolling restart: %v", c)
		}
	}
	t.Logf("%d restarts, %d calls, %d failed", restarts, len(calls), errs.n)
}
