package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

// askRunningFor is how long a new process waits for the status of the one that it replaces.
const askRunningFor = 3 * time.Second

// checkAgentsAtUpgrade returns an error if the running process uses nodes of agents that cfg leaves out, because their
// keys would move, or their agents could no longer drain them. The file does not show these nodes, and gossip brings them only after the upgrade.
func checkAgentsAtUpgrade(ctx context.Context, cfg *core.Config) error {
	closed := map[core.PoolID]bool{}
	for i := range cfg.Pools {
		if cfg.Pools[i].NoAgents {
			closed[cfg.Pools[i].ID] = true
		}
	}
	if cfg.Gossip.Listen == "" || cfg.Admin.Socket == "" || len(closed) == 0 {
		return nil
	}
	c, err := client.New(client.Options{Sockets: []string{cfg.Admin.Socket}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, askRunningFor)
	defer cancel()
	pools, _ := c.Pools(ctx) // the upgrade may move the socket, or replace a process that no longer responds
	for i := range pools {
		if ids := nodesOfAgents(&pools[i]); closed[pools[i].ID] && len(ids) > 0 {
			return fmt.Errorf(`pool %s would ignore the agents of %s, because it lists nodes of its own; `+
				`add the entry "agents" to its nodes, or stop those agents, and then upgrade; flags change only by a restart`, pools[i].ID, human.FirstFew(ids))
		}
	}
	return nil
}

// nodesOfAgents returns the nodes that agents list.
func nodesOfAgents(p *core.PoolStatus) (ids []string) {
	for i := range p.Nodes {
		if slices.Contains(p.Nodes[i].Sources, "agent") {
			ids = append(ids, string(p.Nodes[i].ID))
		}
	}
	return ids
}
