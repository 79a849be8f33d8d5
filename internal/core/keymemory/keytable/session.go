package keytable

import "roost/internal/core/mono"

// marks record how a session got its node, and whether it is likely to return.
type marks uint16

const (
	guessed  marks = 1 << iota // the balancer chose the node for a key that it did not know
	unused                     // no request has had the key since it was added
	replaced                   // the client has received another key in its place
	moved                      // the node was a guess at first, so no node has issued the key

	// offered marks a cookie that names its node, until the client returns it. Its entry only counts the
	// session. No other learned key has both marks, because only a key in use can be replaced.
	offered = unused | replaced
	// withdrawn marks a guess that was taken back. The entry remains so that other balancers receive the withdrawal.
	withdrawn = guessed | unused | replaced
)

// detail returns the value of state.detail for a session. Sessions have no size, so their marks take
// the values after maxSize.
func (m marks) detail() uint16 {
	if m == 0 {
		return 0
	}
	return maxSize + uint16(m)
}

func (s state) marks() marks {
	if m := marks(s.detail() - maxSize); m <= guessed|unused|replaced|moved {
		return m
	}
	return 0
}

// isIssued reports whether a node has issued the key.
func (m marks) isIssued() bool { return m&(guessed|moved) == 0 }

// certainty ranks entries that name different nodes for a key. A guess yields to a learned node, and
// a learned node to a node that the session has used or moved to.
func (m marks) certainty() int {
	switch {
	case m&guessed != 0:
		return 0
	case m&unused != 0:
		return 1
	}
	return 2
}

// Learn records that a node has issued a key. A known key keeps its node; Learn reports whether the key
// belongs to another node.
func (t *Table) Learn(key uint64, node Node, life Lifetime, now mono.Time) (conflict bool) {
	at := tickOf(now)
	if l, e := t.find(key, life, at); e != nil && e.load().marks() == withdrawn {
		l.set(e, key, node, unused.detail(), at)
	} else if e != nil {
		if uint32(e.choice.Load()) != node.Tag {
			return true
		}
		l.update(e, key, node.Hint, (e.load().marks() &^ replaced).detail(), life, at)
	} else if l, e = t.claim(key, unused, life, now); e != nil {
		l.set(e, key, node, unused.detail(), at)
	}
	return false
}

// Offer records a new key that needs no entry to find its node, if there is spare room. Such keys do
// not make the table grow beyond its base levels.
func (t *Table) Offer(key uint64, node Node, life Lifetime, now mono.Time) {
	if l, e := t.claim(key, offered, life, now); e != nil {
		l.set(e, key, node, offered.detail(), tickOf(now))
	}
}

// Replaced makes a key the first to be evicted, until it is used again.
func (t *Table) Replaced(key uint64, life Lifetime, now mono.Time) {
	if l, e := t.find(key, life, tickOf(now)); e != nil {
		s := e.load()
		l.update(e, key, s.hint(), (s.marks() | replaced).detail(), life, tickOf(now))
	}
}
