package config

// This file generates files with restrictions, and checks that no stranger passes one in a file that loads. The model
// describes paths by regular expressions of its own, and reads requests as lenient servers do.

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/seedtest"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/route"
)

// modelPath is a condition on the path, with the paths that it matches and those that it restricts.
type modelPath struct {
	yaml               string
	matches, restricts *regexp.Regexp
}

func modelPaths() (all []*modelPath) {
	for _, p := range [][3]string{
		{"", `^/`, `^/`},
		{"path: /a", `^/a$`, `^/a(/|$)`},
		{"path: /a/", `^/a/$`, `^/a(/|$)`},
		{"path: /a/*", `^/a(/|$)`, `^/a(/|$)`},
		{"path: /a/b", `^/a/b$`, `^/a/b(/|$)`},
		{"path: '/a/{x}'", `^/a/[^/]+$`, `^/a/[^/]+(/|$)`},
		{"path: '/{x}/b'", `^/[^/]+/b$`, `^/[^/]+/b(/|$)`},
		{"path: '/{x}'", `^/[^/]+$`, `^/[^/]+$`},
		{"path: '/(a|b)/t.php'", `^/[ab]/t\.php$`, `^/[ab]/t\.php(/|$)`},
		{"path: /b/*", `^/b(/|$)`, `^/b(/|$)`},
		{"path: /x/*", `^/x(/|$)`, `^/x(/|$)`},
		{`path_regex: '\.php$'`, `\.php$`, `\.php(/|$)`},
		{`path_regex: '^/a/.*b$'`, `^/a/.*b$`, `^/a/.*b(/|$)`},
	} {
		all = append(all, &modelPath{p[0], regexp.MustCompile(p[1]), regexp.MustCompile(p[2])})
	}
	return all
}

type modelRoute struct {
	path                 *modelPath
	host, method, header string
	param                string // a name and its value, such as action=view
	pool, rule           string // pool is "" for a fixed response; rule is "" for an open route
	rewrites             bool   // removes the prefix /x
}

func randomModelRoute(random *rand.Rand, paths []*modelPath) modelRoute {
	oneOf := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	r := modelRoute{path: paths[random.IntN(len(paths))], host: oneOf("", "", "", "a.test"), method: oneOf("", "", "", "", "GET", "DELETE"),
		header: oneOf("", "", "", "", "", "", "", "X-Canary", "X-Token"),
		param:  oneOf("", "", "", "", "", "", "action=view", "action=delete", "author=ann"), pool: oneOf("app", "app", "app", "other"),
		rule: oneOf("", "", "", "allow: 10.0.0.0/8", "auth: { pool: login, path: /check }", "respond: 404")}
	if random.IntN(4) == 0 {
		r.path = paths[0]
	}
	if strings.HasPrefix(r.rule, "respond") {
		r.pool = ""
	}
	r.rewrites = r.rule == "" && r.path.yaml == "path: /x/*"
	return r
}

func (r modelRoute) String() string {
	join := func(parts ...string) string {
		return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "" }), ", ")
	}
	setting := func(format, value string) string {
		if value == "" {
			return ""
		}
		return fmt.Sprintf(format, value)
	}
	match := join(r.path.yaml, setting("host: %s", r.host), setting("methods: %s", r.method), setting("headers: { %s: '1' }", r.header),
		setting("query: { %s }", strings.Replace(r.param, "=", ": ", 1)))
	rewrite := map[bool]string{true: "rewrite: /*"}[r.rewrites]
	return "{ " + join("match: { "+match+" }", r.rule, rewrite, setting("pool: %s", r.pool)) + " }"
}

type modelRequest struct {
	host, method, target string
	fields, params       []string // each a name and its value, as in action=view
	formMethod           string   // the method that the body of a POST names
	relayed              bool     // the request comes from an allowed proxy that names the stranger
}

