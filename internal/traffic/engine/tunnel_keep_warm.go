package engine

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// A key stays warm on a node for as long as it has a connection there, even for days. So each loop
// periodically reports the keys of its long connections to the hit rate tracker, a few at a time. With
// four million connections on a loop, one pass takes as long as a key stays warm. The same pass
// keeps the sessions of those connections in use, and those of long requests (http_keep_session.go).
const (
	keepWarmEvery = core.WarmFor / 5
	keepWarmShare = 512
	keepWarmPause = 50 * time.Millisecond
)

type keepWarm struct {
	ranAt    mono.Time
	interval time.Duration  // between passes
	snapshot *core.Snapshot // from which interval was computed

	// The rest of the current pass.
	exchanges int // counts down, so that a removal from loop.exchanges skips no other
	nodes     []warmNode
}

func (k *keepWarm) inPass() bool { return k.exchanges+len(k.nodes) > 0 }

func (k *keepWarm) dueAt() mono.Time {
	if k.inPass() {
		return k.ranAt.Add(keepWarmPause)
	}
	return k.ranAt.Add(k.interval)
}

type warmNode struct {
	view *core.PoolView
	pool core.PoolRef
	ref  core.NodeRef
	list *longList
	left int // see nodeSearch.left
}

func (l *loop) keepKeysWarm() {
	k := &l.keepWarm
	if s := l.engine.opts.Snapshot.Load(); s != k.snapshot { // a reload may have lowered remember
		k.snapshot = s
		k.interval = keepWarmInterval(s)
	}
	if l.now >= k.dueAt() {
		l.keepSomeWarm()
	}
	if k.inPass() {
		l.wakeBy(k.dueAt())
	}
}

// keepSomeWarm begins or continues a pass.
func (l *loop) keepSomeWarm() {
	k := &l.keepWarm
	k.ranAt = l.now
	if !k.inPass() {
		k.exchanges = len(l.exchanges)
		k.nodes = l.nodesWithTunnels()
	}
	share := keepWarmShare
	for k.exchanges = min(k.exchanges, len(l.exchanges)); k.exchanges > 0 && share > 0; k.exchanges-- {
		share--
		l.keepSessionInUse(l.exchanges[k.exchanges-1])
	}
	for len(k.nodes) > 0 && l.keepNodeWarm(&k.nodes[0], &share) {
		k.nodes = k.nodes[1:]
	}
	if len(k.nodes) == 0 {
		k.nodes = nil // the array refers to a snapshot
	}
}

// keepWarmInterval returns the pause between passes, in which no session may become idle.
func keepWarmInterval(s *core.Snapshot) time.Duration {
	every := keepWarmEvery
	for i := 0; s != nil && i < len(s.Pools); i++ {
		if p := &s.Pools[i]; p.KeepsSessions() && p.Settings.Remember > 0 {
			every = min(every, renewalInterval(p.Settings.Remember))
		}
	}
	return every
}

func (l *loop) nodesWithTunnels() (nodes []warmNode) {
	if len(l.longConns) == 0 {
		return nil
	}
	pools := l.engine.opts.Snapshot.Load().Pools
	for i := range pools {
		for ref := range pools[i].Nodes {
			if list := l.longConns[pools[i].Nodes[ref].Live]; list != nil {
				nodes = append(nodes, warmNode{&pools[i], core.PoolRef(i), core.NodeRef(ref), list, len(list.conns)})
			}
		}
	}
	return nodes
}

// keepNodeWarm reports the keys of one node's connections to the tracker, up to share. It returns
// true if it has finished the node.
func (l *loop) keepNodeWarm(n *warmNode, share *int) bool {
	for n.left = min(n.left, len(n.list.conns)); n.left > 0 && *share > 0; n.left-- {
		*share--
		key := l.slab.at(n.list.conns[n.left-1]).key()
		if key == "" {
			continue
		}
		hash := n.view.Table.Hash.Sum([]byte(key))
		pick.KeepInUse(n.view, hash, n.view.Nodes[n.ref].Live, l.now)
		if warm := l.engine.opts.Warm; warm != nil && !warm.Keep(n.pool, n.view.Live, hash, n.ref, l.now) {
			break
		}
	}
	return n.left == 0
}
