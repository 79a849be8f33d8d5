package serve

import (
	"fmt"
	"reflect"
	"sync/atomic"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestPinStatusShowsRequestAndOrigin(t *testing.T) {
	t.Parallel()
	placed := []core.NodeID{"x"}
	pins := []api.Pin{{Key: "a", Nodes: placed}, {Key: "b", Nodes: placed}, {Key: "c", Nodes: placed}}
	explainPins(pins, []core.PinIntent{{Key: "a", Nodes: []core.NodeID{"n"}}, {Key: "b", Homes: 2}, {Key: "left out", Homes: 3}}, "file")
	explainPins(pins, []core.PinIntent{{Key: "b", Homes: 4}, {Key: "c", Nodes: []core.NodeID{"m", "n"}}}, "api")
	want := []api.Pin{{Key: "a", Nodes: []core.NodeID{"n"}, By: "file"}, {Key: "b", Homes: 4, By: "api", ListedHomes: 2},
		{Key: "c", Nodes: []core.NodeID{"m", "n"}, By: "api"}}
	if !reflect.DeepEqual(pins, want) {
		t.Errorf("pins after explainPins = %+v, want %+v", pins, want)
	}
}

// A script waits until the status reports its reload, and then relies on the rest of that status.
func TestStatusReportsAReloadOnlyWithItsEffects(t *testing.T) {
	t.Parallel()
	const conf = `
listeners: { %s: { address: "127.0.0.1:0" } }
pools: { %[1]s: { nodes: [ "127.0.0.1:1" ] } }
`
	var isReloadDue atomic.Bool
	reloadDuringStatus := func(b *Balancer) {
		b.features = append(b.features, feature{describe: func(*core.Status) {
			if isReloadDue.Swap(false) {
				b.Reload(t.Context(), byAPI, false)
			}
		}})
	}
	lb := start(t, fmt.Sprintf(conf, "before"), testOptions{before: reloadDuringStatus})
	lb.write(fmt.Sprintf(conf, "after"))
	isReloadDue.Store(true)

	s := lb.await("the status reports the reload", func(s core.Status) bool { return s.Reload.By == byAPI })
	if !s.Reload.OK || s.Listeners[0].Name != "after" || s.Pools[0].ID != "after" {
		t.Errorf("status has reload %+v, listener %q and pool %q; want success, and \"after\" as both names", s.Reload, s.Listeners[0].Name, s.Pools[0].ID)
	}
}
