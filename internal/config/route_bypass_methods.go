package config

// The forms of Rails, Laravel and others send a POST, and name their method in the body or in a header. This file refuses
// a restriction of such methods if a POST reaches its pages by a route that does not name POST.

import (
	"fmt"
	"slices"

	"roost/internal/config/unreachable"
	"roost/internal/core"
	"roost/internal/traffic/route"
)

// checkForms reports the restrictions of methods that a POST can evade.
func (c *orderCheck) checkForms(d *decoder) {
	if !slices.ContainsFunc(c.routes, (*routeDraft).leavesOutPost) {
		return
	}
	var later unreachable.Rivals // the routes after i that forward all methods
	next := len(c.routes)        // the first of them
	rewriters := c.rewritersByRestriction()
	for i, r := range slices.Backward(c.routes) {
		if r.forwardsAllMethods() {
			later.Add(i, &r.rt)
			next = i
		}
		if !r.leavesOutPost() {
			continue
		}
		restricted := *r
		restricted.rt.Rates = nil // a POST may well have no limit
		var open *routeDraft
		if !c.takesPosts(next, &r.rt.Match, commonHosts(r.rt.Match.Hosts, nil), r.onListeners, r.rt.PoolID) { // saves a search
			open = c.findUnnamedPost(&later, &restricted)
		}
		if open == nil {
			open = c.findRewrittenPost(rewriters[r], &restricted)
		}
		if open != nil {
			fix := fmt.Sprintf("add POST to these methods; if the nodes ignore _method and X-HTTP-Method-Override, "+
				"give %s and each other open route for these pages a list of methods, such as [ GET, POST, PUT, PATCH, DELETE, OPTIONS ]", open.at.path)
			d.fail(r.at, CodeBypass, fix, "the restriction does not hold: %s forwards a POST that names another method, as the forms of Rails and Laravel do", open.at.path)
		}
	}
}

// leavesOutPost reports whether r refuses requests for a method that a form can name, but does not match POST. A GET changes
// nothing, so it counts only if r conceals its pages.
func (r *routeDraft) leavesOutPost() bool {
	methods := r.rt.Match.Methods
	conceals := route.Conceals(&r.rt) && route.GuardsNodes(&r.rt)
	isNamedByForms := func(method string) bool {
		return isOneOf(method, "put", "patch", "delete") || (conceals && method == "GET")
	}
	return (conceals || r.refusesAll()) && slices.ContainsFunc(methods, isNamedByForms) && !slices.Contains(methods, "POST")
}

func (r *routeDraft) forwardsAllMethods() bool { return r.answer == "" && len(r.rt.Match.Methods) == 0 }

// letsPostEvade reports whether e would pass a POST to the nodes of r without the restrictions of r, if their paths overlap.
func (e *routeDraft) letsPostEvade(r *routeDraft) bool {
	sameNodes := r.answer != "" || (e.rt.PoolID == r.rt.PoolID && e.rt.Port == r.rt.Port)
	return sameNodes && sharedListeners(e, r) != listenerSet{} && !e.upholds(r) && unreachable.ConditionsOverlap(&e.rt.Match, &r.rt.Match)
}

func sharedListeners(a, b *routeDraft) listenerSet {
	return a.onListeners.without(a.onListeners.without(b.onListeners))
}

// findUnnamedPost returns one of the later routes that gets POSTs for pages of r, and lets them evade r. It returns nil if there is none.
func (c *orderCheck) findUnnamedPost(later *unreachable.Rivals, r *routeDraft) *routeDraft {
	patterns := unreachable.Patterns(&r.rt.Match)
	for k := range patterns {
		for rival := range later.Overlapping(&r.rt.Match, &patterns[k], r.rt.PoolID) {
			e := c.routes[rival.Route]
			getsOtherPath := r.rt.Rewrite != nil && e.rt.Rewrite == nil
			if getsOtherPath || !e.letsPostEvade(r) {
				continue
			}
			shared := patterns[k : k+1]
			switch unreachable.Relate(rival.Pattern, &patterns[k]) {
			case unreachable.Apart:
				continue
			case unreachable.Narrower:
				shared = []core.Pattern{*rival.Pattern}
			}
			if c.getsPosts(e, r, shared) {
				return e
			}
		}
	}
	return nil
}

// findRewrittenPost is like findUnnamedPost, for routes whose rewrite may lead to pages of r.
func (c *orderCheck) findRewrittenPost(rewriters []*routeDraft, r *routeDraft) *routeDraft {
	for _, e := range rewriters {
		if e.letsPostEvade(r) && c.getsPosts(e, r, e.rt.Match.Paths) {
			return e
		}
	}
	return nil
}

// decidesRewrittenPosts reports whether another route opens the POSTs for the pages of r on purpose, or restricts them in a way
// that also applies after a rewrite.
func (c *orderCheck) decidesRewrittenPosts(r *routeDraft) bool {
	posts := r.rt.Match
	posts.Methods = []string{"POST"}
	place, found := c.places[c.order.First(&posts)]
	first := c.routes[place]
	if route.Conceals(&first.rt) || first.answer != "" {
		return found && route.GuardsNodes(&first.rt) && restrictsSomePaths(first)
	}
	return found && len(first.rt.Match.Methods) > 0
}

// rewritersByRestriction returns, for each restriction of methods, the routes for all methods whose rewrite may lead to its pages.
func (c *orderCheck) rewritersByRestriction() map[*routeDraft][]*routeDraft {
	var drafts []*routeDraft
	var routes []*core.Route
	for _, r := range c.routes {
		if (r.forwardsAllMethods() && r.rt.Rewrite != nil) || (r.leavesOutPost() && r.rt.Rewrite == nil && !c.decidesRewrittenPosts(r)) {
			drafts = append(drafts, r)
			routes = append(routes, &r.rt)
		}
	}
	rewriters := map[*routeDraft][]*routeDraft{}
	for i, restrictions := range route.RestrictionsAfterRewrites(routes) {
		for _, j := range restrictions {
			rewriters[drafts[j]] = append(rewriters[drafts[j]], drafts[i])
		}
	}
	return rewriters
}

// getsPosts reports whether e gets some of the POSTs for the given paths that meet the other conditions of e and r.
func (c *orderCheck) getsPosts(e, r *routeDraft, paths []core.Pattern) bool {
	common := commonConditions(&r.rt.Match, &e.rt.Match)
	common.Paths = paths
	return !c.takesPosts(c.places[&e.rt], &common, commonHosts(e.rt.Match.Hosts, r.rt.Match.Hosts), sharedListeners(e, r), e.rt.PoolID)
}

// takesPosts reports whether routes before the index limit take all POSTs that otherwise meet m, for the given hosts and listeners.
// An open route that does not lead to pool leaves other spellings of its paths to later routes, and so does not count.
func (c *orderCheck) takesPosts(limit int, m *core.Match, hosts []string, listeners listenerSet, pool core.PoolID) bool {
	posts := *m
	posts.Methods = []string{"POST"}
	for _, host := range hosts {
		for from, left := 0, listeners; left != (listenerSet{}); {
			taker := c.firstRoute(from, left, &posts, host, func(int) bool { return true })
			if taker == nil || c.places[&taker.rt] >= limit {
				return false
			}
			leadsToPool := taker.answer == "" && taker.rt.PoolID == pool
			if leadsToPool || route.Conceals(&taker.rt) || !restrictsSomePaths(taker) {
				left = left.without(taker.onListeners)
			}
			from = c.places[&taker.rt] + 1
		}
	}
	return true
}
