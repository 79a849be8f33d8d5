package inplace

// This file compares the routes of a listener with those of its successor.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/config/unreachable"
	"roost/internal/core"
)

// maxPairs limits the pairs of routes that are compared, to a fraction of a second. Only changed routes count, and only
// if neither their hosts nor their paths tell them apart.
const maxPairs = 2_000_000

// tooManyPairs is the result of a comparison that exceeds maxPairs.
const tooManyPairs = "a restriction of one of too many changed routes to compare"

// comparison holds two configurations, and the indexes that their listeners share.
type comparison struct {
	was, now *core.Config
	pairs    int

	listenersOf map[string][]*core.Listener // by the name of a route of was: the listeners on which it forwards or refuses
	serves      map[servedPool]bool         // for the listeners of was
	isPublic    map[core.PoolID]bool        // for the pools that was forwards to: whether any client gets there
	tables      map[tableKey]*table
	all         *table               // of all routes of was; nil until it is needed
	results     map[[2]*table]string // of restrictedRoutes
}

type servedPool struct {
	listener *core.Listener
	pool     core.PoolID
}

func newComparison(was, now *core.Config) *comparison {
	c := &comparison{was: was, now: now, listenersOf: map[string][]*core.Listener{}, serves: map[servedPool]bool{}, isPublic: map[core.PoolID]bool{},
		tables: map[tableKey]*table{}, results: map[[2]*table]string{}}
	for i := range was.Listeners {
		l := &was.Listeners[i]
		for _, rt := range l.Routes {
			if forwards(l, rt) || accessOf(rt).refuses {
				c.listenersOf[rt.Name] = append(c.listenersOf[rt.Name], l)
			}
			if forwards(l, rt) {
				c.serves[servedPool{l, rt.PoolID}] = true
				c.isPublic[rt.PoolID] = c.isPublic[rt.PoolID] || admitsAnybody(l, rt)
			}
		}
	}
	return c
}

func admitsAnybody(l *core.Listener, rt *core.Route) bool {
	a := accessOf(rt)
	return !a.restricts() && a.clients == nil && (l.TLS == nil || l.TLS.ClientAuth != core.ClientAuthRequired)
}

type tableKey struct {
	cfg   *core.Config
	names string
}

// table returns the table of some routes of cfg. Most listeners have the same routes, and share it.
func (c *comparison) table(cfg *core.Config, routes []*core.Route) *table {
	var names strings.Builder
	for _, rt := range routes {
		names.WriteString(rt.Name + " ")
	}
	key := tableKey{cfg, names.String()}
	if c.tables[key] == nil {
		c.tables[key] = newTable(routes)
	}
	return c.tables[key]
}

// restrictedRoutes names a restriction of a route of old that does not hold on l.
func (c *comparison) restrictedRoutes(old, l *core.Listener) string {
	key := [2]*table{c.table(c.was, old.Routes), c.table(c.now, l.Routes)}
	if _, isKnown := c.results[key]; !isKnown {
		c.results[key] = c.compareTables(key[0], key[1])
	}
	return c.results[key]
}

// compareTables requires that each restricted route of was has an heir in now, and that no weaker route has come before that heir.
func (c *comparison) compareTables(was, now *table) string {
	heirs := make([]int, len(was.routes))    // by restricted route: the place of its heir; -1 for other routes
	latest := make([]int, len(was.routes)+1) // by place: the last heir of the routes up to it
	last := -1
	hasRewrites := slices.ContainsFunc(now.routes, func(rt *core.Route) bool { return rt.Rewrite != nil })
	for i, rt := range was.routes {
		heirs[i] = -1
		if a := accessOf(rt); a.restricts() {
			heirs[i] = now.findCovering(was, i, func(heir *core.Route) bool { return c.inherits(heir, rt, hasRewrites) })
			if heirs[i] == len(now.routes) {
				return fmt.Sprintf("%s of %s", now.lackOf(was, i), describe(rt))
			}
		}
		last = max(last, heirs[i])
		latest[i] = last
	}
	latest[len(was.routes)] = last

	for place, rt := range now.routes[:max(last, 0)] {
		// The requests of rt went no further than this route before, so later restrictions never saw them.
		reached := was.findMatching(now, place, func(old *core.Route) bool { return rewriteOf(old) == rewriteOf(rt) })
		if latest[reached] <= place {
			continue
		}
		a := accessOf(rt)
		for i := range was.candidates(rt) {
			if c.pairs++; c.pairs > maxPairs {
				return tooManyPairs
			}
			if i > reached || heirs[i] <= place {
				continue
			}
			old := was.routes[i]
			if lifted := accessOf(old).liftedBy(a); lifted != "" && mayOverlap(rt, old) && !c.isNewSite(rt, old) {
				return fmt.Sprintf("%s of %s, through the earlier %s", lifted, describe(old), describe(rt))
			}
		}
	}
	return ""
}

