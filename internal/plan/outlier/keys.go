package outlier

import (
	"time"

	"roost/internal/core/keyload"
)

const (
	keysPerNode = 256
	maxKeys     = 8192
	// A key's usual level changes at most once in learnEvery, and rises by at most maxRise, so that a
	// node which has become slow is found before its slowness is usual.
	learnEvery = int64(5 * time.Second)
	maxRise    = 0.25
)

// keyMemory holds the usual response times of keys. When the current generation is full, the
// previous one is dropped.
type keyMemory struct {
	current, previous map[keyload.Tag]keyFacts
	limit             int
}

type keyFacts struct {
	node      *Node // of the last good response
	learnedAt int64
	usual     float32
	origin    *Node // the node on which usual depends; nil once another has confirmed or corrected it
	repeated  bool  // origin has served the key twice, so usual is no cold start
}

func (m *keyMemory) setLimit(nodes int) { m.limit = min(nodes*keysPerNode, maxKeys) }

func (m *keyMemory) get(tag keyload.Tag) (keyFacts, bool) {
	key, ok := m.current[tag]
	if !ok {
		key, ok = m.previous[tag]
	}
	return key, ok
}

// learn records a good response of n, and reports whether the key's last one was from n too.
func (m *keyMemory) learn(n *Node, o *observation) (sameNode bool) {
	key, known := m.get(o.key)
	sameNode = key.node == n
	switch change := o.level - key.usual; {
	case !known:
		key.usual = o.level
		key.origin = n
	case key.origin == n && !key.repeated:
		key.usual = min(key.usual, o.level)
		key.repeated = true
	case key.origin != nil && key.origin != n:
		if quick := change < -slowerBy; quick || sameNode { // otherwise it may be a cold start
			key.origin.trial.add(quick, key.repeated || !sameNode)
			key.usual = min(key.usual, o.level)
			key.origin = nil
		}
	case o.at-key.learnedAt >= learnEvery && (change < 0 || n.Evidence == ""):
		key.usual += min(change/2, maxRise)
		key.learnedAt = o.at
	}
	key.node = n
	if m.current == nil || len(m.current) >= max(m.limit, keysPerNode) {
		m.previous = m.current
		m.current = map[keyload.Tag]keyFacts{}
	}
	m.current[o.key] = key
	return sameNode
}
