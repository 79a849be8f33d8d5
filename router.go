package roost

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
	"roost/internal/plan/tables/place"
)

// Endpoint is a node: a server that receives the requests of some keys.
type Endpoint struct {
	// Addr is the node's host and port, such as "10.0.0.11:8080".
	Addr string
	// Name identifies the node. Keys follow the name, so a named node keeps its keys when its
	// address changes. If Name is empty, the address identifies the node.
	Name string
	// Weight is the node's share of keys and load, from 0.001 to 1000. Zero means 1.
	Weight float64
}

// RouterOptions holds the settings of a [Router]. The zero value has a balancer's defaults.
type RouterOptions struct {
	// Cluster seeds the hash that places keys, like a balancer's setting "cluster". The default is
	// "roost". Anyone who knows it can find keys that share a node, so choose a secret if hostile
	// clients supply the keys.
	Cluster string
	// Homes is the number of homes of each key, from 1 to 4. The default is 3.
	Homes int
	// PeakNodes is the largest number of nodes that you expect, up to 10,000. Up to that number,
	// adding or removing a node moves few keys besides its own. More nodes are allowed; see
	// [Router.SetNodes]. The router's memory and the time of SetNodes grow with the value.
	//
	// It is rounded up to a power of two, and to at least 64, which is the default. Routers with
	// different values place keys differently, and only the default agrees with a new balancer.
	PeakNodes int
}

// Router places keys on a set of nodes. Create one with [NewRouter]. It is safe for concurrent use,
// and starts no goroutines, so it need not be closed.
type Router struct {
	input   place.Input // without nodes
	live    core.PoolLive
	current atomic.Pointer[routerView]
	listed  atomic.Pointer[map[Endpoint]int] // the position of each node in the list given to SetNodes

	// dueAt is the earliest time for the next update of the nodes' health, or 0 if no node has failed
	// recently.
	dueAt mono.Atomic

	mu sync.Mutex // serializes changes to current, listed, dueAt and routerNode.health
}

// routerView is the immutable state that requests use.
type routerView struct {
	pool  core.PoolView
	nodes []routerNode // indexed by NodeRef
}

type routerNode struct {
	Endpoint // as given
	addr     string
	live     *core.Live
	health   *health.Node
}

// NewRouter returns a router for the given nodes. opts may be nil.
func NewRouter(nodes []Endpoint, opts *RouterOptions) (*Router, error) {
	o := *cmp.Or(opts, &RouterOptions{})
	if o.Homes < 0 || o.Homes > core.MaxHomes {
		return nil, fmt.Errorf("roost: the number of homes is %d, but must be 1 to %d", o.Homes, core.MaxHomes)
	}
	if o.PeakNodes < 0 || o.PeakNodes > maxEndpoints {
		return nil, fmt.Errorf("roost: PeakNodes is %d, but must be 0 to %d", o.PeakNodes, maxEndpoints)
	}
	r := &Router{input: place.Input{
		Pool:      "router",
		Hash:      place.HashFor(cmp.Or(o.Cluster, "roost")),
		Policy:    core.Policy{Homes: uint8(cmp.Or(o.Homes, core.DefaultHomes)), WalkFloor: core.DefaultWalkFloor},
		PeakNodes: o.PeakNodes,
	}}
	if err := r.SetNodes(nodes); err != nil {
		return nil, err
	}
	return r, nil
}

// maxEndpoints limits the time of SetNodes, which grows with the square of the number of nodes.
const maxEndpoints = 10_000

