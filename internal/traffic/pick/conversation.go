package pick

import (
	"roost/internal/core"
	"roost/internal/core/keymemory"
)

// A conversation stays on the node of its last turn, which has its history cached, until it has been unused for the
// pool's remember. Unlike a session, it may move for load. special_keys.go comes first, for pins and for keys with
// many requests in flight.
//
// A node is usable unless it is unhealthy, draining or down, has a share of zero, has been tried by this request, or is
// in backoff, which lasts for a second after a failed connect. The first of these rules that gives a node decides:
//
//  1. The conversation takes its own node, if that node is usable and below both its load limit and its hard limit. A small
//     share is enough. A node that stays overloaded gives up one of its smallest conversations at a time, which then
//     counts as new.
//  2. If its node is at the hard limit but below the load limit, a request that runs the model waits there for 3 s or
//     more, even if other nodes are idle (generation.go). It does not wait if the queue is full, or if its key has
//     another request in flight. A side request counts only after 3 s (generation.go).
//  3. cache.go decides for a new key that does not fit into the memory, and for any key while another balancer is
//     unreachable.
//  4. A conversation whose node is drained, down or removed takes a node that has joined in the current rollout, and
//     is below both limits (adopt.go).
//  5. Any other conversation takes the least busy of the first eight nodes in its order that is usable, is below both
//     limits, and has the key in its share. In an idle pool, it takes the first such node (least_busy.go).
//  6. Otherwise cache.go decides.
//
// The chosen node becomes the conversation's own, so a conversation that has moved does not return. The node of a
// query, or of a small request beside a larger one, is not recorded (conversation_record.go).

// conversation holds what the pool remembers about the key of a request. The zero value is an unknown key
// that must go by the table.
type conversation struct {
	standing standing
	node     core.NodeRef // of the key's last request, unless the standing is unplaced
	lastSize int64        // of that request's body
	mayPlace bool         // any node may be chosen, because all balancers will learn of it
}

// standing is the relation of a conversation to the node of its last request.
type standing uint8

const (
	unplaced  standing = iota // the conversation is new, or has lost its node
	onNode                    // the node is usable
	displaced                 // the node is not usable
	givenUp                   // the conversation leaves the node to even out the load
)

func chooseForConversation(s *search, conv *conversation) choice {
	if conv.standing == onNode && s.belowLimit(conv.node) {
		if s.available(conv.node) {
			return choice{node: conv.node, why: core.WhyRemembered}
		}
		s.affinity.waits = s.waitsForOwn()
		if s.affinity.waits && s.waited() < s.bounded(minAffinityWait) {
			return waitFor(conv.node)
		}
	}
	c := conv.chooseAnother(s)
	if c.obstacle != core.NoObstacle && s.affinity.waits {
		c.node = conv.node // the request keeps its place in the queue of its own node
	}
	return c
}

// chooseAnother chooses for a conversation that has no node, or cannot use its node: a newcomer in a rollout, or else the
// least busy node of the key's row. A key that must go by the table, or finds no such node, is placed as in a cache (rules 3 to 6).
func (conv *conversation) chooseAnother(s *search) choice {
	if !conv.mayPlace {
		return chooseForCache(s)
	}
	if conv.standing == displaced {
		if c, ok := s.chooseAdopter(conv.node); ok {
			return c
		}
	}
	except := core.NoNode
	if conv.standing == givenUp {
		except = conv.node
	}
	if ref := s.leastBusyInRow(core.RowLen, except); ref != core.NoNode {
		return choice{node: ref, why: core.WhyLeastBusy}
	}
	return chooseForCache(s)
}

// recall looks up the key of a request, before its node is chosen.
func (conv *conversation) recall(s *search) {
	s.keyLoad = spreadingLoad(s.pool, s.keyLoad)
	m, ok := keymemory.Of(s.pool)
	if !ok {
		return
	}
	known := m.Get(s.hash, s.now)
	conv.node = known.Node
	conv.lastSize = known.Size
	conv.mayPlace = known.Free || (known.Found && !m.ByTable())

	history := max(known.Size, int64(s.key.Size))
	beginsTurn := s.keyLoad.InFlight == 0 && s.request.Kind != core.Query && s.request.QueuedAt == 0
	switch {
	case conv.node == core.NoNode:
		conv.standing = unplaced
	case !s.usable(conv.node):
		conv.standing = displaced
	case beginsTurn && conv.mayPlace && takeMove(s.node(conv.node).Live, history):
		conv.standing = givenUp
		m.Unbind(s.hash, s.now)
	default:
		conv.standing = onNode
		s.affinity = affinity{node: s.node(conv.node).Live, history: history, followsSideRequest: isSideRequest(known.Size, history)}
	}
}

// takeMove reports whether a key with a history of size bytes should leave an overloaded node. Each
// key that is larger than Live.MoveUpTo raises that bound by a quarter, so the key that moves is among the smallest.
func takeMove(l *core.Live, size int64) bool {
	bound := l.MoveUpTo.Load()
	switch {
	case bound <= 0:
		return false
	case size > bound:
		l.MoveUpTo.CompareAndSwap(bound, bound+bound/4)
		return false
	}
	return l.MoveUpTo.CompareAndSwap(bound, -bound)
}
