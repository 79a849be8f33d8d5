package engine

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/pick"
)

const (
	strayBucketBits = 10
	// maxQueuedStrays is the capacity of a queue. It is enough to last until the next search.
	maxQueuedStrays = 1 << 14
	passEvery       = 100 * time.Millisecond
)

// strayQueue holds the strays of one pool that move next, roughly ordered by key hash. All loops on
// all balancers use the same order, so the connections of a key move together even when many keys
// must move.
type strayQueue struct {
	pool     *core.PoolLive
	hash     core.Hash
	buckets  [1 << strayBucketBits][]stray // indexed by the top bits of the key hash
	from, to int                           // range of buckets in use
	len      int

	// The queue is processed in passes. Strays whose node has reached its rate limit stay for the
	// next pass and do not block the others.
	next     int // position in buckets[from]
	atRate   map[core.NodeRef]bool
	nextPass mono.Time
}

type stray struct {
	node kernel.Token // the stray's node connection
	key  core.KeyHash
	at   core.NodeRef
}

func newStrayQueue(p *core.PoolView) *strayQueue {
	return &strayQueue{pool: p.Live, hash: p.Table.Hash, to: 1 << strayBucketBits, atRate: map[core.NodeRef]bool{}}
}

func bucketOf(k core.KeyHash) int { return int(k >> (64 - strayBucketBits)) }

// wants reports whether the queue has room for k, or k sorts before a queued key that it can
// displace.
func (q *strayQueue) wants(k core.KeyHash) bool {
	return q.len < maxQueuedStrays || bucketOf(k) < q.to-1
}

func (q *strayQueue) add(s stray) {
	b := bucketOf(s.key)
	q.buckets[b] = append(q.buckets[b], s)
	if q.len < maxQueuedStrays {
		q.len++
		return
	}
	for len(q.buckets[q.to-1]) == 0 {
		q.buckets[q.to-1] = nil
		q.to--
	}
	q.buckets[q.to-1] = q.buckets[q.to-1][1:]
}

// moveQueued moves the strays in q and reports whether q is finished. The strays were found with an
// earlier snapshot, so each is checked again.
func (s *straySearch) moveQueued(q *strayQueue, snapshot *core.Snapshot, now mono.Time, share *int) bool {
	i := slices.IndexFunc(snapshot.Pools, func(p core.PoolView) bool { return p.Live == q.pool })
	if i < 0 || snapshot.Pools[i].Settings.Moves.Rate == 0 || snapshot.Pools[i].Table.Hash != q.hash {
		return true
	}
	pool := &snapshot.Pools[i]
	if pool.Pace.Paused {
		return false
	}
	if now < q.nextPass {
		s.host.wakeBy(q.nextPass)
		return false
	}
	for ; q.from < q.to; q.from, q.next = q.from+1, 0 {
		for ; q.next < len(q.buckets[q.from]); q.next++ {
			*share -= hashCost
			if *share < 0 {
				s.host.wakeBy(now)
				return false
			}
			queued := q.buckets[q.from][q.next]
			node := s.slab.findLong(queued.node)
			if node == nil || node.leaving() {
				continue
			}
			if owner, paced, ok := queued.mustMove(pool, node); ok {
				if q.atRate[paced] || !mayMoveTo(pool.Nodes[paced].Live, pool, now) {
					q.atRate[paced] = true
					continue
				}
				*share -= s.host.moveStray(node, pool, owner)
			}
		}
	}
	if len(q.atRate) == 0 {
		return true
	}
	clear(q.atRate)
	q.from = 0
	q.nextPass = now.Add(passEvery)
	s.host.wakeBy(q.nextPass)
	return false
}

// mustMove reports whether a queued stray still has to move. It returns the new owner and the node
// whose rate limit applies. A client without a key may reconnect to any node, so the rate limit of
// its current node applies.
func (s stray) mustMove(pool *core.PoolView, node *conn) (owner, paced core.NodeRef, ok bool) {
	if s.key == noKey {
		return core.NoNode, s.at, pick.StrayWithoutKey(pool, s.at) == pick.MovePaced && pool.Nodes[s.at].Live == node.live()
	}
	owner, urgency := pick.Stray(pool, s.key, s.at)
	return owner, owner, urgency >= pick.MovePaced && pool.Nodes[owner].Live != node.live()
}

// mayMoveTo takes a token from this balancer's share of the node's move rate. Normally the leader
// paces moves, and the burst allowance lets one of its steps through at once. The limit matters for
// moves that the leader cannot split into steps: a key with many connections, a removed node, or a
// healed partition.
func mayMoveTo(node *core.Live, pool *core.PoolView, now mono.Time) bool {
	p := newPacer(&node.NextMove, max(1, int(pool.Pace.Rate)))
	p.early = p.interval * time.Duration(pool.Settings.Moves.Rate) / 2
	return p.take(now)
}
