package serve

import (
	"fmt"
	"io"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

func TestOlderProcessMovesClientsToNodeAddedAfterUpgrade(t *testing.T) {
	t.Parallel()
	first, _ := echo(t, "a")
	second, _ := echo(t, "b")
	dir := state(t)
	web := porttest.Free(t)
	lb := upgradable(t, fmt.Sprintf(`
listeners: { web: { address: %q, protocol: tcp } }
routes: [ { key: 'bytes_until:\n', pool: fleet, redirect_to_node: "MOVED {node.name} {node.host}" } ]
pools: { fleet: { keeps: rooms, nodes: [ a=%s ], health: { probe: none } } }
state: %s
admin: { listen: off }
`, web, first, dir))
	devices := []*client{dial(t, web), dial(t, web), dial(t, web)}
	for i, d := range devices {
		d.upgrade(fmt.Sprint("/group", i))
	}
	up, err := lb.Upgrade(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	endChild(t, dir+"/roost.sock", up.PID)
	socket := overSocket(t, dir+"/roost.sock")
	await := func(connections int, moved uint64) {
		t.Helper()
		waittest.Until(t, func() string {
			var m core.MovesStatus
			socket.do("GET", "/api/v1/pools/fleet/rebalance", "", &m)
			if m.Connections == connections && m.Moved == moved {
				return ""
			}
			return fmt.Sprintf("rebalance status has %d connections and %d moved, want %d and %d", m.Connections, m.Moved, connections, moved)
		})
	}
	await(3, 0)

	added := socket.do("POST", "/api/v1/pools/fleet/nodes", fmt.Sprintf(`{"name":"b","address":%q,"public":"b.example"}`, second), nil)
	if drained := socket.do("POST", "/api/v1/pools/fleet/nodes/a/drain", "{}", nil); added != 200 || drained != 200 {
		t.Fatalf("adding node b and draining node a returned %d and %d, want 200 for both", added, drained)
	}
	for _, d := range devices {
		if got, err := io.ReadAll(d.r); string(got) != "MOVED b b.example" {
			t.Errorf("a device received %q, %v; want \"MOVED b b.example\"", got, err)
		}
		d.Close()
	}
	await(0, 3)
}
