package intent

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

type ports = map[string]uint16

func mergedPorts(cfg *core.Config, e *core.Edits, listed []core.Listing) string {
	pools, notes := Merge(cfg, e, listed, nil)
	var lines []string
	for _, n := range pools[0].Intent.Nodes {
		lines = append(lines, strings.TrimSpace(fmt.Sprintln(n.ID, n.Addr, n.Ports, n.Public)))
	}
	return strings.Join(append(lines, notes["fn"]...), "; ")
}

func TestNodesAreAddedWithPorts(t *testing.T) {
	both := ports{"web": 80, "mqtt": 1883}
	for _, c := range []struct {
		node         core.Node
		pool         ports
		probed, want string
	}{
		{core.Node{ID: "a", Addr: "h:1", Ports: both, Public: "a.test"}, nil, "web", "a h:1 map[mqtt:1883 web:80] a.test"},
		{core.Node{Addr: "10.0.0.1", Ports: both}, nil, "", "10.0.0.1 10.0.0.1:1883 "},
		{core.Node{Addr: "[2001:db8::1]", Public: "[2001:DB8::2]"}, both, "web", "2001:db8::1 [2001:db8::1]:80 map[] 2001:db8::2"},
		{core.Node{ID: "a", Addr: "h", Ports: ports{"web": 81}}, both, "web", "a h:81 map[web:81]"},
		{core.Node{ID: "a", Addr: "h"}, nil, "", "does not end with a port"},
		{core.Node{ID: "a"}, both, "", "is neither a host"},
		{core.Node{ID: "a", Addr: "h", Ports: ports{"mqtt": 1}}, nil, "web", `cannot be added: it has no port "web"`},
		{core.Node{ID: "a", Addr: "unix:/a"}, both, "", `cannot be added: it has no port "web"`},
		{core.Node{ID: "a", Addr: "unix:/a", Ports: both}, nil, "", "a unix socket has no ports"},
		{core.Node{ID: "a", Addr: "h", Ports: ports{"web": 0}}, nil, "", `port "web" is 0`},
		{core.Node{ID: "a", Addr: "h", Public: "a.test:1"}, both, "", "without a port"},
	} {
		cfg := onePool()
		pool := &cfg.Pools[0]
		pool.Ports = c.pool
		pool.Health.Port = c.probed
		pool.UsedPorts = []string{"web"}
		c.node.Weight = core.WeightOne
		e, err := Apply(cfg, nil, nil, core.AddNode{Pool: "fn", Node: c.node})
		if got := fmt.Sprint(mergedPorts(cfg, e, nil), err); !strings.Contains(got, c.want) {
			t.Errorf("adding %+v gave %s, want it to contain %s", c.node, got, c.want)
		}
		if err != nil {
			continue
		}
		if again, err := Apply(cfg, e, nil, core.AddNode{Pool: "fn", Node: c.node}); again != e {
			t.Errorf("adding %+v again returned other edits (error %v), want no change", c.node, err)
		}
		morePorts := c.node
		otherHost := c.node
		morePorts.Ports = addPorts(c.node.Ports, ports{"z": 9})
		otherHost.Public = "z.test"
		for _, n := range []core.Node{morePorts, otherHost} {
			if _, err := Apply(cfg, e, nil, core.AddNode{Pool: "fn", Node: n}); codeOf(err) != core.CodeNodeExists {
				t.Errorf("adding %+v over an existing node = %v, want code %s", n, err, core.CodeNodeExists)
			}
		}
	}
}

func TestSourcesShareThePortsOfANode(t *testing.T) {
	offer := func(kind, node, public string, p ports) core.Listing {
		l := listing(kind, node)
		l.Nodes[0].Ports = p
		l.Nodes[0].Public = public
		return l
	}
	const lacks = `node "a" from the configuration is left out: it has no port "web", which a route or the health check of its pool uses`
	old := offer("file", "a=h:1", "", nil)
	cfg := onePool()
	cfg.Pools[0].UsedPorts = []string{"web"}
	for want, listed := range map[string][]core.Listing{
		lacks:                             {old},
		"a h:1 map[web:80] p":             {old, offer("file", "a=h:1", "p", ports{"web": 80})},
		"a h:1 map[web:80]":               {offer("file", "a=h:1", "", ports{"web": 81}), offer("file", "a=h:1", "", ports{"web": 80})},
		"a h:1 map[mqtt:3 web:80] q":      {offer("file", "a=h:1", "q", ports{"mqtt": 3}), offer("agent", "a=h:1", "p", ports{"mqtt": 2, "web": 80})},
		"a other:1 map[web:80]; " + lacks: {old, offer("agent", "a=other:1", "", ports{"web": 80})},
		`node "a" from its agent is left out: port "x" is 0; it can be 1 to 65535; ` + lacks: {
			old, offer("agent", "a=h:1", "", ports{"web": 80, "x": 0})},
	} {
		before := fmt.Sprint(listed)
		for range 2 {
			if got := mergedPorts(cfg, nil, listed); got != want {
				t.Errorf("merged nodes and notes:\ngot  %s\nwant %s", got, want)
			}
			slices.Reverse(listed)
		}
		if fmt.Sprint(listed) != before {
			t.Errorf("case %q: Merge modified the listings", want)
		}
	}
}
