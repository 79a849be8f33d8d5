package reactor

import (
	"slices"
	"time"

	"roost"
	"roost/internal/traffic/pick"
)

const (
	strayBucketBits = 10
	// maxQueuedStrays are enough until the next search.
	maxQueuedStrays = 1 << 14
	passEvery       = 100 * time.Millisecond
)

// strayQueue has the strays of one pool that move next, roughly in the order of their keys. All loops of all balancers keep that order,
// so a group leaves together even when many have to.
type strayQueue struct {
	pool     *roost.PoolLive
	hash     roost.Hash
	buckets  [1 << strayBucketBits][]stray // by the upper bits of the key
	from, to int                           // the buckets in use
	len      int

	// The queue is gone through in passes. Strays for a node that is at its rate stay for the next one, and hold up no others.
	next     int // in the bucket from
	atRate   map[roost.NodeRef]bool
	nextPass int64
}

type stray struct {
	node token // its connection to the node
	key  roost.KeyHash
	at   roost.NodeRef
}

func newStrayQueue(p *roost.PoolView) *strayQueue {
	return &strayQueue{pool: p.Live, hash: p.Table.Hash, to: 1 << strayBucketBits, atRate: map[roost.NodeRef]bool{}}
}

func bucketOf(k roost.KeyHash) int { return int(k >> (64 - strayBucketBits)) }

// wants reports whether there is room for a key, or it comes before one that is queued.
func (q *strayQueue) wants(k roost.KeyHash) bool {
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

// moveQueued reports whether the queue is done with. Its strays were found by an earlier snapshot, so each is judged again.
func (s *straySearch) moveQueued(q *strayQueue, snapshot *roost.Snapshot, now int64, share *int) bool {
	i := slices.IndexFunc(snapshot.Pools, func(p roost.PoolView) bool { return p.Live == q.pool })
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
			if *share -= hashCost; *share < 0 {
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
	q.from, q.nextPass = 0, now+int64(passEvery)
	s.host.wakeBy(q.nextPass)
	return false
}

// mustMove reports whether a queued stray still has to move, to which owner, and which node's rate that uses. Any node may get a client
// without a key, so such clients leave at the rate of the node that they are at.
func (s stray) mustMove(pool *roost.PoolView, node *conn) (owner, paced roost.NodeRef, ok bool) {
	if s.key == noKey {
		return roost.NoNode, s.at, pick.StrayWithoutKey(pool, s.at) == pick.MovePaced && pool.Nodes[s.at].Live == node.live()
	}
	owner, urgency := pick.Stray(pool, s.key, s.at)
	return owner, owner, urgency >= pick.MovePaced && pool.Nodes[owner].Live != node.live()
}

// mayMoveTo takes a place in this balancer's part of the rate. The leader sets the pace, and one of its steps passes at once. This is
// for what it can't cut into steps: a large group, a node that was removed, a healed split.
func mayMoveTo(node *roost.Live, pool *roost.PoolView, now int64) bool {
	p := newPacer(&node.NextMove, max(1, pool.Pace.Rate))
	p.early = p.interval * int64(pool.Settings.Moves.Rate) / 2
	return p.take(now)
}
