package engine

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/conncount"
	"roost/internal/traffic/pick"
	"roost/internal/traffic/route"
)

// A stray is a long connection that is not on the owner of its key, or that has no key and is on a
// draining node. After its connections or the snapshot change, a loop scans the long connections of
// pools with moves enabled, a portion in each turn. An index by group would avoid the scan, but
// would need an allocation for each group.
//
//	run           called in every turn
//	begin         list the nodes that have long connections
//	searchNode    count a node's connections and queue the strays
//	end           publish the counts
//	moveQueued    move the queued strays, subject to the rate (move_stray_queue.go)

const (
	// searchShare is the work budget per turn. The unit is checking one connection that is on its
	// owner, which takes about 20 ns. The costs below use the same unit.
	searchShare = 8192
	hashCost    = 16
	strayCost   = 4
	moveCost    = 512
	// The pause between searches is searchEvery plus searchRest per connection, which limits
	// searching to 1% of a CPU. A new snapshot shortens the pause to a quarter.
	searchEvery = 200 * time.Millisecond
	searchRest  = 2 * time.Microsecond
	// noKey marks a connection without a key in a longList. In a strayQueue it sorts after all
	// keys.
	noKey = ^core.KeyHash(0)
)

// strayHost is the part of the loop that a straySearch uses.
type strayHost interface {
	wakeBy(t mono.Time)
	moveStray(node *conn, pool *core.PoolView, owner core.NodeRef) (cost int)
	endIfNodeClosed(node *conn) bool
	noteGroup(pool core.PoolID, rt *core.Route, key string)
}

// straySearch counts one loop's long connections and finds those that have to move. Times are those
// of the loop's monotonic clock.
type straySearch struct {
	host  strayHost
	slab  *slab                    // the loop's connections
	lists map[*core.Live]*longList // the loop's long connections; the search fills in their keys

	snapshot *core.Snapshot // snapshot of the current or most recent search
	pools    []*poolSearch
	nodes    []nodeSearch // nodes still to be searched
	conns    int          // number of connections when the search began
	endedAt  mono.Time
	stale    int // searches still needed even if nothing else changes

	rekeyer rekeyer
	queues  []*strayQueue
	counts  atomic.Pointer[[]core.Census] // published for other goroutines
}

func newStraySearch(host strayHost, conns *slab, lists map[*core.Live]*longList) *straySearch {
	return &straySearch{host: host, slab: conns, lists: lists}
}

type poolSearch struct {
	view    *core.PoolView
	counter *conncount.Counter
	queue   *strayQueue // nil until a stray is found
}

type nodeSearch struct {
	pool *poolSearch
	ref  core.NodeRef
	list *longList
	// left is the number of connections still to visit. The search runs backwards so that it misses
	// none when a removal moves the last entry into the gap.
	left int

	keyless pick.Urgency // urgency for the node's connections that have no key
	failed  bool         // the node is unhealthy
}

// connsChanged requests two searches. The second is needed to identify keys with many connections.
func (s *straySearch) connsChanged() { s.stale = 2 }

// pending reports whether there are long connections, or counts that do not yet show that there are
// none.
func (s *straySearch) pending() bool { return len(s.lists) > 0 || s.stale > 0 || len(s.nodes) > 0 }

// run does one turn's share of the work: it moves queued strays, and continues the search or begins
// one if that is due.
func (s *straySearch) run(snapshot *core.Snapshot, now mono.Time) {
	if !s.pending() {
		s.snapshot = nil
		s.rekeyer = rekeyer{}
		return
	}
	if s.rekeyer.update(snapshot) {
		s.forgetKeys()
	}
	share := searchShare
	s.queues = slices.DeleteFunc(s.queues, func(q *strayQueue) bool { return s.moveQueued(q, snapshot, now, &share) })
	if len(s.nodes) == 0 {
		rested := now.Sub(s.endedAt)
		rest := searchEvery + time.Duration(s.conns)*searchRest
		if due := (s.stale > 0 && rested >= rest) || (snapshot != s.snapshot && rested >= rest/4); !due {
			return
		}
		s.begin(snapshot)
	}
	for len(s.nodes) > 0 {
		if !s.searchNode(&s.nodes[0], &share) {
			s.host.wakeBy(now)
			return
		}
		s.nodes = s.nodes[1:]
	}
	s.end(now)
}

// forgetKeys drops the hashed keys, and the search and queues that are based on them.
func (s *straySearch) forgetKeys() {
	for _, list := range s.lists {
		list.keys = nil
	}
	s.pools = nil
	s.nodes = nil
	s.queues = nil
	s.connsChanged()
}

func (s *straySearch) begin(snapshot *core.Snapshot) {
	s.snapshot = snapshot
	s.conns = 0
	s.stale = max(0, s.stale-1)
	for i := range snapshot.Pools {
		if view := &snapshot.Pools[i]; view.Settings.Moves.Rate > 0 {
			s.beginPool(view)
		}
	}
}

func (s *straySearch) beginPool(view *core.PoolView) {
	refs := map[*core.Live]core.NodeRef{}
	for live, list := range s.lists {
		if list.pool == view.ID {
			refs[live] = core.NoNode // during a partition, the other side's table may lack this node
		}
	}
	if len(refs) == 0 {
		return
	}
	pool := &poolSearch{view: view, counter: conncount.Begin(view.Table, s.lastCount(view.ID))}
	s.pools = append(s.pools, pool)
	for ref := range view.Nodes {
		if n := &view.Nodes[ref]; s.lists[n.Live] != nil {
			refs[n.Live] = core.NodeRef(ref)
			pool.counter.AddNode(n.ID, len(s.lists[n.Live].conns))
		}
	}
	for live, ref := range refs {
		list := s.lists[live]
		if len(list.keys) == 0 || list.hash != view.Table.Hash {
			list.keys = make([]core.KeyHash, len(list.conns))
			list.hash = view.Table.Hash
		}
		failed := ref != core.NoNode && view.Nodes[ref].Health == core.Unhealthy
		s.nodes = append(s.nodes, nodeSearch{pool, ref, list, len(list.conns), pick.StrayWithoutKey(view, ref), failed})
		s.conns += len(list.conns)
	}
}

