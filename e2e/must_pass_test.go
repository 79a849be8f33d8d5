package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"testing"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestNodeThatLosesItsRoleLosesItsStreams(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(t *testing.T, addr, config string){
		"Roost":   func(t *testing.T, _, config string) { serveConfig(t, 1, config+"admin: { listen: ADMIN }\n") },
		"HAProxy": func(t *testing.T, addr, config string) { startRendered(t, "haproxy", addr, t.TempDir(), config) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var deposed atomic.Bool
			node := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				switch {
				case r.URL.Path == "/events":
					w.Header().Set("Content-Type", "text/event-stream")
					io.WriteString(w, "data: 1\n\n")
					w.(http.Flusher).Flush()
					<-r.Context().Done()
				case deposed.Load():
					w.WriteHeader(http.StatusNotFound)
				}
			}))
			addr := porttest.Free(t)
			run(t, addr, fmt.Sprintf(`
listeners: { web: { address: %q } }
routes: [ { key: none } ]
pools: { app: { nodes: [ %q ], queue: { length: 0 }, limits: { body_timeout: 1h }, health: { probe: /primary, interval: 500ms, must_pass: true } } }
`, addr, node))
			client := &http.Client{Timeout: patience}
			waittest.For(t, "the node serves", func() bool { return statusOf(t, client, "http://"+addr) == http.StatusOK })
			stream, err := client.Get("http://" + addr + "/events")
			if err != nil {
				t.Fatal(err)
			}
			defer stream.Body.Close()
			deposed.Store(true)
			if _, err := io.ReadAll(stream.Body); os.IsTimeout(err) {
				t.Error("the stream stays open, want it closed")
			}
			if status := statusOf(t, client, "http://"+addr); status != http.StatusServiceUnavailable {
				t.Errorf("the next request got status %d, want 503", status)
			}
		})
	}
}
