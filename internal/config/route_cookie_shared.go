package config

import (
	"hash/crc32"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// cookieScope identifies a cookie in a browser. host is as in match.host, or "" for any.
type cookieScope struct{ name, domain, path, host string }

// findSharedCookies sets PoolCookie in the pools that would overwrite each other's cookie. Pools
// with the same nodes are one application, for which the cookie can name a single node.
func (f *configDraft) findSharedCookies() {
	pools := map[cookieScope][]*core.Pool{}
	whole := map[cookieScope]bool{} // no request for the host reaches a route for a wider one
	for _, r := range f.routes {
		rt := &r.rt
		if rt.OnMissing != core.MissingSetCookie || int(rt.Pool) >= len(f.pools) {
			continue
		}
		hosts := rt.Match.Hosts
		if len(hosts) == 0 || rt.Cookie.Domain != "" {
			hosts = []string{""}
		}
		for _, host := range hosts {
			scope := cookieScope{route.StickyCookie(rt), rt.Cookie.Domain, rt.Cookie.Path, host}
			pools[scope] = append(pools[scope], &f.pools[rt.Pool].conf)
			if rt.Match.Conditions() == core.MatchHost && len(r.listeners) == 0 && len(poolsOfWiderHosts(pools, scope)) == 0 {
				whole[scope] = true
			}
		}
	}
	for scope, sharing := range pools {
		if !whole[scope] {
			sharing = append(poolsOfWiderHosts(pools, scope), sharing...)
		}
		if slices.ContainsFunc(sharing, func(p *core.Pool) bool { return !haveSameNodes(p, sharing[0]) }) {
			for _, p := range sharing {
				p.Settings.PoolCookie = core.PoolCookie(max(crc32.ChecksumIEEE([]byte(p.ID)), 1))
			}
		}
	}
}

// poolsOfWiderHosts returns the pools that set a cookie for any host, or for a wildcard that includes
// the cookie's host.
func poolsOfWiderHosts(pools map[cookieScope][]*core.Pool, scope cookieScope) (found []*core.Pool) {
	for scope.host != "" {
		_, scope.host, _ = strings.Cut(strings.TrimPrefix(scope.host, "*."), ".")
		if scope.host != "" {
			scope.host = "*." + scope.host
		}
		found = append(found, pools[scope]...)
	}
	return found
}

func haveSameNodes(a, b *core.Pool) bool {
	same := func(m, n core.Node) bool { return m.ID == n.ID && m.Addr == n.Addr }
	return a == b || (a.Service == b.Service && slices.Equal(a.Sources, b.Sources) && slices.EqualFunc(a.Intent.Nodes, b.Intent.Nodes, same))
}
