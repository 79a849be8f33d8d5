package render

// This file renders the rules by which a route restricts, answers or rewrites requests in nginx.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// nginxRoute holds the directives of a route. They are repeated in each server that has the route.
type nginxRoute struct {
	location string // "" if the route is left out
	// guard refuses the route's paths in all spellings. It runs before nginx selects a location,
	// because a location sees only the normalized path.
	guard   string
	refusal string // the internal location to which guard sends requests, if it needs one
	exempt  string // skips the guards of later routes; "" if the location is not exactly the route

	// These check the result of the route's rewrite; see rewritten.go.
	findRewritten string
	afterRewrite  []rewriteStep
}

// rewriteStep holds the directives by which the route with the given index checks a rewritten path.
type rewriteStep struct {
	index      int
	directives string
}

// guardIn returns the guard of r in a server whose routes have the given indexes, which ascend.
func (r *nginxRoute) guardIn(indexes []int) string {
	var steps strings.Builder
	for _, step := range r.afterRewrite {
		if _, found := slices.BinarySearch(indexes, step.index); found {
			steps.WriteString(step.directives)
		}
	}
	if steps.Len() == 0 || r.findRewritten == "" {
		return r.guard
	}
	return r.guard + r.findRewritten + steps.String()
}

const skipGuards = "\tbreak;\n"

// writeGuards writes the guards of a server's routes, and the exemptions that precede them.
func (n *nginx) writeGuards(routes []nginxRoute, indexes []int) {
	var exemptions, refusals strings.Builder
	for _, i := range indexes {
		r := &routes[i]
		if guard := r.guardIn(indexes); guard != "" {
			n.servers.WriteString(exemptions.String() + guard)
			exemptions.Reset()
			refusals.WriteString(r.refusal)
		}
		if r.exempt == skipGuards {
			break
		}
		exemptions.WriteString(r.exempt)
	}
	n.servers.WriteString(refusals.String())
}

// sameHost returns a directive that rejects a request whose target names another host than its Host
// field. nginx would select the server by the former, and send the latter to the node.
func (n *nginx) sameHost() string {
	if !n.comparesHosts {
		n.comparesHosts = true
		n.servers.line(`map "$host $http_host" $roost_other_host { default 1; "~*^([^ ]*) (\1[.]?(:[0-9]*)?)?$" 0; }`)
	}
	return "\tif ($roost_other_host) { return 400; }\n"
}

// route converts the route at the given index of l.
func (n *nginx) route(l *core.Listener, index int) (out nginxRoute) {
	r := l.Routes[index]
	blocked := ""
	if isClientBlock(r) { // it becomes a guard without a location, which would take all clients
		blocked = n.clientVariable(l, r, matchClient, r.Match.Clients, 1)
		anyClient := *r
		anyClient.Match.Clients = nil
		r = &anyClient
	}
	redirected := isClearOnly(l) && !r.NamesListener
	if !redirected {
		out.location = n.location(l, index, r)
	}
	_, isPlainPath := pathRegexp(&r.Match, func(_ int, what string) string { return what })
	if out.location != "" && !hasConditions(&r.Match) {
		out.exempt = skipGuards
		if expr := exactPath(&r.Match); expr != "" {
			out.exempt = fmt.Sprintf("\tif ($request_uri ~ \"%s\") { break; }\n", expr)
		}
	}
	if out.location != "" && r.Reply == nil && (r.Rewrite != nil || mandatoryHeaders(&r.Headers) != "") {
		out.guard = n.keepInLocation(r)
	}
	if !route.Restricts(r) {
		return out
	}
	exprs, ok := resemblingPaths(&r.Match)
	switch {
	case hasConditions(&r.Match):
		n.broken.omit(r, onlyHostAndPath)
		return out
	case !ok || !isPlainPath:
		n.broken.omit(r, unusualPath)
		return out
	}
	if hasBasicAuth(r) {
		out.guard = n.authGuard(l, r, "$request_uri", exprs) + out.guard
	}
	if r.Allow == nil && (r.Reply == nil || r.Reply.Status < 400) {
		return out
	}
	b := &writer{notes: n.servers.notes}
	b.comment("\t", "route %s refuses these paths in any spelling", r.Name)
	refused := blocked
	action := "return 403;"
	if r.Reply == nil || r.Reply.Status < 400 {
		refused = n.outside(l, r)
	} else if !redirected {
		path := fmt.Sprintf("/%s/%d", MarkHost, index)
		action = "rewrite ^ " + path + " last;"
		out.refusal = "\tlocation = " + path + " {\n\t\tinternal;\n" + out.location[strings.IndexByte(out.location, '\n')+1:]
	}
	if redirected {
		action = httpsRedirect(l)
	}
	if blocked != "" {
		out.location = ""
		out.exempt = ""
	}
	if exprs == nil && refused == "" {
		out.exempt = skipGuards // no request gets further
	}
	out.guard = b.String() + refuseResembling("$request_uri", exprs, refused, action) + out.guard
	return out
}

