package reactor

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// A key stays warm on a node for as long as it has a connection there, even for days. So each loop
// periodically reports the keys of its long connections to the warm tracker, a few at a time. With
// four million connections on a loop, one pass takes as long as a key stays warm. The same pass
// keeps the sessions of those connections in use.
const (
	keepWarmEvery = core.WarmFor / 5
	keepWarmShare = 512
	keepWarmPause = 50 * time.Millisecond
)

type keepWarm struct {
	dueAt mono.Time
	nodes []warmNode // nodes still to be visited
}

type warmNode struct {
	view *core.PoolView
	pool core.PoolRef
	ref  core.NodeRef
	list *longList
	left int // see nodeSearch.left
}

func (l *loop) keepTunnelsWarm() {
	k := &l.keepWarm
	if l.now >= k.dueAt {
		if len(k.nodes) == 0 {
			k.nodes = l.nodesWithTunnels()
		}
		for share := keepWarmShare; len(k.nodes) > 0 && l.keepNodeWarm(&k.nodes[0], &share); {
			k.nodes = k.nodes[1:]
		}
		k.dueAt = l.now.Add(keepWarmPause)
		if len(k.nodes) == 0 {
			*k = keepWarm{dueAt: l.now.Add(keepWarmInterval(l.engine.opts.Snapshot.Load()))}
		}
	}
	if len(k.nodes) > 0 {
		l.wakeBy(k.dueAt)
	}
}

// keepWarmInterval returns the pause between passes, in which no session may become idle.
func keepWarmInterval(s *core.Snapshot) time.Duration {
	every := keepWarmEvery
	for i := 0; s != nil && i < len(s.Pools); i++ {
		if p := &s.Pools[i]; p.KeepsSessions() && p.Settings.Remember > 0 {
			every = min(every, p.Settings.Remember/4)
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