// inherits reports whether heir, which covers the requests of old, also has its restrictions.
func (c *comparison) inherits(heir, old *core.Route, hasRewrites bool) bool {
	// A restriction applies to the rewrites of other routes only within its pool, and only if it has no rewrite itself.
	missesRewrites := hasRewrites && old.Rewrite == nil && len(old.Match.Paths) > 0 && heir.Reply == nil && (heir.Rewrite != nil || heir.PoolID != old.PoolID)
	followsAnnounced := len(c.now.Announced) > 0 && isCatchAll(heir) && !isCatchAll(old)
	return accessOf(old).liftedBy(accessOf(heir)) == "" && !missesRewrites && !followsAnnounced
}

// isNewSite reports whether rt leads some hosts to a new pool, and old only responds to the requests that no other route takes.
func (c *comparison) isNewSite(rt, old *core.Route) bool {
	_, isKnownPool := c.isPublic[rt.PoolID]
	return old.Reply != nil && isCatchAll(old) && old.Match.Clients == nil && len(rt.Match.Hosts) > 0 && !isKnownPool
}

// gainedRoutes names a restriction that l might lift by forwarding requests to a pool that old has not forwarded there.
func (c *comparison) gainedRoutes(old, l *core.Listener) string {
	was, now := c.table(c.was, old.Routes), c.table(c.now, l.Routes)
	servesAnyClient := func(rt *core.Route) bool { return rt.Match.Clients == nil || !forwards(old, rt) }
	byClient := c.table(c.was, slices.DeleteFunc(slices.Clone(old.Routes), servesAnyClient))
	for place, rt := range l.Routes {
		isPublic, isKnownPool := c.isPublic[rt.PoolID]
		if !isKnownPool || !forwards(l, rt) {
			continue
		}
		isAlike := func(o *core.Route) bool { return o.PoolID == rt.PoolID && forwards(old, o) }
		if !isPublic && admitsAnybody(l, rt) {
			return fmt.Sprintf("the restrictions of all routes to pool %s, through %s", rt.PoolID, describe(rt))
		}
		if was.findMatching(now, place, isAlike) < len(was.routes) {
			continue
		}
		if lifted := cmp.Or(c.takenFromOthers(old, l, rt), c.gainedClients(byClient, rt)); lifted != "" {
			return lifted
		}
	}
	return ""
}

// gainedClients names a route of byClient whose pages rt forwards for a client that the route did not match.
func (c *comparison) gainedClients(byClient *table, rt *core.Route) string {
	forAnyClient := *rt
	forAnyClient.Match.Clients = nil
	for i := range byClient.candidates(rt) {
		if c.pairs++; c.pairs > maxPairs {
			return tooManyPairs
		}
		old := byClient.routes[i]
		isWithin := func(n core.Networks) bool { return n != nil && old.Match.Clients.Covers(n) }
		if old.PoolID == rt.PoolID && !isEverybody(old.Match.Clients) && !isWithin(rt.Match.Clients) && !isWithin(rt.Allow) && mayOverlap(&forAnyClient, old) {
			return "the match.client of " + describe(old)
		}
	}
	return ""
}

// takenFromOthers names a restriction of a route that old did not have, if rt forwards its requests on l with less protection.
func (c *comparison) takenFromOthers(old, l *core.Listener, rt *core.Route) string {
	if len(c.was.Listeners) == 1 && old.Settings.RedirectPort == 0 {
		return ""
	}
	if c.all == nil {
		c.all = newTable(c.was.Routes)
	}
	for i := range c.all.candidates(rt) {
		if c.pairs++; c.pairs > maxPairs {
			return tooManyPairs
		}
		other := c.was.Routes[i]
		listeners := c.listenersOf[other.Name]
		servesPool := func(o *core.Listener) bool { return c.serves[servedPool{o, rt.PoolID}] }
		if !slices.ContainsFunc(listeners, servesPool) || slices.Contains(listeners, old) || !mayOverlap(rt, other) {
			continue
		}
		if lifted := accessOf(other).liftedBy(accessOf(rt)); lifted != "" {
			return fmt.Sprintf("%s of %s, through listener %s", lifted, describe(other), l.Name)
		}
		if other.PoolID == rt.PoolID && !slices.ContainsFunc(listeners, func(o *core.Listener) bool { return liftedOfListener(o, l) == "" }) {
			return fmt.Sprintf("%s of listener %s for %s, through listener %s", liftedOfListener(listeners[0], l), listeners[0].Name, describe(other), l.Name)
		}
	}
	return ""
}

// isCatchAll reports whether rt matches all requests of its clients.
func isCatchAll(rt *core.Route) bool {
	first := unreachable.Patterns(&rt.Match)[0]
	return rt.Match.Conditions()&^(core.MatchPath|core.MatchClient) == 0 && first.Segments[0].Rest
}

func rewriteOf(rt *core.Route) string {
	if rt.Rewrite == nil {
		return ""
	}
	return rt.Rewrite.Text
}

// describe names a route with its first host and path, because most routes have only the name of their pool.
func describe(rt *core.Route) string {
	var where []string
	if len(rt.Match.Hosts) > 0 {
		where = append(where, rt.Match.Hosts[0])
	}
	if len(rt.Match.Paths) > 0 {
		where = append(where, rt.Match.Paths[0].Text)
	}
	if where == nil {
		return "route " + rt.Name
	}
	return fmt.Sprintf("route %s (%s)", rt.Name, strings.Join(where, " "))
}
