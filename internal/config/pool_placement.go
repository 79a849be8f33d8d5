package config

import (
	"fmt"
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// placementValues holds the settings that decide which nodes a key may have.
type placementValues struct {
	placement, maxNodes, shards value
	tenantsValues
}

func (p *poolDraft) placementSetting(d *decoder) setting {
	return choice(d, "placement", "balanced", []string{"balanced", "by_name"}, []bool{false, true}, &p.conf.Intent.ByName,
		"How the table gives each key its order of nodes. `balanced` evens out the nodes' shares, and lets a replacement inherit the keys of the node that it replaces. The table then depends on the pool's history, so several balancers must form a cluster. With `by_name`, it depends only on the names and weights of the nodes, so balancers agree without a cluster or any state, except on the sessions that each remembers. Without this setting and outside a cluster, a pool whose sessions begin by the table and are remembered is balanced without a history, so that lone balancers agree on new keys. Changing the placement moves nearly all keys once, so a pool of sessions or rooms needs `roost reload --remap`. See [Placing by name](load.md#placing-by-name).").storeIn(&p.placement)
}

func (p *poolDraft) maxNodesSetting(d *decoder) setting {
	return setting{name: "max_nodes", kind: fmt.Sprintf("whole number, 1 to %d, or %s", maxPinHomes, off), words: []string{off}, def: off, read: func(v value) {
		p.maxNodes = v
		switch text, ok := d.text(v); {
		case !ok || text == off:
		case text == "0":
			d.fail(v, CodeRange, "write "+off+" for no limit", "a key needs at least one node")
		default:
			n, _ := d.number(v, text, 1, maxPinHomes)
			p.conf.Settings.MaxNodes = uint8(n)
		}
	}, doc: "With `keeps: cache`: the most nodes that one key uses, however hot it is. Only a node that is out of service gets a stand-in. At the `limits.in_flight` of these nodes, the key's requests wait in the queue. A pin replaces the limit with its own number of nodes. Off by default, so that a hot key gets as many nodes as it needs; see [A fixed set of nodes](load.md#a-fixed-set-of-nodes)."}
}

func (p *poolDraft) checkPlacement(d *decoder) {
	if p.conf.Intent.ByName && p.conf.Settings.Moves.Rate > 0 {
		d.fail(p.placement, CodeConflict, "leave placement out, or write moves: off",
			"this pool moves its rooms in steps, by tables that depend on their history, so it cannot place by name")
	}
}

// checkAgainstKeeps checks placement and max_nodes. It must be called once it is known what the pool keeps.
func (p *poolDraft) checkAgainstKeeps(d *decoder) {
	s := &p.conf.Settings
	beginsByLoad := s.Keeps == core.KeepsConversations || s.NewKeys == core.NewKeysByLoad
	if p.conf.Intent.ByName && beginsByLoad {
		d.fail(p.placement, CodeConflict, "leave placement out, and let several balancers form a cluster",
			"this pool places new keys by load and remembers their nodes, so by_name cannot make balancers agree")
	}
	if s.MaxNodes > 0 && p.conf.Service != "" {
		d.fail(p.maxNodes, CodeConflict, "leave it out; the service's instances limits their number", "max_nodes does not apply to the instances of a service")
	}
}

// findSessionsByTable sets BeginsByTable.
func (p *poolDraft) findSessionsByTable(routes []*routeDraft) {
	s := &p.conf.Settings
	if s.Keeps != core.KeepsSessions || p.placement.isExplicit() || p.conf.Service != "" {
		return
	}
	// A cookie comes from a node, which is then remembered, or else from Roost, and then names the node.
	beginsAtHome := func(r *routeDraft) bool {
		isRemembered := func(k core.KeyProgram) bool { return route.CookieOf(&k) != "" && s.Remember > 0 }
		return r.rt.OnMissing == core.MissingClientIP || (r.rt.OnMissing != core.MissingSetCookie && !all(r.rt.Keys, isRemembered))
	}
	// Without a memory, the few keys that a table without a history moves needlessly would lose their sessions.
	p.conf.BeginsByTable = s.Remember > 0 && s.NewKeys != core.NewKeysByLoad && slices.ContainsFunc(routes, beginsAtHome)
	if p.conf.BeginsByTable {
		p.placement.clearEffective() // written out, the default would give the tables a history
	}
}

// checkPins refuses each pin that no request can match.
func (d *decoder) checkPins(f *configDraft) {
	if !slices.ContainsFunc(f.pools, func(p *poolDraft) bool { return len(p.pinKeys) > 0 }) {
		return
	}
	routesTo := map[core.PoolID][]*core.Route{}
	for _, r := range f.routes {
		if r.answer == "" {
			routesTo[r.rt.PoolID] = append(routesTo[r.rt.PoolID], &r.rt)
		}
	}
	asFallback := map[core.PoolID][]*core.Route{}
	for _, p := range f.pools {
		if fallback := p.conf.Settings.Fallback; fallback != "" {
			asFallback[fallback] = append(asFallback[fallback], routesTo[p.conf.ID]...)
		}
	}
	for _, p := range f.pools {
		routes := append(asFallback[p.conf.ID], routesTo[p.conf.ID]...)
		for _, key := range p.pinKeys {
			m, found := route.FindMismatch(routes, key.n.Value)
			if !found {
				continue
			}
			fix := "'roost explain URL' shows the key of a request"
			if m.Instead != "" {
				fix = "write " + quoted(m.Instead)
			}
			d.advise(key, CodePattern, mistake("no request can match this pin, because "+m.Cause, fix))
		}
	}
}
