package keytable

import (
	"sync/atomic"

	"roost/internal/core/mono"
)

// The first requests of a key may arrive together, on several threads or balancers. If each chose a
// node by load, they would disagree. So the first proposal for a key is kept until its entry exists.

// proposals holds the upper half of a key and a Node.Tag in each word. A word lasts until another key
// takes it, on average for 4,096 new keys, and a proposal is needed only for about one round trip between balancers.
type proposals [1 << 12]atomic.Uint64

// NoTag is the proposal that a key goes by the table.
const NoTag uint32 = 0

// Propose proposes a node for a key without an entry, and returns the first proposal for that key.
func (t *Table) Propose(key uint64, tag uint32) (first uint32) {
	word := t.proposal(key)
	for {
		old := word.Load()
		if old^key <= tagMask {
			return uint32(old)
		}
		if word.CompareAndSwap(old, key&^tagMask|uint64(tag)) {
			return tag
		}
	}
}

func (t *Table) proposal(key uint64) *atomic.Uint64 {
	if t.proposals.Load() == nil {
		t.proposals.CompareAndSwap(nil, new(proposals))
	}
	return &t.proposals.Load()[key%uint64(len(proposals{}))]
}

// Withdraw takes back a guess that only one request has used. The key is then unknown, on all
// balancers, and goes by the table.
func (t *Table) Withdraw(key uint64, life Lifetime, now mono.Time) {
	if l, e := t.find(key, life, tickOf(now)); e != nil && e.load().marks() == guessed|unused {
		t.proposal(key).Store(key&^tagMask | uint64(NoTag))
		l.update(e, key, e.load().hint(), withdrawn.detail(), life, tickOf(now))
	}
}
