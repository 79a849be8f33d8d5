package explain

import (
	"fmt"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/format/human"
)

// remembered describes what a pool remembers about a key, or returns nil if that has no effect. It
// also returns the remembered node if that takes requests, and otherwise NoNode.
func remembered(p *core.PoolView, key *core.Key, now mono.Time) (*api.Remembered, core.NodeRef) {
	k := key.Hash
	if p.KeepsSessions() && p.Table.Exception(k) == nil {
		return describeSession(p, key, now)
	}
	if p.Settings.Remember <= 0 || p.Table.Exception(k) != nil {
		return nil, core.NoNode
	}
	c := keymemory.Choice{Node: core.NoNode, Free: true}
	byTable := false
	if m, ok := keymemory.Of(p); ok {
		c = m.Get(k, now)
		byTable = m.ByTable()
	}
	switch {
	case c.Free:
		text := fmt.Sprintf("the key is new, so it takes its least busy candidate and stays there until it is unused for %s", human.DurationExact(p.Settings.Remember))
		return &api.Remembered{State: "new", Text: text}, core.NoNode
	case c.Found && c.Node == core.NoNode && !byTable:
		return &api.Remembered{State: "new", Text: "the key's node has refused it or was removed, so it takes its least busy candidate and stays there"}, core.NoNode
	case c.Node == core.NoNode && byTable:
		return &api.Remembered{State: "by_table", Text: "the key goes by the table, because this balancer lacks the remembered keys of another"}, core.NoNode
	case c.Node == core.NoNode:
		return &api.Remembered{State: "by_table", Text: "the key goes by the table, because too many keys are remembered"}, core.NoNode
	}
	n := &p.Nodes[c.Node]
	r := &api.Remembered{State: "remembered", Node: n.ID, Text: fmt.Sprintf("the key went to %s %s ago", n.ID, human.AgeShort(c.Age))}
	if !n.TakesKeys {
		r.State = "by_table"
		r.Text += ", but that node takes no requests now"
		if !byTable {
			r.State = "moved"
			r.Text += ", so the key takes its least busy candidate and stays there"
		}
		return r, core.NoNode
	}
	r.Text += ", and stays there while that node is below its limit"
	return r, c.Node
}
