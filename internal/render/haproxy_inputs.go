package render

// This file refuses requests in which a node may read another value for a parameter or header than HAProxy, as
// route.FindAmbiguousInput does. It refuses more: any repetition counts, on every route up to the last restriction.

import (
	"strings"

	"roost/internal/core"
)

// rejectAmbiguousInputs writes the rules for the conditions of a route that has a restriction, or precedes one.
func (h *haproxy) rejectAmbiguousInputs(r *core.Route, m *haproxyMatch) {
	if readsForwardingField(r) { // such a route is no exception from a restriction, and cannot have one
		return
	}
	exprs, _ := resemblingPaths(&r.Match)
	reject := func(condition string) {
		h.whenResembles("\thttp-request return status 400 if"+unrouted+notExempt+m.host+" "+condition, exprs)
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
	const underscore = `(?:[_.+\x5b]|%(?:5f|2e|2b|20|5b))`
	var parts []string
	for part := range strings.SplitSeq(strings.ReplaceAll(name, ".", "_"), "_") {
		parts = append(parts, encodings(part, "%", true))
	}
	return `(?i:(?:[+]|%20)*+` + strings.Join(parts, underscore) + `(?=[=&;]|$|%00|(?:\x5b|%5b)(?:\x5d|%5d)))`
}