// refuseResembling returns the directives that take an action if the variable subject matches one of the results of
// resemblingPaths. If the variable refused is given, it must be 1 too.
func refuseResembling(subject string, exprs []string, refused, action string) string {
	b := &writer{}
	prefix := "^"
	switch {
	case exprs == nil && refused == "":
		b.line("	%s", action)
	case exprs == nil:
		b.line("	if (%s) { %s }", refused, action)
	case refused != "":
		b.line("	set $roost_guarded %s%s;", refused, subject)
		subject = "$roost_guarded"
		prefix = "^1"
	}
	for _, expr := range exprs {
		b.line("	if (%s ~ \"%s%s\") { %s }", subject, prefix, expr, action)
	}
	return b.String()
}

// isClientBlock reports whether r refuses some clients, and has no other condition than host and path.
func isClientBlock(r *core.Route) bool {
	others := r.Match
	others.Clients = nil
	return r.Match.Clients != nil && r.Reply != nil && r.Reply.Status >= 400 && !hasConditions(&others)
}

// keepInLocation returns directives that reject the requests of r that its location misses, such as
// /p/a%2Fb for /p/{pad}. A later route would forward them without r's rewrite or header rules.
func (n *nginx) keepInLocation(r *core.Route) string {
	if !slices.ContainsFunc(pathOf(&r.Match).Segments, func(s core.Segment) bool { return s.Capture >= 0 }) {
		return ""
	}
	decoded, _ := pathRegexp(&r.Match, func(_ int, what string) string { return what })
	raw, ok := undecodedPath(&r.Match)
	if !ok {
		n.broken.omit(r, unusualPath)
	}
	b := &writer{}
	b.line("\tset $roost_missed 0;")
	b.line("\tif ($request_uri ~ \"%s\") { set $roost_missed 1; }", raw)
	b.line("\tif ($uri ~ \"%s\") { set $roost_missed 0; }", decoded)
	b.line("\tif ($roost_missed) { return 400; }")
	return b.String()
}

// isClearOnly reports whether l serves only the routes that precede its redirect to HTTPS.
func isClearOnly(l *core.Listener) bool {
	return hasRoutesBeforeRedirect(l) && len(l.Settings.Trust) == 0
}

// outside returns a variable that is 1 for the clients that r does not allow, and otherwise 0.
func (n *nginx) outside(l *core.Listener, r *core.Route) string {
	client := n.clientVariable(l, r, "allow", r.Allow, 0)
	private := n.clientVariable(l, r, "allow", core.PrivateNetworks(), 1)
	return n.variable("map "+client+private+n.namesStranger(l, r.Allow), "\tdefault 1;\n\t01000 0;\n\t~^00 0;\n") // a public client may name any other
}

