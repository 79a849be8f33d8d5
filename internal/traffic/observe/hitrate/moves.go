package hitrate

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// keyMove records that one key moved to a new home.
type keyMove struct {
	key      core.KeyHash
	cause    Cause
	node     core.NodeRef // node that caused the move, or NoNode
	from, to core.NodeRef
	seen     second // when the key was last seen at its old home
}

// move is a [Move] to which keys may still be added.
type move struct {
	pool        *pool
	cause       Cause
	node        core.NodeRef
	first, last mono.Time
	from, to    []tally // sorted by node
}

type tally struct {
	node core.NodeRef
	keys float32
}

// move makes the visited node the key's home, and determines the cause of the move.
func (p *pool) move(h *history, v *visit, since mono.Time, now second) keyMove {
	m := keyMove{key: v.key, cause: p.unavailableCause(h.home, since), node: h.home, from: h.home, to: v.node, seen: h.seenHome}
	back, wasOut := p.returns[v.node]
	ex := p.view.Table.Exception(v.key)
	isPinned := ex != nil && ex.Cause == core.Pin
	pinnedTo, leftPinned := p.leftPins[v.key]
	returnsToItsPin := wasOut && leftPinned && pinnedTo == v.node
	delete(p.leftPins, v.key)
	switch {
	case m.cause != "":
		set(&p.returns, h.home, 0)
		if isPinned {
			set(&p.leftPins, v.key, h.home)
		}
	case isPinned && !returnsToItsPin:
		m.cause = Pinned
		m.node = core.NoNode
	case wasOut && (back == 0 || h.seenHome <= back || (h.moved != 0 && h.moved <= back && h.from == v.node)):
		m.cause = Returned
		m.node = v.node
		if back == 0 {
			p.returns[v.node] = now
		}
	default:
		m.cause = Placed
		m.node = core.NoNode
	}
	if m.cause == Returned || (h.moved.within(time.Hour, now) && h.from == v.node && m.cause == Placed) {
		h.moved = 0 // the key is back at its previous home
	} else {
		h.moved = now
		h.from = h.home
	}
	h.home = v.node
	return m
}

func (t *Tracker) addMove(p *pool, k keyMove, now mono.Time) {
	m := t.moveOf(p, k, now)
	if m == nil {
		if m = (&move{pool: p, cause: k.cause, node: k.node, first: now}); len(t.moves) == maxMoves {
			t.moves = slices.Delete(t.moves, 0, 1)
		}
		t.moves = append(t.moves, m)
	}
	weight := float32(p.sample.Load().keysRepresented(k.key))
	m.last = now
	m.from = addKeys(m.from, k.from, weight)
	m.to = addKeys(m.to, k.to, weight)
}

// moveOf returns the move that a key belongs to, or nil. That move is either still in progress or
// began after the key's last request at its old home.
func (t *Tracker) moveOf(p *pool, k keyMove, now mono.Time) *move {
	for _, m := range slices.Backward(t.moves) {
		if m.pool != p || m.node != k.node {
			continue
		}
		if m.cause == k.cause && (now.Sub(m.last) < time.Minute || k.seen <= secondOf(m.first)) {
			return m
		}
		if k.node != core.NoNode {
			break // a later move has a different cause for this node
		}
	}
	return nil
}

func (t *Tracker) dropMoves(p *pool) {
	t.moves = slices.DeleteFunc(t.moves, func(m *move) bool { return m.pool == p })
}

func addKeys(to []tally, node core.NodeRef, keys float32) []tally {
	i, found := slices.BinarySearchFunc(to, node, func(t tally, node core.NodeRef) int { return int(t.node) - int(node) })
	if !found {
		to = slices.Insert(to, i, tally{node: node})
	}
	to[i].keys += keys
	return to
}
