package outlier

import "roost/internal/core/mono"

// Two judges take failing nodes out: package health ejects a node after errors in a row, and this package
// rests it or lowers its share. These rules limit both together:
//
//  1. At most a third of all nodes are ejected, and not the last one in service. Otherwise a function that
//     always fails would eject its home, then the next one, and so the whole pool.
//  2. One node may always be ejected, so that a pool of one can use its fallback.
//  3. At most half of the remaining nodes are suspect. At that limit, no other node is on trial either.
//  4. A node that the pool needs is not ejected, and does not rest; see crowding.go.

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
	case !n.Out && n.Suspect():
		b.suspects += delta
	}
}

func (b *budget) allowsSuspect() bool { return b.suspects < (b.usable-b.ejected)/2 }

// MayEject reports whether n may be ejected for its responses. Ejections take precedence over
// suspicions: if too many nodes are suspect afterwards, the next Judge restores the shares of some.
func (p *Pool) MayEject(n *Node, now mono.Time) bool {
	b := &p.budget
	return !p.Needs(n, now) && b.ejected < max(1, min(b.all/3, b.usable-1))
}

// NoteEjection must be called when a node has been ejected for its responses since the last Judge.
func (p *Pool) NoteEjection() { p.budget.ejected++ }
