package retry

import (
	"math"
	"slices"

	"roost/internal/core"
)

// History records the attempts of one request. The zero value is empty.
type History struct {
	via *core.RelayPath // relaying peer of the last attempt, or nil
	// avoided[:n] are the nodes that the next attempt avoids, oldest first. Rest clears only these.
	avoided [core.MaxTries]core.NodeRef
	n       uint8

	attempts  uint8        // all attempts, up to 255
	failures  uint8        // attempts that count toward PoolSettings.MaxTries
	unacked   uint8        // attempts that the node's host did not acknowledge
	foundDown bool         // an attempt could not connect to its node
	drop      drop         // of the broken connections so far, the one that most surely points to the request
	droppedBy core.NodeRef // the node of that drop, from staleDrop on
}

// drop describes a connection that broke before the response began, by how likely the request has crashed the node.
type drop uint8

const (
	noDrop       drop = iota
	harmlessDrop      // the request cannot be the cause
	staleDrop         // the connection was reused, so the node may have closed it while it was idle
	certainDrop
)

// Add records an attempt at a node. via is the relaying peer, or nil. If [core.MaxTries] nodes are
// avoided already, the oldest becomes eligible again.
func (h *History) Add(node core.NodeRef, via *core.RelayPath) {
	h.makeRoom()
	h.avoided[h.n] = node
	h.n++
	h.attempts = min(h.attempts, math.MaxUint8-1) + 1
	h.via = via
}

func (h *History) makeRoom() {
	if h.n == core.MaxTries {
		h.Allow(h.avoided[0])
	}
}

// Allow makes a node eligible for the next attempt again.
func (h *History) Allow(node core.NodeRef) {
	h.n = uint8(len(slices.DeleteFunc(h.avoided[:h.n], func(ref core.NodeRef) bool { return ref == node })))
}

// Withdraw removes the last attempt, which has not started to connect.
func (h *History) Withdraw(a *core.Attempt) {
	h.Allow(a.Node)
	h.attempts = a.Try
}

// Attempts returns the number of all attempts so far, up to 255.
func (h *History) Attempts() uint8 { return h.attempts }

// NodesTried returns the number of nodes that the next attempt avoids.
func (h *History) NodesTried() int { return int(h.n) }

// MustRedial reports whether the next attempt needs a new connection, because an earlier connection has broken.
func (h *History) MustRedial() bool { return h.drop != noDrop }

// LastPath returns the relaying peer of the last attempt, or nil.
func (h *History) LastPath() *core.RelayPath { return h.via }

// Tried reports whether a node was tried, by any path.
func (h *History) Tried(node core.NodeRef) bool { return slices.Contains(h.avoided[:h.n], node) }

// TriedPath is like Tried, but an attempt does not count if it took another path than via. Only the last
// attempt's path is recorded; after a direct one, the earlier attempts are taken to have been direct too.
func (h *History) TriedPath(node core.NodeRef, via *core.RelayPath) bool {
	switch {
	case !h.Tried(node):
		return false
	case h.avoided[h.n-1] == node:
		return h.via == via
	}
	return via == nil || h.via != nil
}

// BlamesOwnNetwork reports whether this balancer's own network is the likely cause of the failures so far,
// because two hosts have not acknowledged direct attempts. Each further node would cost a second.
func (h *History) BlamesOwnNetwork() bool { return h.unacked >= 2 && h.via == nil }

// LeavePool forgets the nodes of the attempts so far, for a request that goes on in another pool.
func (h *History) LeavePool() {
	*h = History{attempts: h.attempts, failures: h.failures, drop: h.drop, droppedBy: core.NoNode}
}

// Translate rewrites the node references from one view of the pool to another.
func (h *History) Translate(from, to *core.PoolView) {
	if from.Table == to.Table {
		return
	}
	for i, ref := range h.avoided[:h.n] {
		h.avoided[i] = translate(ref, from, to)
	}
	if h.drop >= staleDrop {
		h.droppedBy = translate(h.droppedBy, from, to)
	}
}

// translate finds a node by its Live pointer. It returns NoNode if the node is gone.
func translate(ref core.NodeRef, from, to *core.PoolView) core.NodeRef {
	if ref != core.NoNode {
		live := from.Nodes[ref].Live
		if at := slices.IndexFunc(to.Nodes, func(n core.NodeView) bool { return n.Live == live }); at >= 0 {
			return core.NodeRef(at)
		}
	}
	return core.NoNode
}
