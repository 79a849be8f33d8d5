package outlier

// A node that fails some requests still serves the others, and its keys add to the load of the remaining
// nodes. Two judges take such nodes out: package health ejects a node after errors in a row, and this package
// rests it or lowers its share. These rules limit both together:
//
//  1. At most half of the nodes that could serve are ejected or suspect.
//  2. At most a third of all nodes are ejected. Otherwise a function that always fails would eject its
//     home, then the next one, and so the whole pool.
//  3. One node may always be ejected, so that a pool of one can use its fallback.
//  4. While the other nodes cannot keep up, no node is ejected or rests.

// Nodes cannot keep up if they take twice their usual time, and have several requests each.
const (
	crowdedLag      = 1
	crowdedInFlight = 2
)

// budget counts the nodes of a pool.
type budget struct {
	all      int
	usable   int // in service, or out only for their responses
	ejected  int
	suspects int
}

func budgetOf(nodes []*Node) budget {
	b := budget{all: len(nodes)}
	for _, n := range nodes {
		if n.Ejected || !n.Out {
			b.usable++
		}
		b.count(n, 1)
	}
	return b
}

func (b *budget) count(n *Node, delta int) {
	switch {
	case n.Ejected:
		b.ejected += delta
	case !n.Out && n.Evidence != "":
		b.suspects += delta
	}
}

func (b *budget) allowsSuspect() bool { return b.ejected+b.suspects < b.usable/2 }

// MayEject reports whether one more node may be ejected for its responses. An ejection goes before a
// suspicion, which the next Judge ends if there are then too many.
func (p *Pool) MayEject() bool {
	b := &p.budget
	return !p.Crowded() && b.ejected < max(1, min(b.all/3, b.usable/2))
}

// NoteEjection must be called when a node has been ejected for its responses since the last Judge.
func (p *Pool) NoteEjection() { p.budget.ejected++ }

// Crowded reports whether the nodes in good standing cannot keep up, so that ejected nodes should return.
func (p *Pool) Crowded() bool { return p.crowded }

// noteCrowding updates p.crowded from the last second's figures of the nodes in good standing.
func (p *Pool) noteCrowding(lag, inFlight mean) {
	if lag.count > 0 {
		p.lag = lag.value()
	}
	queuesAtNodes := p.lag > crowdedLag && inFlight.value() >= crowdedInFlight
	// With limits.in_flight, the queue is here instead. At this length, it doubles the response time too.
	queuesHere := inFlight.sum > 0 && float32(p.Queued) > inFlight.sum
	p.crowded = queuesAtNodes || queuesHere
}
