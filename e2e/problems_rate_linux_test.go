package e2e

import (
	"fmt"
	"net/http"
	"testing"
	"time"
)

// fillRateTable sends new keys until a bucket finds no room. Each key takes eight buckets for hours.
func fillRateTable(t *testing.T) *balancer {
	limits := ""
	for n := range 8 {
		limits += fmt.Sprintf("{ limit: %d/day, by: key }, ", n+1)
	}
	b := serveWithMemory(t, "36MiB", fmt.Sprintf(`
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "query:key", rate: [ %s ] } ]
pools: { app: { keeps: sessions, nodes: [ %q ] } }
`, limits, echoes(t, 1)[0]))
	client := newClient(t, false)
	key := 0
	for b.status(t).Rates.Uncounted == 0 {
		for range 200 {
			key++
			get(t, client, b.url(fmt.Sprint("/?key=", key)))
		}
	}
	repeat(t, 20*time.Millisecond, func() {
		key++
		do(client, http.MethodGet, b.url(fmt.Sprint("/?key=", key)), nil)
	})
	return b
}
