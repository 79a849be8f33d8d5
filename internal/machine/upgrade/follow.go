package upgrade

import (
	"cmp"
	"errors"
	"slices"

	"roost/internal/core"
)

// followedPool is the state that an older process keeps for a pool in addition to its view.
type followedPool struct {
	stamp   int64           // stamp of the placement in effect
	behind  bool            // a later placement could not be applied
	dropped []core.NodeView // nodes that left the table but still have requests or connections
}

// place applies p to view. Nodes keep their live counters, which the engine uses to identify their
// connections. On error, moves are paused, because they would follow a stale table.
func (f *followedPool) place(view *core.PoolView, p *Placement, tables Tables) error {
	view.Pace = core.Pace{Rate: p.Rate, Paused: p.Paused}
	view.Tentative = nil // only the process that has seen the change could end it
	view.Minority = p.Minority
	view.AwaitsMajority = p.AwaitsMajority
	view.Settings.Moves.Rate = p.PoolRate
	view.Settings.Moves.LimitsNew = p.LimitsNew
	table, err := p.table(view.Table, tables)
	f.behind = err != nil
	if f.behind {
		view.Pace.Paused = true
		return err
	}
	before := slices.Concat(view.Nodes, f.dropped)
	left := make(map[core.NodeID]*core.NodeView, len(before))
	for i := range before {
		left[before[i].ID] = &before[i]
	}
	view.Table = table
	view.Nodes = make([]core.NodeView, len(p.Nodes))
	for i, placed := range p.Nodes {
		n := core.NodeView{ID: table.Roster[i].ID, Addr: placed.Address, Unannounced: placed.Unannounced, Tag: table.CookieTag(table.Roster[i].ID)}
		if placed.Public != "" || len(placed.Ports) > 0 {
			n.Ports = &core.NodePorts{Public: placed.Public, Addrs: placed.Ports}
		}
		// With new counters, the engine closes the connections of tenants to the old address.
		if was := left[n.ID]; was != nil && !(table.Sharded && was.HasMoved(&n)) {
			n.Live = was.Live
			n.Addr = cmp.Or(n.Addr, was.Addr)
			delete(left, n.ID)
		} else {
			n.Live = &core.Live{}
		}
		if placed.Via != "" {
			n.Via = &core.RelayPath{Member: placed.Via, Pool: view.ID, Node: n.ID}
		}
		view.Nodes[i] = n
	}
	f.stamp = p.Stamp
	f.dropped = slices.DeleteFunc(before, func(n core.NodeView) bool {
		return left[n.ID] == nil || (n.Live.InFlight.Load() == 0 && n.Live.Conns.Load() == 0)
	})
	return nil
}

// table returns the table that p describes, given the process's current table t.
func (p *Placement) table(t *core.Table, tables Tables) (_ *core.Table, err error) {
	switch {
	case t.Digest == p.Digest:
	case p.Table != nil:
		t, err = tables.Decode(p.Table)
	case p.Delta != nil:
		t, err = tables.Patch(t, p.Delta)
	}
	if err == nil && (t.Digest != p.Digest || len(t.Roster) != len(p.Nodes)) {
		err = errors.New("an earlier table update was lost")
	}
	return t, err
}
