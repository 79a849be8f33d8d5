package config

// This file warns about restrictions that a client can avoid by sending another Host.

import (
	"fmt"
	"slices"

	"roost/internal/config/unreachable"
	"roost/internal/traffic/route"
)

// maxSiblingHosts limits how many hosts of a site's main route are tried for each restriction.
const maxSiblingHosts = 16

// checkOtherHosts warns about routes that restrict a path for some hosts, if another host reaches that
// path in the same pool. It is not an error, because the nodes may serve each host differently.
func (f *configDraft) checkOtherHosts(d *decoder, order *unreachable.Order) {
	for i, r := range f.routes {
		hosts := r.rt.Match.Hosts
		if !route.Restricts(&r.rt) || len(hosts) == 0 || !restrictsSomePaths(r) {
			continue
		}
		site := f.firstRoute(order, i+1, i, hosts[0], func(j int) bool { return f.routes[j].answer == "" })
		pool := r.rt.PoolID
		others := []string{""}
		if site != nil {
			others = append(others, site.rt.Match.Hosts[:min(len(site.rt.Match.Hosts), maxSiblingHosts)]...)
			if r.answer != "" { // a fixed response stands in front of the site's pool
				pool = site.rt.PoolID
			}
		}
		for _, host := range others {
			open := f.firstRoute(order, 0, i, host, func(int) bool { return true })
			if open == nil || open.answer != "" || open.rt.PoolID != pool || !bypasses(open, r) || slices.Contains(hosts, host) {
				continue
			}
			name := "any other host"
			if host != "" {
				name = quoted(host)
			}
			d.warn(r.at, CodeBypass, fmt.Sprintf("leave out host here, or give %s the same hosts", open.at.path),
				"the restriction does not hold for %s: %s sends those requests for %s to the same pool", name, open.at.path, r.rt.Match.Paths[0].Text)
			break
		}
	}
}

// restrictsSomePaths reports whether r is for a part of a site. A restriction of a whole host implies
// that the nodes distinguish hosts.
func restrictsSomePaths(r *routeDraft) bool {
	return len(r.rt.Match.Paths) > 0 && route.SelectsSomePaths(r.rt.Match.Paths[0])
}

// bypasses reports whether open forwards r's paths without a restriction of r's kind.
func bypasses(open, r *routeDraft) bool {
	if r.answer == "" && ((open.rt.Rewrite == nil) != (r.rt.Rewrite == nil) || open.rt.Port != r.rt.Port) {
		return false // the nodes get another path, or another port
	}
	switch {
	case r.rt.Auth != nil && (open.rt.Auth == nil || !open.rt.Auth.SameCheck(r.rt.Auth)):
		return true
	case route.MayRefuse(&r.rt):
		return open.rt.Allow == nil
	}
	return !route.Restricts(&open.rt)
}

// firstRoute returns the first accepted route, from the index from on, that shares a listener with route i
// and would match all its requests if they were for host. An empty host stands for one that no route names.
// accept may depend only on a route's orderKind.
func (f *configDraft) firstRoute(order *unreachable.Order, from, i int, host string, accept func(j int) bool) *routeDraft {
	first := len(f.routes)
	listeners := f.routes[i].onListeners
	for _, host := range slices.Compact([]string{host, ""}) {
		for _, j := range order.From(from, i, host) {
			if j < first && listeners.without(f.routes[j].onListeners) != listeners && accept(j) {
				first = j
			}
		}
	}
	if first == len(f.routes) {
		return nil
	}
	return f.routes[first]
}
