package outlier

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

const (
	// A lone node is compared with nothing, so it needs only minKeys.
	minKeys     = 32
	keysPerNode = 256
	maxKeys     = 8192
	// A key's usual level changes at most once in learnEvery, and rises by at most maxRise, so that a
	// node which has become slow is found before its slowness is usual.
	learnEvery = 5 * time.Second
	maxRise    = 0.25
	// forgivenAfter is the number of successes in a row after which a key's failures are forgotten.
	forgivenAfter = 20
	// servedSpan is long enough to include functions that are called only every few minutes.
	servedSpan = 5 * time.Minute
)

// keyMemory holds the facts about recent keys. When the current generation is full, the previous one is
// dropped. All requests without a key have the tag 0.
type keyMemory struct {
	current, previous map[keyload.Tag]keyFacts
	limit             int
}

type keyFacts struct {
	servedBy, failedAt uint64 // sets of observed.bit
	slowAt             *Node  // the node of the key's last response, if the response was slow
	errorAt            *Node  // the node of the key's last response, if the response was an error
	triedFrom          *Node  // the node that the key left for its last keyTrial

	usual     float32
	learnedAt mono.Time
	origin    *Node // the node on which usual depends; nil once another node has confirmed or corrected usual
	repeated  bool  // origin has served the key twice, so usual is no cold start

	failures, requests uint8 // since the first failure
	successes          uint8 // in a row
}

func (m *keyMemory) setLimit(nodes int) { m.limit = min((nodes-1)*keysPerNode, maxKeys) }

func (m *keyMemory) get(tag keyload.Tag) keyFacts {
	if key, ok := m.current[tag]; ok {
		return key
	}
	return m.previous[tag]
}

// put stores the facts about a key. Only a success makes room, so that an outage does not erase which keys were served.
func (m *keyMemory) put(tag keyload.Tag, key keyFacts) {
	limit := max(m.limit, minKeys)
	if m.current == nil || (len(m.current) >= limit && key.successes > 0) {
		m.previous = m.current
		m.current = map[keyload.Tag]keyFacts{}
	}
	if _, ok := m.current[tag]; ok || len(m.current) < limit {
		m.current[tag] = key
	}
}

// learn records a good response of n.
func (key *keyFacts) learn(n *Node, level float32, now mono.Time) {
	warm := key.servedBy&n.bit != 0
	switch change := level - key.usual; {
	case key.servedBy == 0:
		key.usual = level
		key.origin = n
	case key.origin == n && !key.repeated:
		key.usual = min(key.usual, level)
		key.repeated = true
	case key.origin != nil && key.origin != n:
		if quick := change < -slowerBy; quick || warm { // otherwise it may be a cold start
			key.origin.slowTrial.add(quick, key.repeated || !warm)
			key.usual = min(key.usual, level)
			key.origin = nil
		}
	case now.Sub(key.learnedAt) >= learnEvery && (change < 0 || !n.Suspect()):
		key.usual += min(change/2, maxRise)
		key.learnedAt = now
	}
	key.servedBy |= n.bit
	key.requests = min(key.requests, forgivenAfter) + 1
	key.successes = min(key.successes, forgivenAfter) + 1
	if key.failedAt&n.bit == 0 || key.successes >= forgivenAfter {
		key.failedAt = 0
		key.failures = 0
		key.requests = 0
	}
}

// recentKeys holds the keys of the last one or two servedSpans.
type recentKeys struct {
	current, previous core.KeySet
	since             mono.Time
}

func (r *recentKeys) add(key keyload.Tag) { r.current |= core.KeySetOf(core.KeyHash(key)) }
func (r *recentKeys) all() core.KeySet    { return r.current | r.previous }

func (r *recentKeys) expire(now mono.Time) {
	if now.Sub(r.since) >= servedSpan {
		*r = recentKeys{previous: r.current, since: now}
	}
}
