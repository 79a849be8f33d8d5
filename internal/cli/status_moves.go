package cli

import (
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

func movesUnderWay(s *core.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		pool := s.Pools[i].ID
		m := s.Pools[i].Moves
		if m != nil && m.Rebalance == "running" {
			lines = append(lines, line("pool %s: a rebalance is running; 'roost rebalance' shows it", pool))
		}
		if m != nil && returningGroups(m) > 0 {
			lines = append(lines, line("pool %s: %s returning after a failure or drain", pool, human.Plural(returningGroups(m), "group is", "groups are")))
		}
		if m != nil && m.Waiting > 0 {
			lines = append(lines, line("pool %s: moves.rate is delaying %s", pool, human.Count(m.Waiting, "new connection")))
		}
	}
	return lines
}

// clusterConnections returns the number of long connections, across all balancers, that are open at
// a node or belong to it. It returns 0 for a pool without moves, where they are not counted.
func clusterConnections(p *core.PoolStatus, node core.NodeID) int64 {
	n := loadOf(p, node)
	return int64(max(n.Open, n.Connections))
}

func loadOf(p *core.PoolStatus, node core.NodeID) core.NodeLoad {
	if p.Moves != nil {
		for _, n := range p.Moves.Nodes {
			if n.ID == node {
				return n
			}
		}
	}
	return core.NodeLoad{}
}

// returningGroups counts the device groups that are moving back to a node that takes traffic again.
func returningGroups(m *core.MovesStatus) (groups int) {
	for _, n := range m.Nodes {
		groups += n.Returning
	}
	return groups
}
