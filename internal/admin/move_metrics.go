package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var (
	splitGroupsDesc = newDesc("split_groups", "Groups that have connections on a node other than their owner, across all balancers; counted up to 1,024.", "pool")
	straysDesc      = newDesc("stray_connections", "Connections on a node other than their key's owner, across all balancers.", "pool")
	throttledDesc   = newDesc("waiting_connections", "New connections delayed by the rate limit on moves, across all balancers.", "pool")
	movedDesc       = newDesc("moved_connections_total", "Connections that this balancer has moved to another node.", "pool")
	pausedDesc      = newDesc("moves_paused", "1 while stray connections are not moved, until the balancers agree and the network is stable.", "pool")
	rebalanceDesc   = newDesc("rebalance_state", "1 for the state of the pool's rebalance: idle, running or stopped.", "pool", "state")
	minorityDesc    = newDesc("pool_minority", "1 while a pool with strict owners rejects requests because this balancer is on the minority side of a partition.", "pool")
	nodeMemoryDesc  = newDesc("node_memory_ratio", "Fraction of the node's memory in use, if the node reports it.", "pool", "node")
	nodeFullDesc    = newDesc("node_full", "1 while the node gets no new groups because it is low on memory, or fails its health checks while still serving connections.", "pool", "node")
)

func collectMoves(ch chan<- prometheus.Metric, p *core.PoolStatus) {
	pool := string(p.ID)
	m := p.Moves
	if m != nil || p.Minority {
		gauge(ch, minorityDesc, boolValue(p.Minority), pool)
	}
	if m == nil {
		return
	}
	gauge(ch, splitGroupsDesc, float64(m.SplitGroups), pool)
	gauge(ch, straysDesc, float64(m.Strays), pool)
	gauge(ch, throttledDesc, float64(m.Waiting), pool)
	counter(ch, movedDesc, m.Moved, pool)
	gauge(ch, pausedDesc, boolValue(m.Paused), pool)
	gauge(ch, rebalanceDesc, 1, pool, m.Rebalance)
	for _, n := range m.Nodes {
		if n.Memory > 0 {
			gauge(ch, nodeMemoryDesc, n.Memory, pool, string(n.ID))
			gauge(ch, nodeFullDesc, boolValue(n.Full), pool, string(n.ID))
		}
	}
}
