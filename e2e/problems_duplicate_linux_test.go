package e2e

import (
	"fmt"
	"net/http"
	"testing"

	"roost/internal/testkit/waittest"
)

func issueDuplicateIDs(t *testing.T) *balancer {
	firstJob := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, `{"job": 1}`) })
	b := serveConfig(t, 1, fmt.Sprintf(`
admin: { listen: ADMIN }
listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: "query:job" } ]
pools: { app: { nodes: [ %q, %q ], keeps: sessions } }
`, newNode(t, firstJob), newNode(t, firstJob)))
	client := newClient(t, false)
	waittest.Until(t, func() string {
		if _, _, err := do(client, http.MethodPost, b.url("/"), nil); err != nil {
			t.Fatal(err)
		}
		if b.status(t).Pools[0].DuplicateID == nil {
			return "the status has no duplicate_id"
		}
		return ""
	})
	return b
}
