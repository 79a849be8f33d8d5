package serve

// Edits outlive restarts and reloads, so the nodes that take traffic can differ from the configured
// ones long after anyone remembers why. This file logs such differences when they appear without an
// operator's command.

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"roost/internal/core"
	"roost/internal/plan/edits/intent"
)

// maxReminders is the number of nodes that are logged individually, for each kind of edit.
const maxReminders = 5

// reminder is a node whose traffic is determined by a stored edit.
type reminder struct {
	pool core.PoolID
	node core.NodeID
	held bool // the node is drained or down; otherwise only the API lists it
}

// reminders returns the nodes that only the API lists, and the listed nodes that an operator has
// drained or taken down. several reports whether commands need --pool. Control must have a
// configuration, and the caller holds changeLock.
func (b *Balancer) reminders() (all []reminder, several bool) {
	edits := b.ledger.Edits()
	if len(edits.Pools) == 0 {
		return nil, false
	}
	cfg, listed, err := b.control.ClusterConfig(b.support.ctx)
	if err != nil { // shutting down
		return nil, false
	}
	edited := &core.Config{}
	for _, p := range cfg.Pools {
		if e := edits.Pools[p.ID]; len(e.Nodes)+len(e.Holds) > 0 {
			edited.Pools = append(edited.Pools, p)
		}
	}
	pools, _ := intent.Merge(edited, edits, listed, nil)
	for _, p := range pools {
		for _, n := range p.Intent.Nodes {
			_, held := edits.Pools[p.ID].Holds[n.ID]
			onlyAPI := len(n.Sources) == 1 && n.Sources[0].Kind == "api"
			if held || onlyAPI {
				all = append(all, reminder{p.ID, n.ID, held})
			}
		}
	}
	return all, len(cfg.Pools) > 1
}

// logReminders logs the current reminders, except for those in before.
func (b *Balancer) logReminders(before []reminder) {
	known := make(map[reminder]bool, len(before))
	for _, r := range before {
		known[r] = true
	}
	all, several := b.reminders()
	logKind := func(held bool, level slog.Level, one, more, verb string) {
		fresh := slices.DeleteFunc(slices.Clone(all), func(r reminder) bool { return r.held != held || known[r] })
		for _, r := range fresh[:min(len(fresh), maxReminders)] {
			command := "roost nodes " + verb
			if several {
				command += " --pool " + string(r.pool)
			}
			b.log.Log(context.Background(), level, one, "pool", string(r.pool), "node", string(r.node), "undo", fmt.Sprint(command, " ", r.node))
		}
		if len(fresh) > maxReminders {
			b.log.Log(context.Background(), level, more, "nodes", len(fresh)-maxReminders, "list", "roost nodes")
		}
	}
	logKind(false, slog.LevelInfo, "node is not in the configuration, but takes traffic because it was added through the API",
		"more nodes take traffic because they were added through the API", "rm")
	logKind(true, slog.LevelWarn, "node gets no new traffic because it was drained or taken down earlier",
		"more nodes get no new traffic because they were drained or taken down earlier", "undrain")
}