func randomModelRequest(random *rand.Rand) modelRequest {
	oneOf := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	pieces := []string{"/a", "/a", "/a", "/b", "/b", "/x", "/x", "/t.php", "/t.php", "/", "/A", "/%61", "/..", "/.", "%2F", "%2Fb", `\`, ";p", "/T.PHP", "/%2e%2e"}
	q := modelRequest{host: oneOf("a.test", "b.test"), method: oneOf("GET", "DELETE", "delete", "POST"), relayed: random.IntN(4) == 0, target: pieces[random.IntN(14)]}
	for range random.IntN(4) {
		q.target += pieces[random.IntN(len(pieces))]
	}
	if random.IntN(3) == 0 {
		q.target += oneOf(".json", ".json", "%2Ejson", ".json/", ".json;p", ".json/x/..")
	}
	if q.method == "POST" {
		q.formMethod = oneOf("GET", "DELETE")
	}
	for range random.IntN(3) {
		q.fields = append(q.fields, oneOf("X-Canary=1", "X-Canary=1", "X-Canary=0", "X_Canary=1", "X-Token=1", "X-Token=1"))
	}
	for range random.IntN(3) {
		q.params = append(q.params, oneOf("action=view", "action=view", "action=delete", "action=delete", "ACTION=delete", "author=ann", "author=ann"))
	}
	return q
}

// readings returns the requests that servers may take q for. Each has the first or the last value of each name.
func (q modelRequest) readings() []modelRequest {
	firstValues := func(pairs []string) (first []string) {
		seen := map[string]bool{}
		for _, pair := range pairs {
			pair = strings.ReplaceAll(strings.ToLower(pair), "_", "-")
			if name, _, _ := strings.Cut(pair, "="); !seen[name] {
				seen[name] = true
				first = append(first, pair)
			}
		}
		return first
	}
	lastValues := func(pairs []string) []string {
		reversed := slices.Clone(pairs)
		slices.Reverse(reversed)
		return firstValues(reversed)
	}
	first, last := q, q
	first.fields, first.params = firstValues(q.fields), firstValues(q.params)
	last.fields, last.params = lastValues(q.fields), lastValues(q.params)
	last.method = cmp.Or(q.formMethod, q.method)
	return []modelRequest{first, last}
}

// meets reports whether one of the readings of a request has the method, the header and the parameter of r.
func (q modelRequest) meets(r modelRoute) bool {
	hasHeader := r.header == "" || slices.Contains(q.fields, strings.ToLower(r.header)+"=1")
	return (r.method == "" || strings.EqualFold(r.method, q.method)) && hasHeader && (r.param == "" || slices.Contains(q.params, r.param))
}

// hasConditionsOf reports whether all requests that meet the conditions of r on the method, the header and the parameter meet those of other.
func (r modelRoute) hasConditionsOf(other modelRoute) bool {
	return (other.method == "" || other.method == r.method) && (other.header == "" || other.header == r.header) && (other.param == "" || other.param == r.param)
}

// NamesOutside implements core.NamedClients for a relayed request.
func (q modelRequest) NamesOutside(networks core.Networks) bool {
	return q.relayed && !networks.Contains(addr("192.0.2.7"))
}

// forward returns the index of the route that passes q to a node without any check, and the node's path. ok is false if there is none.
func (q modelRequest) forward(l *core.Listener) (index int, nodePath string, ok bool) {
	lv := &core.ListenerView{Routes: l.Routes, Settings: l.Settings, ByHost: l.ByHost, ByPath: l.ByPath, ByValue: l.ByValue}
	r := &core.Request{Method: q.method, Host: q.host, Target: q.target + "?" + strings.Join(q.params, "&"), Named: q, Client: addr("192.0.2.7")}
	if q.relayed {
		r.Client = addr("10.0.0.1")
	}
	var head h1.Head
	text := ""
	for _, field := range q.fields {
		name, value, _ := strings.Cut(field, "=")
		start := uint32(len(text))
		text += name + value
		head.Fields = append(head.Fields, h1.Field{Name: h1.Span{Off: start, End: start + uint32(len(name))}, Value: h1.Span{Off: start + uint32(len(name)), End: uint32(len(text))}})
		if slot := slices.Index(l.FieldNames, strings.ToLower(name)); slot >= 0 && r.Present&(1<<slot) == 0 {
			r.Fields[slot] = value
			r.Present |= 1 << slot
		}
	}
	rt := route.Match(lv, r)
	if rt == nil || route.Refuses(rt, r) || rt.Auth != nil || (r.Covered && len(route.AppendCovering(nil, lv, r, false, nil)) > 0) {
		return 0, "", false
	}
	if _, isAmbiguous := route.FindAmbiguousInput(lv, rt, r, &head, text); isAmbiguous {
		return 0, "", false
	}
	nodePath = q.target
	if rt.Rewrite != nil {
		target, safe := route.AppendTarget(nil, rt.Rewrite, &rt.Match, r, "http")
		if !safe {
			return 0, "", false
		}
		nodePath, _, _ = strings.Cut(string(target), "?")
	}
	return slices.Index(l.Routes, rt), nodePath, true
}

// leadingHost matches the host of a target that is parsed as a relative URL. It is read-only.
var leadingHost = regexp.MustCompile(`^/[/\\]+[^/\\]*`)

// pagesOf returns the pages that servers may serve for a path.
func pagesOf(target string) []string {
	decoded, _ := url.PathUnescape(target)
	pages := []string{path.Clean(target)}
	spellings := []string{target, decoded}
	if host := leadingHost.FindString(target); host != "" {
		spellings = append(spellings, "/"+target[len(host):])
	}
	for _, p := range spellings {
		p = strings.ToLower(strings.ReplaceAll(p, `\`, "/"))
		segments := strings.Split(p, "/")
		for i := range segments {
			segments[i], _, _ = strings.Cut(segments[i], ";")
		}
		pages = append(pages, path.Clean(p), path.Clean(strings.Join(segments, "/")))
	}
	slices.Sort(pages)
	return slices.DeleteFunc(slices.Compact(pages), func(p string) bool { return strings.ContainsAny(p, `%;\`) })
}

// model holds the routes of a file.
type model struct {
	routes []modelRoute
	within map[[2]*modelPath]bool // the first matches only paths that the second restricts
}

func pathsWithin(paths []*modelPath) map[[2]*modelPath]bool {
	samples := []string{""}
	for i := 0; strings.Count(samples[i], "/") < 4; i++ {
		for _, segment := range []string{"a", "b", "x", "t.php", ""} {
			samples = append(samples, samples[i]+"/"+segment)
		}
	}
	within := map[[2]*modelPath]bool{}
	for _, p := range paths {
		for _, q := range paths {
			leaves := func(s string) bool {
				return p.matches.MatchString(s) && !q.restricts.MatchString(s) && !q.restricts.MatchString(path.Clean(s))
			}
			within[[2]*modelPath{p, q}] = !slices.ContainsFunc(samples, leaves)
		}
	}
	return within
}

// restrictsPage reports whether p restricts a page, or the one whose format it names for Rails.
func (p *modelPath) restrictsPage(page string) bool {
	bare, hasFormat := strings.CutSuffix(page, ".json")
	hasFormat = hasFormat && !strings.HasSuffix(bare, "/")
	if strings.HasPrefix(p.yaml, "path_regex") { // for an expression, the format begins at the segment's first dot
		hasFormat = hasFormat && path.Ext(bare) == ""
	}
	return p.restricts.MatchString(page) || (hasFormat && p.restricts.MatchString(bare))
}

// violates reports whether route own has given a stranger a page that route i restricts.
func (m *model) violates(i, own int, q modelRequest, page string) bool {
	r := m.routes[i]
	served := m.routes[own]
	wholeSite := r.path.yaml == ""
	switch {
	case r.rule == "" || !q.meets(r) || m.poolOf(i) != served.pool || !r.path.restrictsPage(page):
		return false
	case r.host != "" && r.host != q.host: // servers ignore the host, unless a whole host is restricted
		staysInRoute := served.path.matches.MatchString(page) // docs/dev/threats.md lists the other case
		return !wholeSite && staysInRoute && !served.rewrites && !m.hasException(len(m.routes), r, q, page)
	case wholeSite && served.rewrites:
		return own < i && r.pool != "" && r.method == "" && r.header == "" && r.param == ""
	}
	return !m.hasException(i, r, q, page) && !(wholeSite && own < i && served.path.yaml != "")
}

// poolOf returns the pool that route i guards. A fixed response guards that of the next route for all its requests.
func (m *model) poolOf(i int) string {
	r := m.routes[i]
	for _, next := range m.routes[i:] {
		isWider := (next.host == "" || next.host == r.host) && r.hasConditionsOf(next)
		if next.pool != "" && isWider && (next.path.yaml == "" || next.path == r.path) {
			return next.pool
		}
		if next.pool != "" && (next.path.yaml != "" || next.pool != "app") {
			return "" // it depends on the request
		}
	}
	return ""
}

// hasException reports whether one of the first n routes opens the page on purpose: it names paths within
// those of r, or is narrower than r in all respects.
func (m *model) hasException(n int, r modelRoute, q modelRequest, page string) bool {
	return slices.ContainsFunc(m.routes[:n], func(e modelRoute) bool {
		takes := e.path.matches.MatchString(page) || e.path.matches.MatchString(page+"/")
		if r.pool == "" { // a capture of an exception from a respond may have an encoded slash
			takes = takes || e.path.matches.MatchString(strings.ReplaceAll(q.target, "%61", "a"))
		}
		if e.rule != "" || !takes || !q.meets(e) || (e.host != "" && e.host != q.host) {
			return false
		}
		isNarrower := (r.host == "" || e.host == r.host) && e.hasConditionsOf(r)
		return m.within[[2]*modelPath{e.path, r.path}] && (e.path.yaml != "" || isNarrower)
	})
}

func TestNoStrangerReachesARestrictedPathInAFileThatLoads(t *testing.T) {
	random := seedtest.Rand(t)
	paths := modelPaths()
	m := model{within: pathsWithin(paths)}
	files := 3000
	if testing.Short() {
		files = 600
	}
	var loaded, forwarded, refused int
	for range files {
		m.routes = nil
		for range 1 + random.IntN(4) {
			m.routes = append(m.routes, randomModelRoute(random, paths))
		}
		m.routes = append(m.routes, modelRoute{path: paths[0], pool: "app"})
		text := ""
		for _, r := range m.routes {
			text += fmt.Sprintf("  - %v\n", r)
		}
		cfg, diags := Parse("roost.yaml", []byte("routes:\n"+text+"pools: { app: { nodes: 10.0.0.1:80 }, other: { nodes: 10.0.0.2:80 }, login: { nodes: 10.0.0.3:80 } }"))
		if slices.ContainsFunc(diags, func(d Diagnostic) bool {
			return d.Severity == Error && d.Code != CodeBypass && d.Code != CodeUnreachable
		}) {
			t.Fatalf("routes:\n%sdiagnostics %v, want no other error than a bypass or a route that is never reached", text, diags)
		}
		if cfg == nil {
			continue
		}
		loaded++
		for range 200 {
			q := randomModelRequest(random)
			own, nodePath, ok := q.forward(&cfg.Listeners[0])
			if !ok {
				refused++
				continue
			}
			forwarded++
			readings := q.readings()
			for _, page := range pagesOf(nodePath) {
				for i := range m.routes {
					for _, seen := range readings {
						if m.violates(i, own, seen, page) {
							t.Fatalf("routes:\n%sroutes[%d] forwards %+v, which a node reads as %+v for %s; want routes[%d] to refuse it", text, own, q, seen, page, i)
						}
					}
				}
			}
		}
	}
	t.Logf("%d of %d files load; they forward %d requests, and refuse %d", loaded, files, forwarded, refused)
	if loaded < files/3 || refused < forwarded/10 || forwarded < refused/10 {
		t.Error("too few files load, or too few requests are forwarded or refused, for useful coverage")
	}
}
