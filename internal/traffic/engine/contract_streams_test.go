package engine_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

func (engine subject) TestEventStreamsFollowTheirOwner(t *testing.T) {
	t.Parallel()
	for _, client := range []func(testing.TB) *http.Client{Client, h2client} {
		for _, protocol := range []core.NodeProtocol{core.ProtocolHTTP1, core.ProtocolH2C} {
			cancelled := make(chan string, 2)
			node := func(name string) string {
				return Node(t, func(w http.ResponseWriter, r *http.Request) {
					w.Header().Set("Content-Type", "text/event-stream")
					fmt.Fprintf(w, "data: %s\n\n", name)
					http.NewResponseController(w).Flush()
					<-r.Context().Done()
					cancelled <- name
				})
			}
			f := fleet{proxy: engine.start(t, func(s *Setup) {
				useOwners(s, 500)
				s.Pool.Protocol = protocol
				s.Pace.Paused = true
			}, node("A"), node("B"))}
			c := client(t)
			watch := func() io.ReadCloser {
				res, err := c.Get("http://" + f.Addr + "/room")
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { res.Body.Close() })
				return res.Body
			}
			endsWith := func(body io.Reader, want string) {
				t.Helper()
				if got, err := io.ReadAll(body); string(got) != "data: "+want+"\n\n" || err != nil || <-cancelled != want {
					t.Fatalf("node protocol %v: got %q, %v; want a regular end after the event of %s", protocol, got, err, want)
				}
			}

			first := watch()
			f.SetOwner(1, "/room")
			key := f.First.Pools[0].Table.Hash.Sum([]byte("/room"))
			waittest.For(t, "the stream is counted as a stray", func() bool {
				return slices.ContainsFunc(f.Engine.Census(), func(c core.Census) bool { return c.Strays == 1 && c.Keys[key] == 1 && c.Nodes["n1"] == 1 })
			})
			f.turn(func(v *core.PoolView) { v.Pace.Paused = false })
			endsWith(first, "A")

			second := watch()
			f.turn(func(v *core.PoolView) { v.Nodes[1].Cut = true })
			endsWith(second, "B")
			if r := f.Wait(1); r.MovedTo != "n2" || r.ClientPort == 0 || f.First.Pools[0].Nodes[0].Live.LastData.Load() == 0 {
				t.Errorf("record = %+v, want a move to n2 and a client port, and LastData set on the first node", r)
			}
		}
	}
}
