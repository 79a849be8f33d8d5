package config

// This file reports authentication that is valid, but unsafe or unusable.

import (
	"net/netip"
	"slices"
	"strings"

	"roost/internal/config/unreachable"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

func (f *configDraft) checkAuth(d *decoder, order *unreachable.Order) {
	all := f.routesAndRules()
	if !slices.ContainsFunc(all, func(r *routeDraft) bool { return r.rt.Auth != nil }) {
		return
	}
	for i, l := range f.listeners {
		d.checkClearPasswords(l, i, all)
	}
	d.checkLoginPages(f, order)
	for _, r := range f.routes {
		if r.rt.Auth != nil {
			d.checkAuthScope(r)
		}
	}
}

// checkAuthScope reports that clients can reach the nodes of r under another site's policy, or under none.
func (d *decoder) checkAuthScope(r *routeDraft) {
	hosts := r.rt.Match.Hosts
	isWildcard := func(host string) bool { return strings.HasPrefix(host, "*") }
	if name := serviceWithHostPolicies(r.rt.Auth.Path); name != "" && (len(hosts) == 0 || slices.ContainsFunc(hosts, isWildcard)) {
		d.fail(r.auth.at, CodeBypass, "list the application's own names, as in match: { host: app.example.com }",
			"%s chooses its policy by the client's Host, so the name of a public site opens this route too", name)
	}
	if r.rt.Redirect != nil {
		d.warn(r.redirect, CodeBypass, "leave out redirect_to_node, unless the nodes authenticate clients themselves",
			"redirected clients connect directly to a node, where auth does not apply")
	}
}

// serviceWithHostPolicies returns the name of the service that path belongs to, if that service has a
// policy for each host.
func serviceWithHostPolicies(path string) string {
	switch {
	case strings.Contains(path, "/api/authz/"), strings.Contains(path, "/api/verify"):
		return "Authelia"
	case strings.Contains(path, "/outpost.goauthentik.io/"):
		return "authentik"
	}
	return ""
}

// checkClearPasswords warns once if l requests passwords without TLS. A proxy in front may have
// terminated TLS if l trusts one, or accepts only local connections.
func (d *decoder) checkClearPasswords(l *listenerDraft, index int, routes []*routeDraft) {
	s := &l.conf.Settings
	if l.conf.TLS != nil || len(s.Trust) > 0 || s.ProxyProtocol || l.isLocal() {
		return
	}
	for _, r := range routes {
		if r.onListeners.has(index) && r.hasUser() && (s.RedirectPort == 0 || r.rt.NamesListener) {
			d.warn(r.auth.at, CodeExposedSecret, "give the listener tls, or redirect: https; behind a proxy with TLS, set trusted_proxies",
				"listener %s has no TLS, so passwords cross the network in clear text", l.conf.Name)
			return
		}
	}
}

// isLocal reports whether only programs on this machine can connect to l.
func (l *listenerDraft) isLocal() bool {
	ip, _ := netip.ParseAddr(l.parsed.host)
	return l.parsed.unix || l.parsed.host == "localhost" || ip.IsLoopback()
}

// checkLoginPages warns if the pages of a forward auth service need a login themselves, so that browsers
// are redirected in a loop.
func (d *decoder) checkLoginPages(f *configDraft, order *unreachable.Order) {
	open := map[core.PoolID]bool{}
	guardsOthers := map[core.PoolID]bool{}
	for _, r := range f.routes {
		if a := r.rt.Auth; a == nil {
			open[r.rt.PoolID] = true
		} else if a.PoolID != r.rt.PoolID {
			guardsOthers[a.PoolID] = true
		}
	}
	warned := map[core.PoolID]bool{}
	for _, r := range f.routes {
		a := r.rt.Auth
		if a == nil || a.IsBasic() || open[a.PoolID] || warned[a.PoolID] || !guardsOthers[a.PoolID] {
			continue
		}
		if a.PoolID == r.rt.PoolID {
			warned[a.PoolID] = true
			d.warn(r.auth.at, CodeConflict, "leave auth out of this route", "the pages of pool %s need a login by that pool, so nobody can log in", a.PoolID)
		} else if prefix := loginPrefix(a.Path); prefix != "" && takesCallback(order, &r.rt, prefix) {
			warned[a.PoolID] = true
			d.warn(r.auth.at, CodeConflict, "put this route first: { match: { path: "+prefix+"* }, pool: "+string(a.PoolID)+" }",
				"%scallback needs a login too, so browsers cannot finish one", prefix)
		}
	}
}

// loginPrefix returns the prefix that oauth2-proxy or authentik needs on the site itself, if path belongs
// to one of them.
func loginPrefix(path string) string {
	for _, prefix := range []string{"/oauth2/", "/outpost.goauthentik.io/"} {
		if strings.HasPrefix(path, prefix) {
			return prefix
		}
	}
	return ""
}

func takesCallback(order *unreachable.Order, rt *core.Route, prefix string) bool {
	callback := core.Match{Hosts: rt.Match.Hosts}
	return route.AddPattern(&callback, prefix+"callback") == nil && order.First(&callback) == rt
}
