package route

// Three predicates classify the restrictions of a route, whoever its client is:
//
//	the route has                     Restricts   Conceals   GuardsNodes
//	allow or auth, and a pool         yes         yes        yes
//	respond with 401, 403 or 404      yes         yes        yes
//	allow or auth, and no pool        yes         yes        no
//	rate, and a pool                  yes         no         yes
//	respond with another error        yes         no         no
//	the mark for a public route       yes         no         no
//
// Restricts is the manual's term: the route's rules also apply to other spellings of its paths. A route that Conceals
// keeps its pages from strangers, so it also covers the paths below them and a final extension, and a doubt about it is
// an error. A route that GuardsNodes restricts requests that nodes would serve, so no other route may take them by accident.

import (
	"slices"

	"roost/internal/core"
)

// Restricts reports whether the route has a restriction of any kind.
func Restricts(rt *core.Route) bool {
	return rt.Rates != nil || rt.Auth != nil || rt.Allow != nil || refusesAll(rt)
}

// Conceals reports whether the route is meant to keep its pages from strangers. A response such as 405 or 410 only
// describes the requests that it matches.
func Conceals(rt *core.Route) bool {
	return rt.Auth != nil || (rt.Allow != nil && !admitsAll(rt.Allow)) || hasStatus(rt, 401, 403, 404)
}

// GuardsNodes reports whether the route restricts requests that would otherwise reach nodes, and not only its own response.
func GuardsNodes(rt *core.Route) bool {
	if rt.Reply != nil {
		return refusesAll(rt) && Conceals(rt)
	}
	return Conceals(rt) || rt.Rates != nil
}

// IsMarkedPublic reports whether the route has an allow list only to state that it is open on purpose.
func IsMarkedPublic(rt *core.Route) bool {
	return rt.Allow != nil && admitsAll(rt.Allow) && rt.Auth == nil
}

// admitsAll ignores IPv6, because a list with all of IPv4 keeps no stranger out.
func admitsAll(allow core.Networks) bool {
	return len(allow) > 0 && allow[0].Bits() == 0 && allow[0].Addr().Is4()
}

func hasStatus(rt *core.Route, statuses ...uint16) bool {
	return rt.Reply != nil && slices.Contains(statuses, rt.Reply.Status)
}

func refusesAll(rt *core.Route) bool { return rt.Reply != nil && rt.Reply.Status >= 400 }
