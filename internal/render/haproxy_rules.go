package render

// This file renders the rules by which a route restricts, answers or rewrites requests in HAProxy.

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// Conditions on the variables of a request.
const (
	unrouted   = " !{ var(txn.roost_route) -m found }"
	notExempt  = " !{ var(txn.roost_exempt) -m found }"
	isClear    = " { var(txn.roost_scheme) -m str http }"
	isNotClear = " { var(txn.roost_scheme) -m str https }"
)

// clientVariable holds the result of findClient.
const clientVariable = "txn.roost_from"

func routedTo(number int) string { return fmt.Sprintf(" { var(txn.roost_route) -m int %d }", number) }

// maxHops is the longest chain of trusted proxies that is followed. HAProxy has no loops, and finds
// only the last ten values of a field.
const maxHops = 8

// withoutPort converts 192.0.2.1:80 and [2001:db8::1]:80 to addresses. Some proxies write them so.
const withoutPort = `regsub("^(?:([0-9.]+)|\[(.*)\])(?::[0-9]+)?$","\1\2")`

// findClient stores the client's address in txn.roost_from. Like Roost, it takes the last address in
// X-Forwarded-For that is not a trusted proxy's. An invalid address is in no network.
func (h *haproxy) findClient(l *core.Listener) {
	h.line("\thttp-request set-var(txn.roost_from) src")
	if len(l.Settings.Trust) == 0 {
		return
	}
	for _, from := range l.Settings.Trust {
		h.line("\tacl from_proxy var(txn.roost_from) -m ip -- %s", from)
	}
	for hop := 1; hop <= maxHops; hop++ {
		h.line("\thttp-request set-var(txn.roost_from) 'req.hdr(x-forwarded-for,-%d),%s' if from_proxy", hop, withoutPort)
	}
	h.line("\thttp-request set-var(txn.roost_from) str(unknown) if from_proxy { req.hdr_cnt(x-forwarded-for) gt %d }", maxHops)
}

// rejectAmbiguous rejects the hosts and targets that Roost's parser rejects, and that a node could
// read differently than the guards do.
func (h *haproxy) rejectAmbiguous() {
	h.line(`	http-request return status 400 unless { url -i -m reg '^(/|https?://[^/?]*(/|$)|[*]$)' }`)
	h.line(`	http-request return status 400 if { req.fhdr(host) -i -m reg '^(?!([a-z0-9._-]*|\[[0-9a-f:.]+\])(:[0-9]*)?$)' }`)
}

// guards writes the rules that select a restricting route for a refused client, in any spelling of
// its path. They precede the routing, which sees only the decoded path. matches holds the conditions
// of each route.
func (h *haproxy) guards(l *core.Listener, matches []haproxyMatch) {
	last := -1
	for i, r := range l.Routes {
		if matches[i].ok && route.Restricts(r) {
			last = i
		}
	}
	for i, r := range l.Routes[:last+1] {
		m := &matches[i]
		if !m.ok {
			continue
		}
		if decidesRestriction(l.Routes[i:]) {
			h.rejectAmbiguousInputs(r, unrouted+notExempt+m.host)
		}
		if route.Restricts(r) {
			h.guard(l, i+1, m)
		}
		if i < last && !readsForwardingField(r) {
			exact := ""
			if expr := exactPath(&r.Match); expr != "" {
				exact = " { path -m reg '" + expr + "' }"
			}
			h.line("\thttp-request set-var(txn.roost_exempt) int(1) if%s", notExempt+m.scheme+m.host+m.path+m.rest+exact)
		}
	}
}

func (h *haproxy) guard(l *core.Listener, number int, m *haproxyMatch) {
	r := l.Routes[number-1]
	exprs, ok := resemblingPaths(&r.Match)
	switch {
	case !ok:
		h.broken.omit(r, unusualPath)
	case readsForwardingField(r):
		h.broken.omit(r, "it matches a forwarding header, which HAProxy changes before it selects a route")
	}
	h.comment("\t", "route %s refuses these paths in any spelling", r.Name)
	rule := fmt.Sprintf("\thttp-request set-var(txn.roost_route) int(%d) if%s%s%s%s", number, unrouted, notExempt, m.host, m.rest)
	if r.Reply == nil || r.Reply.Status < 400 {
		rule += " !" + h.allowList(l, r)
	}
	h.whenResembles(rule, exprs)
}

// whenResembles writes a rule with a further condition for each result of resemblingPaths.
func (h *haproxy) whenResembles(rule string, exprs []string) {
	if exprs == nil {
		h.line("%s", rule)
	}
	for _, expr := range exprs { // negated twice, so that an error of the regex library refuses the request
		h.line("%s !{ path -m reg '^(?!%s)' }", rule, expr)
	}
}

func readsForwardingField(r *core.Route) bool {
	return slices.ContainsFunc(r.Match.Fields, func(f core.FieldMatch) bool {
		name := dashed(f.Name)
		return name == "forwarded" || name == "x-real-ip" || strings.HasPrefix(name, "x-forwarded-")
	})
}

