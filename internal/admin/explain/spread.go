package explain

import (
	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// Spread returns how many homes a key uses now, and why. For a hot key it also returns those homes.
func Spread(p *core.PoolView, k core.KeyHash, now mono.Time) (api.Spread, []core.NodeRef) {
	if pick.IsHeldBack(p, k, now) {
		return heldBack(p, k, now)
	}
	s := pick.SpreadOf(p, k, now)
	ex := p.Table.Exception(k)
	switch {
	case p.HasOwners():
		return api.Spread{Homes: 1, Reason: "owner", Text: "keys of this pool have one owner"}, nil
	case ex != nil:
		return api.Spread{Homes: len(ex.Homes), Reason: "pin", Text: "the key is pinned"}, nil
	case p.Settings.NoSpread && p.KeepsSessions():
		return api.Spread{Homes: 1, Reason: "off", Text: "a session stays on one node"}, nil
	case p.Settings.NoSpread:
		return api.Spread{Homes: 1, Reason: "off", Text: "spread is off in this pool"}, nil
	case len(s.Homes) < 2:
		return api.Spread{Homes: 1, Reason: "light", Text: "the key is not hot"}, nil
	case s.Burst:
		return api.Spread{Homes: len(s.Homes), Hot: true, Reason: "in_flight", Text: "the key has many requests in flight"}, s.Homes
	}
	return api.Spread{Homes: len(s.Homes), Hot: true, Reason: "recent_load", Text: "the key's recent load is high"}, s.Homes
}

// heldBack is like Spread, for a key that would use more nodes without max_nodes.
func heldBack(p *core.PoolView, k core.KeyHash, now mono.Time) (api.Spread, []core.NodeRef) {
	set := pick.NodeSetOf(p, k, now)
	nodes := set.Nodes()
	if set.IsPinned() {
		return api.Spread{Homes: len(nodes), HeldBack: true, Reason: "pin", Text: "its pin holds the key back; it would use more nodes"}, nil
	}
	isHot := len(pick.SpreadOf(p, k, now).Homes) > 1
	return api.Spread{Homes: len(nodes), Hot: isHot, HeldBack: true, Reason: "max_nodes", Text: "max_nodes holds the key back; it would use more nodes"}, nodes
}
