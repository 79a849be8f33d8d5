package render

// This file applies restrictions to the path that a rewrite yields, as route.Match does.

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// maxRewriteGuards limits the pairs of a rewrite and a restriction on one listener, because each needs its own rules.
const maxRewriteGuards = 10_000

// stepsAfterRewrites returns, for each of l's routes, the ascending indexes of the routes that the result of its
// rewrite must be compared with: restrictions, and the open routes that are exceptions from them.
func (all *RuleErrors) stepsAfterRewrites(l *core.Listener) [][]int {
	if redirectsAll(l) {
		return make([][]int, len(l.Routes))
	}
	steps := route.RestrictionsAfterRewrites(l.Routes)
	pairs := 0
	for i, restrictions := range steps {
		pairs += len(restrictions)
		if pairs > maxRewriteGuards {
			all.add(l, l.Routes[i], "rewrite", "too many rewrites can lead to restricted paths; rewrite to fixed prefixes, or let Roost serve this listener")
			return make([][]int, len(l.Routes))
		}
		steps[i] = append(exceptionsFrom(l.Routes, restrictions, l.Routes[i].PoolID), restrictions...)
		slices.Sort(steps[i])
	}
	return steps
}

// exceptionsFrom returns the indexes of the open routes of a pool that precede one of the restrictions, and lie within it.
func exceptionsFrom(routes []*core.Route, restrictions []int, pool core.PoolID) (exceptions []int) {
	if len(restrictions) == 0 {
		return nil
	}
	for j, r := range routes[:restrictions[len(restrictions)-1]] {
		if route.Restricts(r) || r.Reply != nil || r.Rewrite != nil || r.PoolID != pool || len(r.Match.Paths) == 0 {
			continue
		}
		if slices.ContainsFunc(restrictions, func(k int) bool { return k > j && route.Resembles(&routes[k].Match, pathOf(&r.Match).Text) }) {
			exceptions = append(exceptions, j)
		}
	}
	return exceptions
}

// guardRewritten writes the rules that check the new path of the route with the given number.
func (h *haproxy) guardRewritten(l *core.Listener, number int, steps []int, matches []haproxyMatch) {
	for _, j := range steps {
		r := l.Routes[j]
		m := &matches[j]
		if !m.ok {
			continue
		}
		when := routedTo(number) + " !{ var(txn.roost_excepted) -m found }" + m.host
		h.rejectAmbiguousInputs(r, when)
		when += m.rest
		switch {
		case route.Restricts(r):
			status := uint16(403)
			if r.Reply != nil {
				status = r.Reply.Status
			} else {
				when += " !" + h.allowList(l, r)
			}
			h.comment("\t", "route %s also refuses the results of this rewrite", r.Name)
			exprs, _ := resemblingPaths(&r.Match)
			h.whenResembles(fmt.Sprintf("\thttp-request return status %d if%s", status, when), exprs)
		case !readsForwardingField(r):
			h.line("\thttp-request set-var(txn.roost_excepted) int(1) if%s { path -m reg '%s' }", when, exactPath(&r.Match))
		}
	}
}

// rewrittenTarget holds the new path, in the guards of an nginx server. It is empty for the requests of other routes.
const rewrittenTarget = "$roost_rewritten"

// findRewritten returns the directives that set rewrittenTarget, or "" if r's rewrite cannot be rendered.
func (n *nginx) findRewritten(r *core.Route) string {
	t, ok := simpleTarget(r.Rewrite, &r.Match)
	if !ok {
		return ""
	}
	set := fmt.Sprintf("set %s %s;", rewrittenTarget, n.targetText(t))
	if len(r.Match.Paths) == 0 {
		return "\t" + set + "\n"
	}
	return fmt.Sprintf("\tset %s \"\";\n\tif ($request_uri ~ \"%s\") { %s }\n", rewrittenTarget, nginxSource(t), set)
}

// stepAfterRewrite returns the directives by which r restricts rewrittenTarget or, if it is open, ends its checks.
func (n *nginx) stepAfterRewrite(l *core.Listener, r *core.Route) string {
	if hasConditions(&r.Match) && !isClientBlock(r) { // for a restriction, route has reported an error
		return ""
	}
	if !route.Restricts(r) {
		return fmt.Sprintf("\tif (%s ~ \"%s\") { set %[1]s \"\"; }\n", rewrittenTarget, exactPath(&r.Match))
	}
	exprs, _ := resemblingPaths(&r.Match)
	var b strings.Builder
	if hasBasicAuth(r) {
		b.WriteString(n.authGuard(l, r, rewrittenTarget, exprs))
	}
	switch {
	case isClientBlock(r):
		b.WriteString(refuseResembling(rewrittenTarget, exprs, n.clientVariable(l, r, matchClient, r.Match.Clients, 1), fmt.Sprintf("return %d;", r.Reply.Status)))
	case r.Reply != nil:
		b.WriteString(refuseResembling(rewrittenTarget, exprs, "", fmt.Sprintf("return %d;", r.Reply.Status)))
	case r.Allow != nil:
		b.WriteString(refuseResembling(rewrittenTarget, exprs, n.outside(l, r), "return 403;"))
	}
	return b.String()
}
