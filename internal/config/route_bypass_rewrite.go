package config

import (
	"slices"

	"roost/internal/config/unreachable"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// checkOpenRewrites refuses open routes that can rewrite a request to any path of a later site that is restricted
// as a whole. Only restrictions of single paths apply after a rewrite.
func (d *decoder) checkOpenRewrites(f *configDraft) {
	const someHost = "*"
	type site struct {
		poolPort
		host string // "" for a route without hosts
	}
	sites := map[site]int{} // the index of the last route
	for i, r := range f.routes {
		if r.answer == "" && r.rt.Rewrite == nil && r.isForWholeSite() && route.Conceals(&r.rt) {
			for _, host := range append(slices.Clone(commonHosts(r.rt.Match.Hosts, nil)), someHost) {
				sites[site{poolPort{r.rt.PoolID, r.rt.Port}, host}] = i
			}
		}
	}
	for i, r := range f.routes {
		if r.rt.Rewrite == nil || !route.ReachesAnyPath(r.rt.Rewrite) || !r.admitsStrangers() {
			continue
		}
		hosts := []string{""}
		for _, host := range r.rt.Match.Hosts {
			hosts = append(hosts, unreachable.CoveringHosts(host)...)
		}
		if len(r.rt.Match.Hosts) == 0 {
			hosts = append(hosts, someHost)
		}
		for _, host := range hosts {
			j := sites[site{poolPort{r.rt.PoolID, r.rt.Port}, host}]
			if s := f.routes[j]; j > i && r.onListeners.without(s.onListeners) != r.onListeners {
				rule := (s.rt.Rules() & (core.RuleAllow | core.RuleAuth)).First()
				d.fail(r.at, CodeBypass, "give this route the same "+rule+", or rewrite to a fixed prefix; "+r.howToMarkPublic("it"),
					"the rewrite reaches every path of pool %s without the %s of %s", r.rt.PoolID, rule, s.at.path)
				break
			}
		}
	}
}
