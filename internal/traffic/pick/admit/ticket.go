package admit

import "roost/internal/core"

// Ticket counts a queued request in Live.Waiting of the node for which it waits. The zero value
// counts nowhere.
type Ticket struct{ node *core.Live }

// WaitFor moves the ticket to the node for which a request must wait after PoolFull. ref may be NoNode.
func (t *Ticket) WaitFor(p *core.PoolView, ref core.NodeRef) {
	var node *core.Live
	if ref != core.NoNode {
		node = p.Nodes[ref].Live
	}
	if node == t.node {
		return
	}
	t.Drop()
	if node != nil {
		node.Waiting.Add(1)
		t.node = node
	}
}

// Drop must be called when the request leaves the queue.
func (t *Ticket) Drop() {
	if t.node != nil {
		t.node.Waiting.Add(-1)
		t.node = nil
	}
}
