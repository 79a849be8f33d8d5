package intent

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// The model merges a pool naively: it searches every source for every name, and every node for every
// address. It produces no notes.

// modelSources lists the kinds of sources, strongest first. Kinds in one group are equally strong.
var modelSources = [][]string{{"api"}, {"file", "flag"}, {"lb_nodes"}, {"agent"}, {"docker:app=api"}, {"dns:api.internal:80"}, {"gossip"}}

// modelNode is a node with the sources that list it.
type modelNode struct {
	core.Node
	by []string
}

func (n *modelNode) open() bool {
	return !slices.ContainsFunc(n.Holds, func(h core.Hold) bool { return h.Kind != 0 })
}

type modelPool struct {
	nodes []*modelNode
	pins  map[string]core.PinIntent
	homes uint8
}

func (p *modelPool) node(id core.NodeID) *modelNode {
	for _, n := range p.nodes {
		if n.ID == id {
			return n
		}
	}
	return nil
}

func (p *modelPool) text() string {
	var lines []string
	for _, n := range p.nodes {
		slices.Sort(n.by)
		lines = append(lines, fmt.Sprint(n.ID, n.Addr, n.Weight, n.Zone, n.by, n.Holds))
	}
	for _, pin := range p.pins {
		lines = append(lines, fmt.Sprint("pin ", pin.Key, pin.Nodes, pin.Homes))
	}
	slices.Sort(lines)
	return strings.Join(append(lines, fmt.Sprint("homes ", p.homes)), "\n")
}

// textOf formats a merged pool like modelPool.text.
func textOf(p *core.Pool) string {
	t := modelPool{pins: map[string]core.PinIntent{}, homes: p.Intent.Policy.Homes}
	for _, n := range p.Intent.Nodes {
		x := &modelNode{Node: n}
		for _, s := range n.Sources {
			x.by = append(x.by, s.Kind)
		}
		t.nodes = append(t.nodes, x)
	}
	for _, pin := range p.Intent.Pins {
		t.pins[pin.Key] = pin
	}
	return t.text()
}

func modelOf(conf *core.Pool, e core.PoolEdits, listed []core.Listing, now int64) *modelPool {
	p := &modelPool{pins: map[string]core.PinIntent{}, homes: conf.Intent.Policy.Homes}
	for _, kinds := range modelSources {
		for _, id := range everyID {
			for _, kind := range kinds {
				for _, n := range modelList(conf, e, listed, kind) {
					if n.ID == id {
						p.offer(n, kind)
					}
				}
			}
		}
	}
	for _, n := range p.nodes {
		if w := e.Weights[n.ID]; w >= 1 && w <= core.MaxWeight {
			n.Weight = w
		}
		if h, ok := e.Holds[n.ID]; ok && (h.Kind == core.Draining || h.Kind == core.Down) {
			if h.Deadline > 0 && now >= int64(h.Since.Wall)+int64(h.Deadline) {
				h.Kind = core.Down
			}
			n.Holds = []core.Hold{h}
		}
	}
	for _, pins := range [][]core.PinIntent{conf.Intent.Pins, e.Pins} {
		for _, pin := range pins {
			var nodes []core.NodeID
			for _, id := range pin.Nodes {
				if p.node(id) != nil {
					nodes = append(nodes, id)
				}
			}
			if pin.Key != "" && (len(nodes) > 0) != (pin.Homes > 0) && (pin.Homes == 0 || len(pin.Nodes) == 0) && pin.Homes <= 64 {
				p.pins[pin.Key] = core.PinIntent{Key: pin.Key, Nodes: nodes, Homes: pin.Homes}
			}
		}
	}
	if e.Homes >= 1 && e.Homes <= core.MaxHomes {
		p.homes = e.Homes
	}
	return p
}

// modelList returns the nodes that sources of one kind list, unsorted.
func modelList(conf *core.Pool, e core.PoolEdits, listed []core.Listing, kind string) (nodes []core.Node) {
	if kind == "api" {
		return e.Nodes
	}
	for _, n := range conf.Intent.Nodes {
		if n.Sources[0].Kind == kind {
			nodes = append(nodes, n)
		}
	}
	for _, l := range listed {
		if l.Pool == conf.ID && l.Source.Kind == kind {
			nodes = append(nodes, l.Nodes...)
		}
	}
	return nodes
}

// offer adds a node from a source. Callers go from the strongest source to the weakest.
func (p *modelPool) offer(n core.Node, kind string) {
	if slices.Contains(badAddresses, n.Addr) || n.Weight == 0 {
		return
	}
	if have := p.node(n.ID); have != nil {
		if !slices.Contains(have.by, kind) {
			have.by = append(have.by, kind)
		}
		return
	}
	for _, other := range p.nodes {
		if other.Addr == n.Addr {
			return
		}
	}
	n.Sources = nil
	p.nodes = append(p.nodes, &modelNode{Node: n, by: []string{kind}})
}

// Tests draw from small sets, so that names and addresses collide.
var (
	everyID       = []core.NodeID{"10.0.0.1:80", "10.0.0.2:80", "a", "b", "c", "d"}
	goodAddresses = []string{"10.0.0.1:80", "10.0.0.2:80", "app.internal:80", "[2001:db8::1]:80", "unix:/run/app.sock"}
	badAddresses  = []string{"", "10.0.0.7", "169.254.169.254:80", "[fe80::1]:80", "UPPER:80", "10.0.0.1:080", "0.0.0.0:80", "unix:run"}
	everyPool     = []core.PoolID{"fn", "web"}
	everyKey      = []string{"k1", "k2", "k3"}
)

