package pick

import (
	"roost/internal/core"
)

// In a pool without owners, these keys do not follow the rule of the pool's kind:
//
//  1. A pinned key stays within its pins, even above their load limits. It goes on in its order only while none
//     of them is available. It is never hot, and never remembered.
//  2. The key of a long connection, in a pool that keeps a cache only by default, stays on its node whatever the load.
//  3. A path that is the key only by default wakes no further instance of a local service (local.go).
//  4. A hot key chooses among several homes by their load (hot.go). Sessions are never hot.
//
// If rule 2, 3 or 4 finds no node, the next rule applies, and finally that of the pool's kind.

// chooseForSpecialKey chooses for a pinned, moved or hot key, a long connection, or a default path. ok is false if the
// rule of the pool's kind must decide.
func (s *search) chooseForSpecialKey(conv *conversation) (_ choice, ok bool) {
	if !s.followsSlot {
		return s.chooseForException(), true
	}
	if s.key.Stays {
		if c, ok := s.chooseFirstServing(false); ok {
			return c, true
		}
	}
	homes := hotHomes(s.pool, s.total, s.keyLoad, s.confined)
	if s.key.Loose {
		ref := s.homeInstance(homes > 1)
		if ref == core.NoNode && !conv.mayPlace {
			ref = s.leastBusyInstance()
		}
		if ref != core.NoNode {
			return choice{node: ref, why: core.WhyBalance}, true
		}
	}
	if homes > 1 {
		return s.chooseHot(homes)
	}
	return choice{}, false
}

// chooseForException chooses for a key that the table lists apart from its slot.
func (s *search) chooseForException() choice {
	if s.pool.Table.Walk(s.hash).Cause == core.Pin {
		if c, ok := s.chooseWithinHomes(); ok {
			return c
		}
	}
	return s.chooseInOrder()
}