// clientVariable returns a variable for a setting of r. It has the value inside, 0 or 1, for the clients in
// networks, and the other value for all others.
func (n *nginx) clientVariable(l *core.Listener, r *core.Route, setting string, networks core.Networks, inside int) string {
	if why := unknownClient(l); why != "" {
		n.broken.add(l, r, setting, why)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "\tdefault %d;\n", 1-inside)
	if l.Settings.ProxyProtocol { // realip stops at the PROXY header, whose client may be a proxy too
		for _, from := range l.Settings.Trust {
			fmt.Fprintf(&b, "\tproxy %s;\n", from)
		}
		b.WriteString("\tproxy_recursive;\n")
	}
	for _, from := range networks {
		fmt.Fprintf(&b, "\t%s %d;\n", from, inside)
	}
	if strings.HasPrefix(l.Address, "unix:") { // geo uses this address for clients without one
		fmt.Fprintf(&b, "\t255.255.255.255 %d;\n", 1-inside)
	}
	return n.variable("geo", b.String())
}

// variable returns the variable of a geo or map block with the given start and entries, and writes the block on first use.
func (n *nginx) variable(start, entries string) string {
	if n.allowLists[start+entries] == "" {
		name := fmt.Sprintf("$roost_refused_%d", len(n.allowLists)+1)
		n.allowLists[start+entries] = name
		n.servers.line("%s %s {\n%s}", start, name, entries)
	}
	return n.allowLists[start+entries]
}

// reply writes the response of a route without a pool.
func (n *nginx) reply(b *writer, r *core.Route, headers nginxHeaders) {
	reply := r.Reply
	contentType, _ := n.escape(reply.Type)
	contentType = `"` + contentType + `"`
	if i := slices.IndexFunc(headers.add, func(e headerEdit) bool { return dashed(e.name) == "content-type" }); i >= 0 {
		contentType = headers.add[i].value
		headers.add = withoutField(headers.add, "content-type")
	}
	b.WriteString(headers.responseDirectives("\t\t"))
	if reply.Location != nil {
		t, ok := simpleTarget(reply.Location, &r.Match)
		if !ok {
			b.note("\t\t", declinedRedirect, r.Name)
			b.line("\t\treturn 503;")
			return
		}
		location := n.target(b, t)
		b.line("\t\tabsolute_redirect off;\n\t\treturn %d %s;", reply.Status, location)
		return
	}
	body, ok := n.escape(reply.Body)
	switch {
	case !ok || len(body) > maxToken || strings.Contains(contentType, "$"):
		b.line("\t\treturn %d;", declineBody(b, "\t\t", r))
	case body == "":
		b.line("\t\treturn %d;", reply.Status)
	default:
		b.line("\t\ttypes {}\n\t\tdefault_type %s;\n\t\treturn %d \"%s\";", contentType, reply.Status, body)
	}
}

// addSlash writes the redirect from the prefix that r's rewrite removes to the same path with a slash.
func (n *nginx) addSlash(b *writer, r *core.Route) {
	if expr := prefixWithoutSlash(r); expr != "" {
		b.line("\t\tabsolute_redirect off;")
		b.line("\t\tset $roost_request \"$request_method $http_upgrade $request_uri\";")
		b.line("\t\tif ($roost_request ~ \"^(?:GET|HEAD)  (?<roost_prefix>%s)(?![^?])[^ ]*$\") { return 307 $roost_prefix/$is_args$args; }", expr)
	}
}

// target writes the directive that takes the raw path apart, and returns the text of t.
func (n *nginx) target(b *writer, t *target) string {
	if len(t.match.Paths) > 0 {
		b.line("\t\tif ($request_uri !~ \"%s\") { return 400; }", nginxSource(t))
	}
	return n.targetText(t) + "$is_args$args"
}

// nginxSource returns an expression that captures the parts of the raw path for targetText.
func nginxSource(t *target) string {
	return t.source(func(segment int, expr string) string { return fmt.Sprintf("(?<roost_raw_%d>%s)", segment, expr) })
}

func (n *nginx) targetText(t *target) string {
	return t.text(func(p targetPart) string {
		if p.from == core.FromCapture || p.from == core.FromRest {
			return fmt.Sprintf("${roost_raw_%d}", p.segment)
		}
		if p.withPort {
			return "${http_host}"
		}
		variable := map[core.KeySource]string{core.FromScheme: n.scheme, core.FromHost: "${host}"}
		return cmp.Or(variable[p.from], p.text)
	})
}