// allowList returns the name of the ACL for the clients that r allows, and defines it on first use.
func (h *haproxy) allowList(l *core.Listener, r *core.Route) string {
	if why := unknownClient(l); why != "" {
		h.broken.add(l, r, "allow", why)
	}
	networks := fmt.Sprint(r.Allow)
	if h.allowLists[networks] == "" {
		name := fmt.Sprintf("allowed_%d", len(h.allowLists)+1)
		h.allowLists[networks] = name
		admissionACL(&h.writer, name, l, r.Allow)
	}
	return h.allowLists[networks]
}

// selectByRawPath selects a route for the requests that its decoded path misses, such as /p/a%2Fb for
// /p/{pad}. A later route would forward them without the route's rewrite or header rules.
func (h *haproxy) selectByRawPath(number int, r *core.Route, m *haproxyMatch) {
	if m.path == "" || r.Reply != nil || (r.Rewrite == nil && mandatoryHeaders(&r.Headers) == "") {
		return
	}
	expr, _ := undecodedPath(&r.Match) // HAProxy accepts long lines
	h.line("\thttp-request set-var(txn.roost_route) int(%d) if%s { path -m reg '%s' }", number, unrouted+m.scheme+m.host+m.rest, expr)
}

// answer writes the rules by which a selected route responds itself.
func (h *haproxy) answer(l *core.Listener, number int, r *core.Route) {
	when := routedTo(number)
	if hasRoutesBeforeRedirect(l) && !r.NamesListener && route.Restricts(r) {
		h.line("\t%s if%s%s", haproxyRedirect(l), when, isClear)
	}
	if r.Allow != nil {
		allowed := h.allowList(l, r)
		h.line("\thttp-request return status 403 if%s !%s", when, allowed)
	} else if r.Match.Clients != nil && (r.Reply == nil || r.Reply.Status < 400) {
		name := fmt.Sprintf("admitted_%d", number)
		admissionACL(&h.writer, name, l, r.Match.Clients)
		h.line("\thttp-request return status 403 if%s !%s", when, name)
	}
	reply := r.Reply
	switch {
	case reply == nil:
	case reply.Location != nil:
		t, ok := simpleTarget(reply.Location, &r.Match)
		if !ok {
			h.note("\t", declinedRedirect, r.Name)
			h.line("\thttp-request return status 503 if%s", when)
			return
		}
		location := h.target(t, when)
		h.line("\thttp-request set-var(txn.roost_query) pathq,regsub(^[^?]*,) if%s", when)
		h.line("\thttp-request redirect code %d location %s%%[var(txn.roost_query)] if%s", reply.Status, location, when)
	case reply.Body == "":
		h.line("\thttp-request return status %d if%s", reply.Status, when)
	case len(reply.Body) > maxToken || strings.Contains(reply.Body, "\x00"):
		h.line("\thttp-request return status %d if%s", declineBody(&h.writer, "\t", r), when)
	default:
		h.line("\thttp-request return status %d content-type \"%s\" string \"%s\" if%s", reply.Status, haproxyEscape(reply.Type), haproxyEscape(reply.Body), when)
	}
}

func (h *haproxy) rewrite(number int, r *core.Route) {
	t, ok := simpleTarget(r.Rewrite, &r.Match)
	if !ok {
		h.broken.add(nil, r, "rewrite", complexTarget)
		return
	}
	path := h.target(t, routedTo(number))
	if expr := prefixWithoutSlash(r); expr != "" {
		when := routedTo(number) + " { method GET HEAD } !{ req.fhdr(upgrade) -m found } { path -m reg '^" + expr + "$' }"
		h.line("\thttp-request set-var(txn.roost_query) pathq,regsub(^[^?]*,) if%s", when)
		h.line("\thttp-request redirect code 307 location %%[path]/%%[var(txn.roost_query)] if%s", when)
	}
	h.line("\thttp-request set-path %s if%s", path, routedTo(number))
}

// target writes the rules that take the raw path apart, and returns t as a format string.
func (h *haproxy) target(t *target, when string) string {
	if len(t.match.Paths) > 0 {
		h.line("\thttp-request return status 400 if%s !{ path -m reg '%s' }", when, t.source(func(_ int, expr string) string { return expr }))
	}
	return t.text(func(p targetPart) string {
		switch p.from {
		case core.FromLiteral:
			return strings.ReplaceAll(p.text, "%", "%%")
		case core.FromCapture:
			return fmt.Sprintf("%%[path,field(%d,/)]", p.segment+2)
		case core.FromRest:
			prefix := strings.Repeat("/[^/]*", p.segment)
			if p.bare {
				prefix += "/?"
			}
			if prefix == "" {
				return "%[path]"
			}
			h.line("\thttp-request set-var(txn.roost_rest) path,regsub(^%s,) if%s", prefix, when)
			return "%[var(txn.roost_rest)]"
		}
		if p.withPort {
			return "%[req.fhdr(host)]"
		}
		text, _ := haproxyValuePart(&core.KeyOp{From: p.from})
		return text
	})
}
