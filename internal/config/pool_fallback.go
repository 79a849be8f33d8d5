package config

import (
	"slices"

	"roost/internal/core"
)

func (p *poolDraft) fallbackSetting(d *decoder) setting {
	s := &p.conf.Settings
	return setting{name: "fallback", kind: "try, refuse, or the name of a pool", words: []string{"try", "refuse"}, read: func(v value) {
		text, ok := d.text(v)
		switch {
		case !ok:
		case text == "try":
			s.TriesWrites = true
		case text == "refuse":
			s.RefuseUnhealthy = true
		case p.conf.ID == "":
			d.fail(v, CodeValue, "write try or refuse", "announced services cannot fall back to a pool")
		case d.isName(v, text):
			p.fallback = v
			s.Fallback = core.PoolID(text)
		}
	}, doc: "What happens while no node is healthy. By default the unhealthy ones are used, because the health check may be wrong, but a possible standby gets only GET and HEAD. That is a node which responds to its check with a 5xx, and was not among the last healthy ones. With `try`, it gets all requests. `refuse` answers 503 or closes the connection. A pool's name sends new requests and connections there; they stay until they end. If a failed check means the wrong node, such as a read-only replica, set `health.must_pass`."}
}

// checkFallbacks checks that each fallback pool can serve the routes of the pool that names it.
func (d *decoder) checkFallbacks(f *configDraft) {
	if !slices.ContainsFunc(f.pools, func(p *poolDraft) bool { return p.conf.Settings.Fallback != "" }) {
		return
	}
	pools := map[core.PoolID]*poolDraft{}
	routes := map[core.PoolID][]*routeDraft{}
	known := []string{"try", "refuse"}
	for _, p := range f.pools {
		pools[p.conf.ID] = p
		known = append(known, string(p.conf.ID))
	}
	for _, r := range f.routes {
		routes[r.rt.PoolID] = append(routes[r.rt.PoolID], r)
	}
	for _, p := range f.pools {
		name := p.conf.Settings.Fallback
		switch fallback := pools[name]; {
		case name == "":
		case fallback == nil:
			d.fail(p.fallback, CodePool, d.suggest(string(name), known), "there is no pool %s", quoted(string(name)))
		case fallback.conf.Settings.Fallback != "":
			d.fail(p.fallback, CodeConflict, "", "pool %s has its own fallback pool, and fallbacks cannot be chained", name)
		default:
			for _, r := range routes[p.conf.ID] {
				fallback.checkRoutePort(d, r)
			}
		}
	}
}
