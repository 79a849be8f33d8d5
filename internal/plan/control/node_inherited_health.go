package control

import (
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
	"roost/internal/plan/health/outage"
)

// A new process sends traffic to nodes that it has not checked yet, so that it can serve at once. In an upgrade, it
// first inherits the list of unhealthy nodes.

// UnhealthyNode describes a node to the process that replaces this one. The next release reads its JSON.
type UnhealthyNode struct {
	Pool        core.PoolID    `json:"pool"`
	Node        core.NodeID    `json:"node"`
	Addr        string         `json:"address"`
	Health      health.Summary `json:"health"`
	Outage      outage.Summary `json:"outage"`
	ByResponses bool           `json:"by_responses"`
	Dead        bool           `json:"dead"`
}

func (w *World) unhealthyNodes(now mono.Time) []UnhealthyNode {
	all := []UnhealthyNode{}
	for _, p := range w.pools {
		for _, n := range p.nodes {
			if n.listed && n.health.State == core.Unhealthy && n.trouble == nil { // the supervisor reports a trouble again
				all = append(all, UnhealthyNode{Pool: p.conf.ID, Node: n.conf.ID, Addr: n.conf.Addr, Health: n.health.Summarize(now),
					Outage: n.outage.Summarize(), ByResponses: n.ejectedForErrors, Dead: n.dead})
			}
		}
	}
	return all
}

// inheritedHealth holds the findings of the previous process until their nodes are listed.
type inheritedHealth map[nodeKey]UnhealthyNode

func inheritHealth(o *Origin) inheritedHealth {
	h := inheritedHealth{}
	for _, u := range o.Unhealthy {
		h[nodeKey{u.Pool, u.Node}] = u
	}
	return h
}

// restoreHealth applies the findings of the previous process to a node that is listed for the first time.
func (w *World) restoreHealth(now mono.Time, p *pool, n *node, addr string) {
	key := nodeKey{p.conf.ID, n.conf.ID}
	u, found := w.inherited[key]
	delete(w.inherited, key)
	if !found || u.Addr != addr || now.Sub(w.startedAt) >= settledAfter {
		return
	}
	n.inherit(now, &u)
}

// awaitsFirstChecks reports whether the start should wait, because a node has no result of its first check yet. It waits for pools
// with must_pass.
// It reads the views, because a result has no effect until it is published.
func (w *World) awaitsFirstChecks() bool {
	return slices.ContainsFunc(w.pools, func(p *pool) bool {
		// With must_pass, the first clients would all go to the fallback, or to the first node that passes.
		return p.conf.Health.MustPass && slices.ContainsFunc(p.nodes, func(n *node) bool {
			return w.isProbed(p, n) && p.view.Nodes[n.ref].Health == core.Checking
		})
	})
}
