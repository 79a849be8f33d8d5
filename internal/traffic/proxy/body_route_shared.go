package proxy

// Before a body that selects the route is held, the restrictions that all possible routes share apply.
// They can only refuse a request early: its own route still applies all of its rules afterwards, and
// skips only the check that has passed.

import (
	"math"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/rate"
	"roost/internal/traffic/route"
)

// sharedRules records the rate limit and the check that apply to a request before its body has selected the route.
type sharedRules struct {
	charged     *core.Route // the route whose limits by client have counted the request, or nil
	onlyRoute   bool        // no other route is possible
	provisional bool        // Record.Route stands in for the request's route during the shared check
}

// applyShared applies the shared rate limits, and begins the shared check.
func (x *Exchange) applyShared(s *core.Snapshot) (reply LocalReply, ok bool) {
	if !x.listener.Settings.Restricted || x.mustRedirect() { // the redirect is one possible outcome
		return LocalReply{}, true
	}
	var routes []*core.Route
	if x.Env != nil {
		routes = x.Env.covering[:0]
		defer func() { x.Env.covering = routes }()
	}
	routes = route.AppendPossible(routes, x.listener, &x.Request)
	defer clear(routes)
	if len(routes) == 0 {
		return LocalReply{}, true
	}
	rt, limited := x.leastLimited(routes)
	needsAuth := !slices.ContainsFunc(routes, func(other *core.Route) bool { return !sharesCheck(rt, other) })
	if !limited && !needsAuth {
		return LocalReply{}, true
	}
	if x.auth == nil {
		x.auth = new(authentication)
	}
	x.auth.shared.onlyRoute = len(routes) == 1
	x.auth.shared.provisional = true
	route.SetCaptures(rt, &x.Request)
	x.Record.Route = rt
	if limited {
		if reply, ok = x.limitClient(); !ok {
			return reply, false
		}
		x.auth.shared.charged = rt
	}
	if needsAuth {
		x.stripFields(rt.Reserved)
		return x.requireAuth(s, rt)
	}
	x.sharedPassed()
	return LocalReply{}, true
}

// sharesCheck reports whether both routes need a check, and would present the same request to it.
func sharesCheck(a, b *core.Route) bool {
	return a.Auth != nil && b.Auth != nil && a.Auth.SameCheck(b.Auth) &&
		(a.Auth.IsBasic() || (a.Rewrite == nil && b.Rewrite == nil && slices.Equal(a.Reserved, b.Reserved)))
}

// leastLimited returns the route that admits the client soonest, and of those the one with the highest
// rate. limited is false if some route has no limit by client.
func (x *Exchange) leastLimited(routes []*core.Route) (best *core.Route, limited bool) {
	var leastWait, leastCost time.Duration = math.MaxInt64, 0
	for _, rt := range routes {
		i := slices.IndexFunc(rt.Rates, func(r core.Rate) bool { return !r.ByKey })
		if i < 0 || x.Rates == nil || x.Rates.Limiter == nil {
			return routes[0], false
		}
		wait := x.Rates.Limiter.Wait(rt, false, rate.Client(x.Request.Client), *x.Rates.Now)
		if wait < leastWait || (wait == leastWait && rt.Rates[i].Cost < leastCost) {
			best = rt
			leastWait = wait
			leastCost = rt.Rates[i].Cost
		}
	}
	return best, true
}

// sharedPassed lets the request wait for its body. If several routes are possible, only a failed login
// stays counted, because uploads for one route must not use up the limit of another.
func (x *Exchange) sharedPassed() {
	x.auth.shared.provisional = false
	x.Record.Route = nil
	if !x.auth.shared.onlyRoute {
		x.refundShared()
	}
}

func (x *Exchange) refundShared() {
	if x.auth != nil && x.auth.shared.charged != nil {
		x.Rates.Limiter.Refund(x.auth.shared.charged, false, rate.Client(x.Request.Client), *x.Rates.Now)
		x.auth.shared.charged = nil
	}
}
