package cli

import (
	"time"

	"roost"
	"roost/internal/format/human"
)

func minorityProblems(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		if p := &s.Pools[i]; p.Minority && s.Members.Epoch == (roost.Epoch{}).String() {
			lines = append(lines, line("pool %s: this balancer refuses clients with a key: owner is strict, it started without state, and it has not reached another balancer yet", p.ID))
		} else if p.Minority {
			lines = append(lines, line("pool %s: this balancer refuses clients with a key: owner is strict, and it has neither a majority nor the lease", p.ID))
		}
	}
	return lines
}

func moveProblems(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		pool, m := s.Pools[i].ID, s.Pools[i].Moves
		if m == nil {
			continue
		}
		if m.SplitGroups > 0 || m.Strays > 0 {
			lines = append(lines, line("pool %s: %s", pool, splitGroups(m)))
		}
		for _, n := range m.Nodes {
			switch {
			case n.Unhealthy == roost.UnhealthyServing:
				lines = append(lines, line("node %s in pool %s fails its health checks but still serves %s: it is probably full. It keeps its groups and gets no new ones; 'roost nodes drain%s %s' moves them",
					n.ID, pool, human.Count(n.Open, "connection"), inPool(s, pool), n.ID))
			case n.Unhealthy == roost.UnhealthyInGrace && n.Groups > 0:
				lines = append(lines, line("node %s in pool %s has failed, and its %s for it until moves.grace is over; 'roost nodes down%s %s' moves them now",
					n.ID, pool, human.Plural(n.Groups, "group waits", "groups wait"), inPool(s, pool), n.ID))
			case n.Full:
				lines = append(lines, line("node %s in pool %s is full: it uses %s of its memory, and gets no new groups", n.ID, pool, memoryOf(n)))
			}
		}
		if m.Rebalance == "stopped" {
			lines = append(lines, line("pool %s: the rebalance is stopped; resume it with 'roost rebalance start%s'", pool, inPool(s, pool)))
		}
	}
	return lines
}

func movesUnderWay(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		pool, m := s.Pools[i].ID, s.Pools[i].Moves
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

func splitGroups(m *roost.MovesStatus) string {
	text := human.Count(m.SplitGroups, "split group") + ", with " + human.Count(m.Strays, "connection") + " still to move"
	if m.SplitGroups >= roost.MaxSplit {
		text = "at least " + text
	}
	if m.Paused {
		text += "; moves are paused until the balancers agree and the network is stable"
	}
	return text
}

// clusterConnections returns the number of long connections, across all balancers, that are open at
// a node or belong to it. It returns 0 for a pool without moves, where they are not counted.
func clusterConnections(p *roost.PoolStatus, node roost.NodeID) int64 {
	n := loadOf(p, node)
	return int64(max(n.Open, n.Connections))
}

func loadOf(p *roost.PoolStatus, node roost.NodeID) roost.NodeLoad {
	if p.Moves != nil {
		for _, n := range p.Moves.Nodes {
			if n.ID == node {
				return n
			}
		}
	}
	return roost.NodeLoad{}
}

// returningGroups counts the device groups that are moving back to a node that takes traffic again.
func returningGroups(m *roost.MovesStatus) (groups int) {
	for _, n := range m.Nodes {
		groups += n.Returning
	}
	return groups
}
