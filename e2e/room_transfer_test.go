package e2e

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/coder/websocket"

	"roost/internal/testkit/waittest"
)

func TestMovedRoomReachesItsNewOwnerOnlyAfterItsConnectionsHaveClosed(t *testing.T) {
	t.Parallel()
	var open [2]atomic.Int32
	var served, early atomic.Int32
	server := func(self int) string {
		return newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			early.Add(open[1-self].Load())
			served.Store(int32(self))
			if r.Header.Get("Upgrade") == "" {
				return
			}
			open[self].Add(1)
			defer open[self].Add(-1)
			if conn, err := websocket.Accept(w, r, nil); err == nil {
				conn.Read(r.Context())
				conn.CloseNow()
			}
		}))
	}
	b := serveConfig(t, 1, fmt.Sprintf(`listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { key: path } ]
pools: { docs: { keeps: rooms, nodes: [ "n0=%s", "n1=%s" ] } }
loops: 4
admin: { listen: ADMIN }
`, server(0), server(1)))
	for range 8 {
		conn := dialRoom(t, b.url("/doc"))
		defer conn.CloseNow()
		conn.CloseRead(t.Context())
	}
	owner := served.Load()
	load := startLoad(t, 200, func(_ context.Context, c *call) {
		resp, err := http.Get(b.url("/doc"))
		if c.err = err; err == nil {
			resp.Body.Close()
			c.status = resp.StatusCode
		}
	})
	b.must(t, "nodes", "drain", fmt.Sprint("n", owner), "--wait")
	waittest.For(t, "the new owner serves the room", func() bool { return served.Load() != owner })
	wantNoFailure(t, load.finish(t))
	if early.Load() > 0 {
		t.Error("the new owner got a request while the room had connections to the old one")
	}
}
