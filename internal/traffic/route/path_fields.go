package route

// Some frameworks serve the path in X-Original-URL or X-Rewrite-URL in place of the request's own. Login services
// read the first of them too, and may admit everybody without it. So the fields are removed only on routes from
// which they could lead to a page that another route conceals.

import (
	"slices"
	"strings"

	"roost/internal/core"
)

// NamesOtherPath reports whether some frameworks serve the path in the field with the given name.
func NamesOtherPath(name string) bool {
	return SameField(name, "x-original-url") || SameField(name, "x-rewrite-url")
}

// MarkPathFields sets DropsPathFields for routes, which are some or all of a listener's routes.
func MarkPathFields(routes, all []*core.Route) {
	c := findConcealed(all)
	for _, rt := range routes {
		rt.DropsPathFields = rt.Reply == nil && (c.inPoolOf(rt) || c.onHostOf(rt))
	}
}

// concealed summarizes the routes that conceal pages.
type concealed struct {
	parts, sites map[core.PoolID]int // the numbers of routes for some paths, and for all paths
	closedHosts  map[string]bool     // the hosts on which a fixed response closes some paths; "" for any host
}

func findConcealed(routes []*core.Route) concealed {
	c := concealed{map[core.PoolID]int{}, map[core.PoolID]int{}, map[string]bool{}}
	for _, rt := range routes {
		switch {
		case !Conceals(rt):
		case rt.Reply == nil && isForSomePaths(rt):
			c.parts[rt.PoolID]++
		case rt.Reply == nil:
			c.sites[rt.PoolID]++
		case !refusesAll(rt) || !isForSomePaths(rt):
		case hasOpenEndedHosts(rt):
			c.closedHosts[""] = true
		default:
			for _, host := range rt.Match.Hosts {
				c.closedHosts[host] = true
			}
		}
	}
	return c
}

// inPoolOf reports whether another route of rt's pool conceals paths that rt does not match.
func (c concealed) inPoolOf(rt *core.Route) bool {
	others := c.parts[rt.PoolID]
	if isForSomePaths(rt) {
		others += c.sites[rt.PoolID]
		if Conceals(rt) {
			others--
		}
	}
	return others > 0
}

// onHostOf reports whether a fixed response may close some paths of one of rt's hosts.
func (c concealed) onHostOf(rt *core.Route) bool {
	isClosed := func(host string) bool { return c.closedHosts[host] }
	return len(c.closedHosts) > 0 && (isClosed("") || hasOpenEndedHosts(rt) || slices.ContainsFunc(rt.Match.Hosts, isClosed))
}

func isForSomePaths(rt *core.Route) bool {
	return slices.ContainsFunc(rt.Match.Paths, SelectsSomePaths)
}

// hasOpenEndedHosts reports whether rt matches hosts that it does not spell out.
func hasOpenEndedHosts(rt *core.Route) bool {
	isWildcard := func(host string) bool { return strings.HasPrefix(host, "*") }
	return len(rt.Match.Hosts) == 0 || slices.ContainsFunc(rt.Match.Hosts, isWildcard)
}
