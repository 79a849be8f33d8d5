package render

// This file refuses requests in which a node may read another value for a parameter or header than HAProxy, as
// route.FindAmbiguousInput does. It refuses more: any repetition counts.

import (
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// decidesRestriction reports whether the first of routes has conditions on parameters or headers, and it or a later route
// may restrict its paths.
func decidesRestriction(routes []*core.Route) bool {
	own := pathOf(&routes[0].Match).Segments
	restrictsOwn := func(r *core.Route) bool {
		other := pathOf(&r.Match).Segments
		isNamed := func(pattern []core.Segment) bool {
			return len(pattern) > 0 && pattern[0].Literal != "" && !pattern[0].Choice
		}
		name := func(pattern []core.Segment) string { return strings.Split(pattern[0].Literal, ".")[0] }
		return route.Restricts(r) && (!isNamed(own) || !isNamed(other) || strings.EqualFold(name(own), name(other)))
	}
	return len(routes[0].Match.Query)+len(routes[0].Match.Fields) > 0 && slices.ContainsFunc(routes, restrictsOwn)
}

// rejectAmbiguousInputs writes the rules for the conditions of r. They apply to the requests for its paths that meet when.
func (h *haproxy) rejectAmbiguousInputs(r *core.Route, when string) {
	if readsForwardingField(r) { // such a route is no exception from a restriction, and cannot have one
		return
	}
	exprs, _ := resemblingPaths(&r.Match)
	reject := func(condition string) {
		h.whenResembles("\thttp-request return status 400 if"+when+" "+condition, exprs)
	}
	for _, p := range r.Match.Query {
		spelled := "(?:^|[&;])" + paramSpellings(p.Name)
		plain := "(?:^|&)" + encodings(p.Name, "%", false) + "(?:=[^&;]*)?(?:&|$)"
		harmless := "(?!.*?" + spelled + ")|(?=.*?" + plain + ")"
		if p.Exact != "" {
			harmless += "(?!(?>.*?" + spelled + ").*?" + spelled + ")"
		}
		reject("{ query -m found } !{ query -m reg '^(?:" + harmless + ")' }") // negated, so that an error of the regex library refuses the request
	}
	for _, f := range r.Match.Fields {
		if f.Exact != "" {
			reject("{ req.fhdr_cnt(" + f.Name + ") gt 1 }")
		}
		if spellings := strings.NewReplacer("-", "[^a-z0-9,]", "_", "[^a-z0-9,]").Replace(f.Name); spellings != f.Name {
			reject("{ req.hdr_names -i -m reg '(?:^|,)(?!" + f.Name + "(?:,|$))" + spellings + "(?:,|$)' }")
		}
	}
}

// paramSpellings returns an expression for the raw names that some server takes for a plain name.
func paramSpellings(name string) string {
	const bracket = `(?:[\x5b\x5d]|%5[bd])`
	const underscore = `(?:[_.+]|%(?:5f|2e|2b|20)|` + bracket + `++)`
	var parts []string
	for part := range strings.SplitSeq(strings.ReplaceAll(name, ".", "_"), "_") {
		parts = append(parts, encodings(part, "%", true))
	}
	return `(?i:(?:[+]|%20|` + bracket + `)*+` + strings.Join(parts, underscore) + `(?=[=&;]|$|%00|` + bracket + `))`
}