func drawNode(t *rapid.T, source string) core.Node {
	id := rapid.SampledFrom(everyID).Draw(t, "id")
	addresses := goodAddresses
	if source != "file" && rapid.IntRange(0, 5).Draw(t, "bad") == 0 {
		addresses = badAddresses
	}
	n := core.Node{ID: id, Addr: rapid.SampledFrom(addresses).Draw(t, "address"), Weight: rapid.SampledFrom([]uint32{1, 1000, 2000}).Draw(t, "weight"),
		Zone: rapid.SampledFrom([]string{"", "z1"}).Draw(t, "zone")}
	if strings.Contains(string(id), ":") {
		n.Addr = string(id) // an ID with a colon is the node's address
	}
	return n
}

// drawNodes draws nodes of one source, each name once.
func drawNodes(t *rapid.T, source string) []core.Node {
	byID := map[core.NodeID]core.Node{}
	for range rapid.IntRange(0, 4).Draw(t, "nodes") {
		n := drawNode(t, source)
		byID[n.ID] = n
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b core.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
}

// drawConfig draws a valid configuration: names and addresses are unique, and pins name existing nodes.
func drawConfig(t *rapid.T) *core.Config {
	cfg := &core.Config{Cluster: "test"}
	for _, id := range rapid.SliceOfNDistinct(rapid.SampledFrom(everyPool), 1, 2, rapid.ID).Draw(t, "pools") {
		p := core.Pool{ID: id, Intent: core.Intent{Policy: core.Policy{Homes: rapid.Uint8Range(1, core.MaxHomes).Draw(t, "homes"), WalkFloor: 4}}}
		taken := map[string]bool{}
		for _, n := range drawNodes(t, "file") {
			if taken[n.Addr] {
				continue
			}
			taken[n.Addr] = true
			n.Sources = []core.Source{{Kind: rapid.SampledFrom([]string{"file", "flag"}).Draw(t, "kind")}}
			p.Intent.Nodes = append(p.Intent.Nodes, n)
		}
		if len(p.Intent.Nodes) > 0 && rapid.Bool().Draw(t, "pin") {
			p.Intent.Pins = []core.PinIntent{{Key: "k1", Nodes: []core.NodeID{p.Intent.Nodes[0].ID}}, {Key: "k2", Homes: 2}}
		}
		cfg.Pools = append(cfg.Pools, p)
	}
	return cfg
}

func drawListed(t *rapid.T) (listed []core.Listing) {
	for _, pool := range everyPool {
		for _, kind := range []string{"lb_nodes", "agent", "docker:app=api", "dns:api.internal:80", "gossip"} {
			if rapid.Bool().Draw(t, kind) {
				listed = append(listed, core.Listing{Source: core.Source{Kind: kind}, Pool: pool, Nodes: drawNodes(t, kind)})
			}
		}
	}
	return listed
}

// drawEdits draws edits as a damaged store might return them, so any value may be invalid.
func drawEdits(t *rapid.T) *core.Edits {
	e := &core.Edits{Rev: rapid.Uint64Range(0, 5).Draw(t, "rev"), Pools: map[core.PoolID]core.PoolEdits{}}
	for _, id := range everyPool {
		if !rapid.Bool().Draw(t, "edited") {
			continue
		}
		p := core.PoolEdits{Nodes: drawNodes(t, "api"), Weights: map[core.NodeID]uint32{}, Holds: map[core.NodeID]core.Hold{},
			Homes: rapid.Uint8Range(0, core.MaxHomes+1).Draw(t, "homes")}
		for _, n := range everyID {
			if rapid.IntRange(0, 2).Draw(t, "weighed") == 0 {
				p.Weights[n] = rapid.SampledFrom([]uint32{0, 1, 500, core.MaxWeight, core.MaxWeight + 1}).Draw(t, "weight")
			}
			if rapid.IntRange(0, 2).Draw(t, "held") == 0 {
				p.Holds[n] = drawHold(t, core.HoldKind(rapid.IntRange(0, 3).Draw(t, "kind")))
			}
		}
		for _, key := range everyKey {
			if rapid.Bool().Draw(t, "pinned") {
				p.Pins = append(p.Pins, drawPin(t, key))
			}
		}
		e.Pools[id] = p
	}
	return e
}

func drawHold(t *rapid.T, kind core.HoldKind) core.Hold {
	return core.Hold{Kind: kind, Cause: "operator",
		Since: core.Stamp{Wall: rapid.Uint64Range(0, 10).Draw(t, "since")}, Deadline: rapid.SampledFrom([]time.Duration{0, 1, 5}).Draw(t, "deadline")}
}

func drawPin(t *rapid.T, key string) core.PinIntent {
	return core.PinIntent{Key: key, Nodes: rapid.SliceOfNDistinct(rapid.SampledFrom(everyID), 0, 3, rapid.ID).Draw(t, "nodes"),
		Homes: rapid.SampledFrom([]uint8{0, 0, 0, 1, 64, 65}).Draw(t, "homes")}
}
