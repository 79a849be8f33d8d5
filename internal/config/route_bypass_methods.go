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
	rewriters := c.rewritersByRestriction()
	for i, r := range slices.Backward(c.routes) {
		if r.forwardsAllMethods() {
			later.Add(i, &r.rt)
		}
		if !r.leavesOutPost() {
			continue
		}
		open := c.findUnnamedPost(&later, r)
		if open == nil {
			open = c.findRewrittenPost(rewriters[i], r)
		}
		if open != nil {
			fix := fmt.Sprintf("add POST to these methods; if the nodes ignore _method and X-HTTP-Method-Override, put a copy of %s with methods: POST before that route", open.at.path)
			d.fail(r.at, CodeBypass, fix, "the restriction does not hold: %s forwards a POST that names another method, as the forms of Rails and Laravel do", open.at.path)
		}
	}
}

// leavesOutPost reports whether r refuses requests for a method that a form can name, but does not match POST.
func (r *routeDraft) leavesOutPost() bool {
	methods := r.rt.Match.Methods
	isNamedByForms := func(method string) bool { return isOneOf(method, "get", "put", "patch", "delete") }
	refuses := r.refusesAll() || (r.answer == "" && route.Conceals(&r.rt))
	return refuses && slices.ContainsFunc(methods, isNamedByForms) && !slices.Contains(methods, "POST")
}

func (r *routeDraft) forwardsAllMethods() bool { return r.answer == "" && len(r.rt.Match.Methods) == 0 }

// letsPostEvade reports whether e would pass a POST to the nodes of r without the restrictions of r, if their paths overlap.
func (e *routeDraft) letsPostEvade(r *routeDraft) bool {
	sameNodes := r.answer != "" || (e.rt.PoolID == r.rt.PoolID && e.rt.Port == r.rt.Port)
	if !sameNodes || r.onListeners.without(e.onListeners) == r.onListeners {
		return false
	}
	withoutRates := *r
	withoutRates.rt.Rates = nil
	return !e.upholds(&withoutRates) && unreachable.ConditionsOverlap(&e.rt.Match, &r.rt.Match)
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
	if len(rewriters) == 0 {
		return nil
	}
	posts := r.rt.Match
	posts.Methods = []string{"POST"}
	if first := c.order.First(&posts); first != nil && (len(first.Match.Methods) > 0 || route.Conceals(first)) {
		return nil // that route also decides after a rewrite
	}
	for _, e := range rewriters {
		if e.letsPostEvade(r) && c.getsPosts(e, r, e.rt.Match.Paths) {
			return e
		}
	}
	return nil
}

// rewritersByRestriction returns, for each route, the routes for all methods to whose rewritten requests its restrictions may apply.
func (c *orderCheck) rewritersByRestriction() [][]*routeDraft {
	routes := make([]*core.Route, len(c.routes))
	for i, r := range c.routes {
		routes[i] = &r.rt
	}
	rewriters := make([][]*routeDraft, len(routes))
	for i, restrictions := range route.RestrictionsAfterRewrites(routes) {
		for _, j := range restrictions {
			if c.routes[i].forwardsAllMethods() && c.routes[j].leavesOutPost() {
				rewriters[j] = append(rewriters[j], c.routes[i])
			}
		}
	}
	return rewriters
}

// getsPosts reports whether e gets some of the POSTs for the given paths that meet the other conditions of e and r.
func (c *orderCheck) getsPosts(e, r *routeDraft, paths []core.Pattern) bool {
	posts := commonConditions(&r.rt.Match, &e.rt.Match)
	posts.Methods = []string{"POST"}
	posts.Paths = paths
	for _, host := range commonHosts(e.rt.Match.Hosts, r.rt.Match.Hosts) {
		left := r.onListeners.without(r.onListeners.without(e.onListeners))
		for from := 0; left != (listenerSet{}); {
			taker := c.firstRoute(from, left, &posts, host, func(int) bool { return true })
			if taker == nil || c.places[&taker.rt] >= c.places[&e.rt] {
				return true
			}
			leavesSpellings := restrictsSomePaths(taker) && !route.Conceals(&taker.rt) && taker.rt.PoolID != e.rt.PoolID
			if namesPost := len(taker.rt.Match.Methods) > 0; namesPost || !leavesSpellings {
				left = left.without(taker.onListeners)
			}
			from = c.places[&taker.rt] + 1
		}
	}
	return false
}