// SetNodes replaces the nodes, of which there may be 0 to 10,000. Requests in flight are not
// affected. After an error, the router keeps its nodes. If the nodes are unchanged, in any order,
// SetNodes only compares them.
//
// The homes depend only on the new nodes, not on their order or on earlier calls. So programs that
// start at different times agree. When a node is added or removed, few keys move besides its own.
// The exception is a number of nodes that crosses 64, 128, 256 and so on, which moves about
// half of the keys. Set [RouterOptions.PeakNodes] to avoid that.
func (r *Router) SetNodes(nodes []Endpoint) error {
	if len(nodes) > maxEndpoints {
		return fmt.Errorf("roost: there are %d nodes, but the limit is %d", len(nodes), maxEndpoints)
	}
	if r.hasExactly(nodes) {
		return nil
	}
	in := r.input
	listed := make(map[Endpoint]int, len(nodes))
	byID := make(map[core.NodeID]routerNode, len(nodes))
	for i, e := range nodes {
		n, err := e.node()
		if err != nil {
			return fmt.Errorf("roost: node %.80q: %w", cmp.Or(e.Name, e.Addr), err)
		}
		if _, ok := byID[n.ID]; ok {
			return fmt.Errorf("roost: node %q is listed twice", n.ID)
		}
		listed[e] = i
		in.Nodes = append(in.Nodes, n)
		byID[n.ID] = routerNode{Endpoint: e, addr: n.Addr, live: new(core.Live), health: new(health.Node)}
	}
	table, err := place.Build(nil, in)
	if err != nil {
		return fmt.Errorf("roost: %w", err)
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if old := r.current.Load(); old != nil {
		for i, was := range old.nodes {
			id := old.pool.Nodes[i].ID
			if n := byID[id]; n.addr == was.addr { // the same server keeps its load and its health
				was.Endpoint = n.Endpoint
				byID[id] = was
			}
		}
	}
	ordered := make([]routerNode, len(table.Roster))
	for i := range ordered {
		ordered[i] = byID[table.Roster[i].ID]
	}
	r.publish(table, ordered)
	r.listed.Store(&listed)
	return nil
}

// hasExactly reports whether nodes lists each of the router's nodes once, and no others.
func (r *Router) hasExactly(nodes []Endpoint) bool {
	listed := r.listed.Load()
	if listed == nil || len(*listed) != len(nodes) {
		return false
	}
	var seen [maxEndpoints]bool
	for _, e := range nodes {
		i, ok := (*listed)[e]
		if !ok || seen[i] {
			return false
		}
		seen[i] = true
	}
	return true
}

// node validates e. It spells the address as a balancer does, because that may be the node's ID.
func (e Endpoint) node() (core.Node, error) {
	host, portText, err := net.SplitHostPort(strings.TrimSpace(e.Addr))
	port, portErr := strconv.ParseUint(portText, 10, 16)
	ip, ipErr := netip.ParseAddr(host)
	host = strings.ToLower(host)
	if ipErr == nil {
		host = ip.Unmap().String()
	}
	weight := cmp.Or(e.Weight, 1) * core.WeightOne
	switch {
	case err != nil || portErr != nil || port == 0 || (ipErr != nil && !core.IsHostName(host)):
		return core.Node{}, fmt.Errorf("address %.80q is not a host and a port, such as 10.0.0.11:8080", e.Addr)
	case e.Name != "" && !core.IsName(e.Name):
		return core.Node{}, fmt.Errorf("a name must have 1 to %d letters and digits, with - _ . allowed after the first", core.MaxName)
	case !(weight >= 1 && weight <= core.MaxWeight):
		return core.Node{}, fmt.Errorf("weight %v is out of range (0.001 to 1000)", e.Weight)
	}
	addr := net.JoinHostPort(host, strconv.Itoa(int(port)))
	return core.Node{ID: core.NodeID(cmp.Or(e.Name, addr)), Addr: addr, Weight: uint32(weight + 0.5)}, nil
}

// Homes returns the homes of a key, best first, as they were passed to the router. There are fewer
// than [RouterOptions.Homes] only if there are fewer nodes. The result does not depend on the load
// or the health of the nodes. Only the first 4,096 bytes of a key count.
func (r *Router) Homes(key string) []Endpoint {
	v := r.current.Load()
	var refs [core.MaxHomes]core.NodeRef
	homes := make([]Endpoint, 0, v.pool.Table.Policy.Homes)
	for _, ref := range v.pool.Table.Homes(nil, v.hash(key), refs[:0]) {
		homes = append(homes, v.nodes[ref].Endpoint)
	}
	return homes
}

func (v *routerView) hash(key string) core.KeyHash {
	return v.pool.Table.Hash.Sum([]byte(key[:min(len(key), core.MaxKey)]))
}

// A router has no health checks. It ejects a node for a second after a failed connection, and
// package health doubles that time while the node keeps failing.
const (
	firstEjection = time.Second
	healthEvery   = 100 * time.Millisecond
	// healthFor is how long health is updated after the last ejection has ended. It is long enough
	// for package health to reset the backoff.
	healthFor = time.Minute
)

func healthSettings() *core.HealthSettings {
	return &core.HealthSettings{Kind: core.HealthNone, Eject: firstEjection}
}

// view returns the state for a new request. With no goroutine to end ejections, the requests do so.
func (r *Router) view() *routerView {
	now := mono.Now()
	if due := r.dueAt.Load(); due != 0 && now >= due && r.mu.TryLock() {
		defer r.mu.Unlock()
		r.updateHealth(now)
	}
	return r.current.Load()
}

// updateHealth ends the ejections that have expired. The caller must hold r.mu.
func (r *Router) updateHealth(now mono.Time) {
	v := r.current.Load()
	changed := false
	due := mono.Time(0)
	for _, n := range v.nodes {
		changed = n.health.Tick(healthSettings(), now) || changed
		if n.health.State == core.Unhealthy || now.Sub(n.health.Since) < healthFor {
			due = now.Add(healthEvery)
		}
	}
	r.dueAt.Store(due)
	if changed {
		r.publish(v.pool.Table, v.nodes)
	}
}

// eject takes a node out of service after a failed connection.
func (r *Router) eject(n *routerNode) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := mono.Now()
	if n.health.RequestsEnded(healthSettings(), now, health.Passive{ConnectFail: 1}) {
		v := r.current.Load()
		r.publish(v.pool.Table, v.nodes)
		r.dueAt.Store(now.Add(healthEvery))
	}
}

// publish makes a new view current. The caller must hold r.mu.
func (r *Router) publish(table *core.Table, nodes []routerNode) {
	pool := core.PoolView{Table: table, Nodes: make([]core.NodeView, len(nodes)), Live: &r.live, Settings: core.PoolSettings{MaxTries: maxTries}}
	for i, n := range nodes {
		pool.Nodes[i] = core.NodeView{ID: table.Roster[i].ID, Addr: n.addr, Health: n.health.State, Live: n.live}
		if n.health.State != core.Unhealthy {
			pool.Nodes[i].EffectiveWeight = table.Roster[i].Weight
		}
	}
	pool.Seal()
	r.current.Store(&routerView{pool, nodes})
}
