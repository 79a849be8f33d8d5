package reactor

import (
	"slices"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/traffic/census"
	"roost/internal/traffic/pick"
)

// A stray is a tunnel that is not at the owner of its key. When tunnels or the snapshot have changed, a loop goes through the tunnels of
// pools with moves, a part in each turn.
//
//	searchStrays   called in every turn
//	beginSearch    list the nodes that have tunnels
//	searchNode     count them, and queue the strays
//	endSearch      publish the counts
//	moveStrays     send the queued ones away, at the rate (move_stray_queue.go)

const (
	// searchShare is the work of one turn, in tunnels that are at home: some 20 ns each. What costs more counts as several.
	searchShare = 8192
	hashCost    = 16
	strayCost   = 4
	moveCost    = 512
	// searchEvery, and searchRest for each tunnel, is the time between two counts: they take a hundredth of a CPU at most. A new snapshot
	// waits a quarter of it.
	searchEvery = 200 * time.Millisecond
	searchRest  = 2 * time.Microsecond
	// noKey stands in a tunnelList for a tunnel without a key.
	noKey roost.KeyHash = 1
)

type straySearch struct {
	snapshot *roost.Snapshot // of the search under way, or of the last one
	pools    []*poolSearch
	nodes    []nodeSearch // that are left
	tunnels  int          // that it began with
	endedAt  int64
	stale    int // searches that are needed even if nothing changes any more

	queues []*strayQueue
	counts atomic.Pointer[[]roost.Census] // for other goroutines
}

type poolSearch struct {
	view    *roost.PoolView
	counter *census.Counter
	queue   *strayQueue // nil: it has no strays so far
}

type nodeSearch struct {
	pool *poolSearch
	ref  roost.NodeRef
	list *tunnelList
	left int // the search goes backwards, so that it misses none when the last one takes the place of one that ends
}

// tunnelsChanged asks for two searches: the second one finds large groups.
func (s *straySearch) tunnelsChanged() { s.stale = 2 }

func (l *loop) searchStrays() {
	s := &l.strays
	if len(l.tunnels) == 0 && s.stale == 0 && len(s.nodes) == 0 {
		s.snapshot = nil
		return
	}
	snapshot, share := l.engine.opts.Snapshot.Load(), searchShare
	s.queues = slices.DeleteFunc(s.queues, func(q *strayQueue) bool { return l.moveStrays(q, snapshot, &share) })
	if len(s.nodes) == 0 {
		rested, rest := time.Duration(l.mono-s.endedAt), searchEvery+time.Duration(s.tunnels)*searchRest
		if due := s.stale > 0 && rested >= rest || snapshot != s.snapshot && rested >= rest/4; !due {
			return
		}
		l.beginSearch(snapshot)
	}
	for len(s.nodes) > 0 {
		if !l.searchNode(&s.nodes[0], &share) {
			l.wakeBy(l.mono)
			return
		}
		s.nodes = s.nodes[1:]
	}
	l.endSearch()
}

func (l *loop) beginSearch(snapshot *roost.Snapshot) {
	s := &l.strays
	s.snapshot, s.tunnels, s.stale = snapshot, 0, max(0, s.stale-1)
	for i := range snapshot.Pools {
		if view := &snapshot.Pools[i]; view.Settings.Moves.Rate > 0 {
			l.beginPool(view)
		}
	}
}

func (l *loop) beginPool(view *roost.PoolView) {
	s, refs := &l.strays, map[*roost.Live]roost.NodeRef{}
	for live, list := range l.tunnels {
		if list.pool == view.ID {
			refs[live] = roost.NoNode // the table of the other side of a split may not have the node at all
		}
	}
	if len(refs) == 0 {
		return
	}
	pool := &poolSearch{view: view, counter: census.Begin(view.Table, s.lastCount(view.ID))}
	s.pools = append(s.pools, pool)
	for ref := range view.Nodes {
		if n := &view.Nodes[ref]; l.tunnels[n.Live] != nil {
			refs[n.Live] = roost.NodeRef(ref)
			pool.counter.AddNode(n.ID, len(l.tunnels[n.Live].conns))
		}
	}
	for live, ref := range refs {
		list := l.tunnels[live]
		if len(list.keys) == 0 || list.hash != view.Table.Hash {
			list.keys, list.hash = make([]roost.KeyHash, len(list.conns)), view.Table.Hash
		}
		s.nodes = append(s.nodes, nodeSearch{pool, ref, list, len(list.conns)})
		s.tunnels += len(list.conns)
	}
}

func (s *straySearch) lastCount(pool roost.PoolID) roost.Census {
	if counts := s.counts.Load(); counts != nil {
		if i := slices.IndexFunc(*counts, func(c roost.Census) bool { return c.Pool == pool }); i >= 0 {
			return (*counts)[i]
		}
	}
	return roost.Census{}
}

// searchNode reports whether it got through before the turn's share was used up.
func (l *loop) searchNode(n *nodeSearch, share *int) bool {
	list, pool := n.list, n.pool
	for ; *share > 0; *share-- {
		if n.left = min(n.left, len(list.keys)) - 1; n.left < 0 {
			return true
		}
		key, index := &list.keys[n.left], list.conns[n.left]
		if *key == 0 {
			*share -= hashCost
			*key = noKey
			if text := l.slab.at(index).tunnel.Key(); text != "" {
				*key = list.hash.Sum([]byte(text))
			}
		}
		if *key == noKey {
			continue
		}
		owner, urgency := pick.Stray(pool.view, *key, n.ref)
		pool.counter.Add(*key, urgency != pick.AtHome)
		switch urgency {
		case pick.MoveNow:
			*share -= l.moveStray(l.slab.at(index).tunnel, pool.view, owner)
		case pick.MovePaced, pick.MoveLater:
			*share -= strayCost
			if pool.queue == nil {
				pool.queue = newStrayQueue(pool.view)
			}
			if pool.queue.wants(*key) {
				*share -= hashCost
				pool.queue.add(stray{l.slab.at(index).token(), *key, n.ref})
			}
		}
	}
	return false
}

func (l *loop) endSearch() {
	s := &l.strays
	s.queues = nil
	if len(s.pools) == 0 {
		s.counts.Store(nil)
	} else {
		counts := make([]roost.Census, len(s.pools))
		for i, pool := range s.pools {
			if counts[i] = pool.counter.End(); pool.queue != nil {
				s.queues = append(s.queues, pool.queue)
				l.wakeBy(l.mono)
			}
		}
		s.counts.Store(&counts)
	}
	s.pools, s.nodes, s.endedAt = nil, nil, l.mono
}

// moveStray returns what that has cost.
func (l *loop) moveStray(t *tunnel, pool *roost.PoolView, owner roost.NodeRef) int {
	if t.leaving() {
		return hashCost
	}
	defer l.recoverPanic(t.client)
	pool.Live.Moved.Add(1)
	l.moveTunnel(t, pool, owner)
	return moveCost
}

// Census returns the latest counts of pools whose connections follow their owners.
func (e *Engine) Census() []roost.Census {
	var all []roost.Census
	for _, l := range e.loops {
		if counts := l.strays.counts.Load(); counts != nil {
			all = append(all, *counts...)
		}
	}
	if snapshot := e.opts.Snapshot.Load(); snapshot != nil {
		for i := range snapshot.Pools {
			if n := snapshot.Pools[i].Live.Throttled.Load(); n > 0 {
				all = append(all, roost.Census{Pool: snapshot.Pools[i].ID, Waiting: int(n)})
			}
		}
	}
	return roost.SumCensuses(all)
}
