package reactor

import (
	"errors"
	"time"

	"roost"
)

// When a node is cut, or lost (roost.Live), its long connections must end, and there may be a million of them on a loop. So
// they are listed by node, and so are the exchanges: nobody looks at every connection.

const (
	// evictEvery is how late a cut node is noticed. With cutGrace and another round, its tunnels end within 0.8 s.
	evictEvery = 200 * time.Millisecond
	// maxEvictions is how many tunnels one round ends. Each takes some 20 µs, in which others wait. And if all clients
	// lost their connections at once, all would come back at once.
	maxEvictions = 1000
)

var errLost = errors.New("node is unhealthy and has stopped sending")

// evict ends long connections to nodes that were cut, in order, and to lost ones at once. Other requests at a cut node end by
// themselves. It runs again and again, because one may still become a long connection.
func (l *loop) evict(snapshot *roost.Snapshot) {
	left, anyLost := maxEvictions, false
	for i := range snapshot.Pools {
		for j := range snapshot.Pools[i].Nodes {
			node := &snapshot.Pools[i].Nodes[j]
			lost := node.Verdict == roost.Dead && node.Live.IsLost()
			if anyLost = anyLost || lost; !lost && !node.Cut {
				continue
			}
			list := l.longConns[node.Live]
			if list == nil {
				continue
			}
			for k := len(list.conns) - 1; k >= 0 && left > 0; k-- { // backwards: the last one takes the place of one that ends
				c := l.slab.at(list.conns[k])
				switch t := c.tunnel; {
				case t == nil && !lost: // at a lost node, failIfLost ends it
					l.evictResponse(c, &snapshot.Pools[i])
					left--
				case t == nil:
				case lost && !t.client.writeBlocked() || !lost && t.endingSince == 0: // a slow client still has something to take
					l.evictOne(t, &snapshot.Pools[i], lost)
					left--
				}
			}
		}
	}
	if !anyLost {
		return
	}
	for i := len(l.exchanges) - 1; i >= 0; i-- {
		if i < len(l.exchanges) { // the end of one may have ended others
			l.failIfLost(l.exchanges[i])
		}
	}
}

func (l *loop) evictOne(t *tunnel, pool *roost.PoolView, lost bool) {
	defer l.recoverPanic(t.client)
	if lost {
		l.endTunnel(t, true, errLost.Error(), l.abort)
		return
	}
	if owner := nextOwner(t.node, pool); owner != roost.NoNode { // the client may have to be told its next node
		l.moveStray(t.node, pool, owner)
	}
	if !l.redirects.awaitCallback(t) && t.Live != nil { // without Live, the move has ended the tunnel
		l.shutdownTunnel(t)
	}
}

// evictResponse gives a response one round of evictions to finish its message.
func (l *loop) evictResponse(node *conn, pool *roost.PoolView) {
	defer l.recoverPanic(node)
	if node.leaving() {
		l.stopResponse(node.exchange)
	} else {
		l.moveStray(node, pool, nextOwner(node, pool))
	}
}

// nextOwner returns the node to which a long connection at a cut node moves, or NoNode.
func nextOwner(node *conn, pool *roost.PoolView) roost.NodeRef {
	if pool.Settings.Moves.Rate == 0 || node.key() == "" {
		return roost.NoNode
	}
	owner := pool.Table.Owner(pool.Liveness, pool.Table.Hash.Sum([]byte(node.key())))
	if owner == refOf(pool, node.live()) {
		return roost.NoNode
	}
	return owner
}

// failIfLost ends a response of which no more will come, such as a stream of events. Before it has begun,
// retryUnreachable may find another node for it; and a slow client still has something to take.
func (l *loop) failIfLost(ex *exchange) {
	if ex.inResponseBody && ex.node != nil && !ex.client.writeBlocked() && ex.Attempt.Live.IsLost() {
		defer l.recoverPanic(ex.client)
		l.failAttempt(ex, roost.StageBody, roost.FaultTimeout, errLost)
	}
}

func (l *loop) trackExchange(ex *exchange) {
	ex.index = len(l.exchanges)
	l.exchanges = append(l.exchanges, ex)
}

func (l *loop) untrackExchange(ex *exchange) {
	last := len(l.exchanges) - 1
	l.exchanges[ex.index] = l.exchanges[last]
	l.exchanges[ex.index].index = ex.index
	l.exchanges[last] = nil
	l.exchanges = l.exchanges[:last]
}
