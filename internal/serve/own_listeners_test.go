package serve

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
)

// hasNodesAndNote returns a condition on the first pool. An empty note requires that it has none.
func hasNodesAndNote(note string, nodes ...core.NodeID) func(core.Status) bool {
	return func(s core.Status) bool {
		p := &s.Pools[0]
		notes := strings.Join(p.Notes, "\n")
		return strings.Contains(notes, note) && (note == "") == (notes == "") &&
			slices.EqualFunc(p.Nodes, nodes, func(n core.NodeStatus, id core.NodeID) bool { return n.ID == id })
	}
}

func TestDiscoveredNodeThatIsAnOwnListenerIsLeftOut(t *testing.T) {
	t.Parallel()
	z := newZone(t)
	app, _ := echo(t, "app")
	first, second := porttest.Free(t), porttest.Free(t)
	z.set(map[string]string{"app": app, "first": first, "second": second})
	conf := fmt.Sprintf("listeners: { web: { address: %%q } }\npools: { api: { nodes: [ %q ] } }\nstate: %s\nstore: memory\nadmin: off\n",
		"srv:_http._tcp.api.internal?server="+z.address, state(t))
	lb := start(t, fmt.Sprintf(conf, first), testOptions{})
	lb.await("the node at the listener's address is left out", hasNodesAndNote(first+" is this balancer's own listener web", "app.internal", "second.internal"))

	lb.write(fmt.Sprintf(conf, second))
	if r := lb.Reload(t.Context(), "api", false); !r.OK {
		t.Fatalf("the reload to the second address failed: %+v", r.Errors)
	}
	lb.await("the node at the listener's new address is left out", hasNodesAndNote(second+" is this balancer's own listener web", "app.internal", "first.internal"))

	z.set(map[string]string{"app": app, "first": first})
	lb.await("the pool has no note about an own listener", hasNodesAndNote("", "app.internal", "first.internal"))
}

func TestNoKindOfListingYieldsAnOwnListener(t *testing.T) {
	t.Parallel()
	web := porttest.Free(t)
	metrics := porttest.Free(t)
	lb := start(t, fmt.Sprintf(`
listeners: { web: { address: %q } }
routes: [ { match: { path: /ws }, pool: api, port: ws }, { pool: api } ]
pools: { api: { nodes: [ "fixed=127.0.0.1:1" ], ports: { ws: 2 } } }
admin: { listen: off, metrics_listen: %q }
state: %s
store: memory
`, web, metrics, state(t)), testOptions{})
	var webPort uint16
	fmt.Sscanf(web, "127.0.0.1:%d", &webPort)
	for kind, node := range map[string]core.Node{
		"agent":          {Addr: web},
		"lb_nodes":       {Addr: fmt.Sprint("localhost:", webPort)},
		"consul:api":     {Addr: metrics},
		"kubernetes:api": {Addr: "127.0.0.1:3", Ports: map[string]uint16{"ws": webPort}},
	} {
		node.ID = "self"
		node.Weight = core.WeightOne
		if err := lb.List(t.Context(), core.Listing{Source: core.Source{Kind: kind}, Pool: "api", Nodes: []core.Node{node}}); err != nil {
			t.Fatal(err)
		}
		lb.await("the own listener listed by "+kind+" is left out", hasNodesAndNote(`node "self" from `+kind+" is left out", "fixed"))
	}
	terminating := core.UnreadyNode{Node: core.Node{ID: "self", Addr: web, Weight: core.WeightOne}, Terminating: true, Serving: true}
	if err := lb.List(t.Context(), core.Listing{Source: core.Source{Kind: "kubernetes:old"}, Pool: "api", Unready: []core.UnreadyNode{terminating}, Exact: true}); err != nil {
		t.Fatal(err)
	}
	lb.await("a terminating node is left out", hasNodesAndNote(`node "self" from kubernetes:old is left out`, "fixed"))
}