// lastCounts returns the result of the last complete search. Any goroutine may call it.
func (s *straySearch) lastCounts() []core.Census {
	if counts := s.counts.Load(); counts != nil {
		return *counts
	}
	return nil
}

func (s *straySearch) lastCount(pool core.PoolID) core.Census {
	counts := s.lastCounts()
	if i := slices.IndexFunc(counts, func(c core.Census) bool { return c.Pool == pool }); i >= 0 {
		return counts[i]
	}
	return core.Census{}
}

// searchNode continues the search of one node. It reports whether it finished within the turn's
// budget.
func (s *straySearch) searchNode(n *nodeSearch, share *int) bool {
	list := n.list
	pool := n.pool
	for ; *share > 0; *share-- {
		n.left = min(n.left, len(list.keys)) - 1
		if n.left < 0 {
			return true
		}
		key := &list.keys[n.left]
		index := list.conns[n.left]
		if n.failed && s.host.endIfNodeClosed(s.slab.at(index)) {
			*share -= moveCost
			continue
		}
		if *key == 0 {
			*share -= hashCost
			*key = s.hashKey(s.slab.at(index), n)
		}
		owner := core.NoNode
		urgency := n.keyless
		if *key != noKey {
			owner, urgency = pick.Stray(pool.view, *key, n.ref)
			if name := pool.counter.Add(*key, urgency != pick.AtHome); name && !route.IsSecretKey(s.slab.at(index).route(), s.slab.at(index).key()) {
				pool.counter.Name(*key, strings.Clone(s.slab.at(index).key()))
			}
		}
		switch urgency {
		case pick.MoveNow:
			*share -= s.host.moveStray(s.slab.at(index), pool.view, owner)
		case pick.MovePaced, pick.MoveLater:
			*share -= strayCost
			if pool.queue == nil {
				pool.queue = newStrayQueue(pool.view)
			}
			if pool.queue.wants(*key) {
				*share -= hashCost
				pool.queue.add(stray{s.slab.at(index).token(), *key, n.ref})
			}
		}
	}
	return false
}

// hashKey brings the key of a long connection up to date, and returns its hash.
func (s *straySearch) hashKey(node *conn, n *nodeSearch) core.KeyHash {
	if node.key() == "" {
		return noKey
	}
	changed := s.rekeyer.rekey(node)
	key := n.list.hash.Sum([]byte(node.key()))
	if changed {
		_, urgency := pick.Stray(n.pool.view, key, n.ref)
		node.setRekeyed(urgency != pick.AtHome)
		s.host.noteGroup(n.list.pool, node.route(), node.key())
	}
	return key
}

func (s *straySearch) end(now mono.Time) {
	s.queues = nil
	if len(s.pools) == 0 {
		s.counts.Store(nil)
	} else {
		counts := make([]core.Census, len(s.pools))
		for i, pool := range s.pools {
			counts[i] = pool.counter.End()
			if pool.queue != nil {
				s.queues = append(s.queues, pool.queue)
				s.host.wakeBy(now)
			}
		}
		s.counts.Store(&counts)
	}
	s.pools = nil
	s.nodes = nil
	s.endedAt = now
}

// moveStray starts moving a long connection and returns the cost in search budget. owner is NoNode
// if the next node is unknown.
func (l *loop) moveStray(node *conn, pool *core.PoolView, owner core.NodeRef) int {
	if node.leaving() {
		return hashCost
	}
	defer l.recoverPanic(node)
	pool.Live.Moved.Add(1)
	if node.tunnel != nil {
		l.redirects.moveTunnel(node.tunnel, pool, owner)
		return moveCost
	}
	var to core.NodeID
	if owner != core.NoNode {
		to = pool.Nodes[owner].ID
	}
	ex := node.exchange
	urgent := pool.Liveness.IsDead(refOf(pool, node.live()))
	l.moveResponse(ex, to, moveCause(pool, node.live(), node.key(), ex.long.rekeyed), urgent)
	return moveCost
}

// endIfNodeClosed ends a tunnel that an unhealthy node has closed, without waiting for the client
// to close its side. A sleeping device never does, and its tunnel would make a crashed node look
// full.
func (l *loop) endIfNodeClosed(node *conn) bool {
	t := node.tunnel
	if t == nil || !node.eof || t.leaving() || t.client.writeBlocked() {
		return false
	}
	defer l.recoverPanic(node)
	l.endTunnel(t, false, "", l.close)
	return true
}

// Census returns the latest connection counts of the pools whose connections follow their owners.
func (e *Engine) Census() []core.Census {
	var all []core.Census
	for _, l := range e.loops {
		all = append(all, l.strays.lastCounts()...)
	}
	if snapshot := e.opts.Snapshot.Load(); snapshot != nil {
		for i := range snapshot.Pools {
			if n := snapshot.Pools[i].Live.Throttled.Load(); n > 0 {
				all = append(all, core.Census{Pool: snapshot.Pools[i].ID, Waiting: int(n)})
			}
		}
	}
	return core.SumCensuses(all)
}
