package control

import (
	"reflect"

	"roost/internal/core"
)

// An agent's nodes stay for ten minutes after it crashes. A leader that has started without saved state
// may never have received that agent's lists. Balancers therefore report the agents' nodes to each other.

// AgentNodes names the nodes that agents list, by pool and agent.
type AgentNodes map[core.PoolID]map[core.MemberID][]core.NodeID

func (a AgentNodes) add(pool core.PoolID, agent core.MemberID, nodes []core.Node) {
	if a[pool] == nil {
		a[pool] = map[core.MemberID][]core.NodeID{}
	}
	for i := range nodes {
		a[pool][agent] = append(a[pool][agent], nodes[i].ID)
	}
}

// updateAgentNodes records the nodes that this process has received from agents, and reports whether they have changed.
func (c *clusterState) updateAgentNodes() (changed bool) {
	all := AgentNodes{}
	for id, p := range c.peers {
		if p.member.Roles&core.Balancer != 0 || p.lists == nil || p.listsSaved || c.willNotReturn(id) {
			continue
		}
		for i := range p.lists.Pools {
			all.add(p.lists.Pools[i].ID, id, p.lists.Pools[i].Intent.Nodes)
		}
		for i := range p.lists.Listings {
			all.add(p.lists.Listings[i].Pool, id, p.lists.Listings[i].Nodes)
		}
	}
	changed = len(all)+len(c.agentNodes) > 0 && !reflect.DeepEqual(all, c.agentNodes)
	if changed {
		c.agentNodes = all
	}
	return changed
}

// nodesOfUnknownAgents returns a pool's nodes that peers have received from agents whose lists this
// balancer lacks. The leader keeps these nodes in the table.
func (c *clusterState) nodesOfUnknownAgents(pool core.PoolID) (ids []core.NodeID) {
	for _, id := range c.balancers {
		p := c.peers[id]
		if id == c.self.ID || p.lists == nil || p.listsSaved {
			continue
		}
		for agent, nodes := range p.lists.AgentNodes[pool] {
			if own := c.peers[agent]; own == nil || (own.lists == nil && !c.willNotReturn(agent)) {
				ids = append(ids, nodes...)
			}
		}
	}
	return ids
}
