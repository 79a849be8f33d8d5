package route

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// patterns compiles the path of a match. An empty text stands for any path.
func patterns(t interface{ Fatal(...any) }, text string) []core.Pattern {
	var m core.Match
	if text == "" {
		return nil
	}
	if err := AddPattern(&m, text); err != nil {
		t.Fatal(err)
	}
	return m.Paths
}

// compile builds a route from key expressions, as package config does, and returns it with the names of the fields that it uses.
func compile(t testing.TB, m core.Match, keys ...string) (*core.Route, []string) {
	t.Helper()
	rt := &core.Route{Name: "test", Match: m}
	for _, k := range keys {
		p, err := ParseKey(k, Scope{Captures: Captures(rt.Match.Paths)})
		if err != nil {
			t.Fatal(err)
		}
		rt.Keys = append(rt.Keys, p)
	}
	bound, want, err := Bind(rt, nil)
	if err != nil {
		t.Fatal(err)
	}
	return bound, want
}

// request returns a request with the wanted fields set, as an engine does. If a name is repeated, the first value counts.
func request(method, host, target string, want []string, fields ...string) *core.Request {
	r := &core.Request{Method: method, Host: host, Target: target, Client: netip.MustParseAddr("192.0.2.7")}
	for _, f := range fields {
		name, value, _ := strings.Cut(f, ": ")
		for i, w := range want {
			if strings.EqualFold(w, name) && r.Present&(1<<i) == 0 {
				r.Fields[i] = value
				r.Present = r.Present | 1<<i
			}
		}
	}
	return r
}

func TestPathsAreComparedInNormalForm(t *testing.T) {
	for raw, want := range map[string]string{
		"":              "/",
		"/":             "/",
		"*":             "*",
		"/a/b/":         "/a/b/",
		"/a%2Fb/%66n":   "/a%2Fb/fn",
		"/a%2fb":        "/a%2Fb",
		"/%7euser%2D":   "/~user-",
		"/caf%c3%a9":    "/caf%C3%A9",
		"/%zz/%4/%":     "/%25zz/%254/%25",
		"/%%341":        "/%2541",
		"/%25":          "/%25",
		"/A%41":         "/AA",
		"/a//b":         "/a//b",
		"/%2e%2E":       "/..",
		"/%00":          "/%00",
		"/\xff%ff":      "/\xff%FF",
		"/plain-._~!$&": "/plain-._~!$&",
	} {
		if got := normalize(raw); got != want {
			t.Errorf("normalize(%q) = %q, want %q", raw, got, want)
		}
	}
}

func TestDisguisedDotSegmentsAreDetected(t *testing.T) {
	for path, want := range map[string]bool{
		"/":             false,
		"/a.b/c..":      false,
		"/...":          false,
		"/..a":          false,
		"/.well-known":  false,
		"/a..;":         false,
		"/.":            true,
		"/..":           true,
		"/a/./b":        true,
		"/a/../b":       true,
		"/a/..;x=1/b":   true,
		"/a/..%3Bx/b":   true,
		"/a/..%2Fb":     true,
		"/a%2F..":       true,
		`/a\..\b`:       true,
		"/a%5C.%5Cb":    true,
		"/a.b/...//../": true,
		"..":            true,
		"/a/..%252Fb":   false, // double encoding is not detected here
	} {
		if got := hasDotSegment(path); got != want {
			t.Errorf("hasDotSegment(%q) = %v, want %v", path, got, want)
		}
	}
}

func TestHostnameStripsPortAndBrackets(t *testing.T) {
	for host, want := range map[string]string{
		"":                "",
		"example.com":     "example.com",
		"Example.com:80":  "Example.com",
		"example.com.:80": "example.com",
		"[::1]:80":        "::1",
		"[::1]":           "::1",
		"::1":             "::1",
		"[::1":            "[::1",
		"10.0.0.1:8080":   "10.0.0.1",
		":80":             "",
	} {
		if got := Hostname(host); got != want {
			t.Errorf("Hostname(%q) = %q, want %q", host, got, want)
		}
	}
}

func TestPatternsMatchWholeSegments(t *testing.T) {
	for _, c := range []struct {
		pattern, path string
		captures      string // joined by |; "no" when nothing matches
	}{
		{"/r/{app}/{fn...}", "/r/myapp/hello", "myapp|hello"},
		{"/r/{app}/{fn...}", "/r/myapp/a/b/", "myapp|a/b/"},
		{"/r/{app}/{fn...}", "/r/myapp/", "myapp|"},
		{"/r/{app}/{fn...}", "/r/myapp", "no"},
		{"/r/{app}/{fn...}", "/r//x", "no"},
		{"/r/{app}/{fn...}", "/R/myapp/x", "no"},
		{"/r/{app}/{fn...}", "/r/a%2fb/%63", "a%2Fb|c"},
		{"/r/{app}/{fn...}", "/r/a/../../admin", "no"},
		{"/t/{app}/{trigger}", "/t/a/b", "a|b"},
		{"/t/{app}/{trigger}", "/t/a/b/", "no"},
		{"/t/{app}/{trigger}", "/t/a/b?c/d", "a|b"},
		{"/invoke/{fn}", "/invoke/01D7", "01D7"},
		{"/", "/", ""},
		{"/", "/a", "no"},
		{"/", "", ""},
		{"/a/", "/a/", ""},
		{"/a/", "/a", "no"},
		{"/a//b", "/a//b", ""},
		{"/{all...}", "/", ""},
		{"/{all...}", "/x/y", "x/y"},
		{"/{all...}", "*", "no"},
		{"/api/*", "/api", ""},
		{"/api/*", "/api/", ""},
		{"/api/*", "/api/a/b", ""},
		{"/api/*", "/api?x=/y", ""},
		{"/api/*", "/api2", "no"},
		{"/api/*", "/", "no"},
		{"/api/*", "/api/../admin", "no"},
		{"/api/**", "/api", ""},
		{"/{app}/*", "/a/b/c", "a"},
		{"/{app}/*", "/a", "a"},
		{"/{app}/*", "/", "no"},
		{"/*", "/", ""},
		{"/*", "/a/b", ""},
		{"/*", "*", "no"},
		{"/users/:id/<part>", "/users/7/x", "7|x"},
		{"/v1/a:cancel", "/v1/a:cancel", ""},
		{"/Products(1)/$value", "/Products(1)/$value", ""},
		{"/caf\u00e9/%7Eu", "/caf%c3%a9/~u", ""},
		{"", "*", ""},
		{"", "/a/../b", ""},
	} {
		rt, want := compile(t, core.Match{Paths: patterns(t, c.pattern)})
		r := request("GET", "", c.path, want)
		r.Captures[3] = "left over"
		got := "no"
		if Match(&core.ListenerView{Routes: []*core.Route{rt}}, r) != nil {
			got = strings.Join(r.Captures[:len(Captures(rt.Match.Paths))], "|")
			if r.Captures[3] != "" {
				t.Errorf("pattern %q on %q: unused capture = %q, want it cleared", c.pattern, c.path, r.Captures[3])
			}
		}
		if got != c.captures {
			t.Errorf(`pattern %q on %q: captures = %q, want %q ("no" means no match)`, c.pattern, c.path, got, c.captures)
		}
	}
}

func TestRouteMatchesOnlyIfAllConditionsHold(t *testing.T) {
	host, err := ParseHost("*.Example.com")
	if err != nil {
		t.Fatal(err)
	}
	rt, want := compile(t, core.Match{Hosts: []string{host}, Paths: patterns(t, "/x"), Methods: []string{"GET", "POST"},
		Fields: []core.FieldMatch{{Name: "x-a"}, {Name: "x-b", Exact: "1"}}})
	lv := &core.ListenerView{Routes: []*core.Route{rt}, FieldNames: want}
	for _, c := range []struct {
		method, host, target, fields string
		want                         bool
	}{
		{"GET", "a.EXAMPLE.com:8080", "/x?y", "X-A: ,X-B: 1", true},
		{"HEAD", "a.b.example.com.", "/x", "X-A: 0,X-B: 1,X-B: 2", true},
		{"PUT", "a.example.com", "/x", "X-A: ,X-B: 1", false},
		{"get", "a.example.com", "/x", "X-A: ,X-B: 1", true},
		{"GET", "example.com", "/x", "X-A: ,X-B: 1", false},
		{"GET", ".example.com", "/x", "X-A: ,X-B: 1", false},
		{"GET", "aexample.com", "/x", "X-A: ,X-B: 1", false},
		{"GET", "a.example.com", "/X", "X-A: ,X-B: 1", false},
		{"GET", "a.example.com", "/x", "X-B: 1", false},
		{"GET", "a.example.com", "/x", "X-A: ,X-B: 2,X-B: 1", false},
	} {
		r := request(c.method, c.host, c.target, want, strings.Split(c.fields, ",")...)
		if got := Match(lv, r) == rt; got != c.want {
			t.Errorf("Match of %s %s%s with the fields %q: matched = %v, want %v", c.method, c.host, c.target, c.fields, got, c.want)
		}
	}
}

func TestTheFirstRouteThatMatchesWins(t *testing.T) {
	a, _ := compile(t, core.Match{Paths: patterns(t, "/{x}/{y}/a")})
	b, _ := compile(t, core.Match{Paths: patterns(t, "/{only}/{rest...}")})
	c, _ := compile(t, core.Match{})
	lv := &core.ListenerView{Routes: []*core.Route{a, b, c}}
	for target, want := range map[string]*core.Route{"/1/2/a": a, "/1/2/b": b, "/1": c, "*": c} {
		r := request("GET", "", target, nil)
		if got := Match(lv, r); got != want {
			t.Errorf("Match(%s) = %+v, want %+v", target, got, want)
		}
		if want == b && (r.Captures[0] != "1" || r.Captures[1] != "2/b") {
			t.Errorf("captures of %s = %q, want 1 and 2/b", target, r.Captures)
		}
	}
	if got := Match(&core.ListenerView{}, request("GET", "", "/", nil)); got != nil {
		t.Errorf("Match on a listener without routes = %v, want nil", got)
	}
}

// model is a slow, simple matcher built from regular expressions.
type model struct {
	path *regexp.Regexp
	host *regexp.Regexp
}

func newModel(pattern, host string) model {
	expr := regexp.QuoteMeta(pattern)
	expr = regexp.MustCompile(`(.)/\\\*$`).ReplaceAllString(expr, `$1(?:/.*)?`)
	expr = regexp.MustCompile(`^/\\\*$`).ReplaceAllString(expr, `/.*`)
	expr = regexp.MustCompile(`\\\{\w+\\\.\\\.\\\.\\\}`).ReplaceAllString(expr, `(.*)`)
	expr = regexp.MustCompile(`\\\{\w+\\\}`).ReplaceAllString(expr, `([^/]+)`)
	hostExpr := strings.Replace(regexp.QuoteMeta(host), `\*`, `.+`, 1)
	return model{regexp.MustCompile(`(?s)^` + expr + `$`), regexp.MustCompile(`^(?i:` + hostExpr + `)(:\d*)?$`)}
}

func modelNormal(path string) string {
	return regexp.MustCompile(`%([0-9A-Fa-f]{2})?`).ReplaceAllStringFunc(path, func(s string) string {
		if s == "%" {
			return "%25"
		}
		v, err := strconv.ParseUint(s[1:], 16, 8)
		if err != nil {
			panic(err)
		}
		if c := string(rune(v)); regexp.MustCompile(`^[A-Za-z0-9._~-]$`).MatchString(c) {
			return c
		}
		return strings.ToUpper(s)
	})
}

func modelDotted(path string) bool {
	for _, part := range regexp.MustCompile(`/|\\|%2F|%5C|%3B`).Split(path, -1) {
		part, _, _ = strings.Cut(part, ";")
		if part == "." || part == ".." {
			return true
		}
	}
	return false
}

func TestMatchAgreesWithAModelOfRegularExpressions(t *testing.T) {
	segment := rapid.SampledFrom([]string{"a", "b", "a.b", "%2F", "", "r"})
	pattern := rapid.Custom(func(t *rapid.T) string {
		parts := rapid.SliceOfN(segment, 1, 4).Draw(t, "literals")
		for i := range parts {
			switch rapid.IntRange(0, 4).Draw(t, "kind") {
			case 0:
				parts[i] = fmt.Sprintf("{c%d}", i)
			case 1:
				if i == len(parts)-1 {
					parts[i] = fmt.Sprintf("{c%d...}", i)
				}
			case 2:
				if i == len(parts)-1 {
					parts[i] = "*"
				}
			}
		}
		return "/" + strings.Join(parts, "/")
	})
	piece := rapid.SampledFrom([]string{"a", "b", "r", "/", "/", "/", "%61", "%2f", "%2F", "%5c", ".", "..", "%2e", "a.b", ";", `\`, "%", "%zz"})
	path := rapid.Map(rapid.SliceOfN(piece, 0, 8), func(p []string) string { return "/" + strings.Join(p, "") })
	host := rapid.SampledFrom([]string{"", "a.b", "x.a.b", "A.B:80", "b", "*.b", "*.a.b"})
	rapid.Check(t, func(t *rapid.T) {
		text := pattern.Draw(t, "pattern")
		hostPattern := host.Draw(t, "host pattern")
		target := path.Draw(t, "path")
		reqHost := host.Draw(t, "host")
		hostPattern = strings.ToLower(Hostname(hostPattern))
		segs, err := ParsePattern(text)
		if err != nil {
			t.Fatalf("ParsePattern(%q): %v", text, err)
		}
		rt := &core.Route{Match: core.Match{Paths: []core.Pattern{{Text: text, Segments: segs}}, Hosts: strings.Fields(hostPattern)}}
		r := &core.Request{Target: target, Host: reqHost}
		got := Match(&core.ListenerView{Routes: []*core.Route{rt}}, r) != nil

		tw := newModel(text, hostPattern)
		if n := modelNormal(target); r.Path != n {
			t.Fatalf("normalized path of %q = %q, want %q as in the model", target, r.Path, n)
		}
		if normalize(r.Path) != r.Path {
			t.Fatalf("normalize(%q) = %q, want a normalized path unchanged", r.Path, normalize(r.Path))
		}
		if d := modelDotted(r.Path); d != hasDotSegment(r.Path) {
			t.Fatalf("hasDotSegment(%q) = %v, want %v as in the model", r.Path, !d, d)
		}
		m := tw.path.FindStringSubmatch(r.Path)
		want := m != nil && !modelDotted(r.Path) && (hostPattern == "" || tw.host.MatchString(reqHost))
		if got != want {
			t.Fatalf("pattern %q on %q with the host %q: matched = %v, want %v as in the model", text, target, reqHost, got, want)
		}
		for i := range r.Captures {
			c := ""
			if want && i+1 < len(m) {
				c = m[i+1]
			}
			if r.Captures[i] != c {
				t.Fatalf("pattern %q on %q: capture %d = %q, want %q as in the model", text, target, i, r.Captures[i], c)
			}
		}
	})
}

func TestInvalidPatternsAreRejectedWithErrorOffset(t *testing.T) {
	for text, want := range map[string]struct {
		off int
		msg string
	}{
		"":                                     {0, "begins with a slash"},
		"r/x":                                  {0, "begins with a slash"},
		"/r/{app":                              {3, "never closed"},
		"/r/{}/x":                              {4, `"" is not a valid capture name`},
		"/r/{a b}":                             {4, `"a b" is not a valid capture name`},
		"/r/{1a}":                              {4, "is not a valid capture name"},
		"/r/{app}x":                            {8, "whole segment"},
		"/r/x{app}":                            {4, "whole segment"},
		"/r/a}":                                {4, "whole segment"},
		"/r/{a...}/x":                          {3, "matches the rest"},
		"/r/{a}/{a}":                           {8, "{a} appears twice"},
		"/r/{host}":                            {4, "another name"},
		"/r/{path...}":                         {4, "another name"},
		"*":                                    {0, "write /* for all paths"},
		"*.php":                                {0, "cannot match suffixes"},
		"^/api":                                {0, "not a regular expression"},
		"~* /api":                              {0, "not a regular expression"},
		"/api*":                                {4, "as in /api/*"},
		"/x/*.php":                             {3, "as in /api/*"},
		"/a/*/b":                               {3, "write {name}"},
		"/api/.*":                              {6, "as in /api/*"},
		"/api/(.*)":                            {7, "as in /api/*"},
		"/u/\\d+":                              {3, "write {name}"},
		"/u/[id]":                              {3, "write {name}"},
		"/u/[[...slug]]":                       {3, "{name...}"},
		"/u/:id(x)":                            {3, "write {name}"},
		"/u/<int:id>":                          {3, "write {name}"},
		"/u/*rest":                             {3, "as in /api/*"},
		"/u/{id:[0-9]+}":                       {4, "write {id}"},
		"/u/{*rest}":                           {4, "{rest...}"},
		"/u/{rest*}":                           {4, "{rest...}"},
		"/u/:host":                             {4, "another name"},
		"/r?x=1":                               {2, "ends before '?'"},
		"/a b":                                 {2, "write %20"},
		"/a%2":                                 {2, "two hex digits"},
		"/a/../b":                              {3, "match no pattern"},
		"/a/%2e%2e":                            {3, "match no pattern"},
		"/{a}/{b}/{c}/{d}/{e}/{f}/{g}/{h}/{i}": {33, "at most 8 captures"},
		"/" + strings.Repeat("x", MaxText):     {MaxText, "at most 1024 bytes"},
	} {
		_, err := ParsePattern(text)
		wantSyntaxError(t, text, err, want.off, want.msg)
	}
	for text, want := range map[string]struct {
		off int
		msg string
	}{
		"":            {0, "a host is"},
		"*.":          {0, "a host is"},
		"*":           {0, "leave this out"},
		"_":           {0, "leave this out"},
		".a.b":        {0, "write *.a.b"},
		"http://a.b/": {0, "write a.b"},
		"a.*.b":       {2, "only allowed at the start"},
		"a.b:80":      {3, "port"},
		"a..b":        {2, "empty"},
		".a":          {0, "write *.a"},
		"b\u00fccher": {1, "Punycode"},
		"a b":         {1, "is not allowed"},
		"[::1]:80":    {0, "is not allowed"},
	} {
		_, err := ParseHost(text)
		wantSyntaxError(t, text, err, want.off, want.msg)
	}
	for text, want := range map[string]string{"Example.COM.": "example.com", "*.A": "*.a", "[2001:DB8::0]": "2001:db8::", "10.0.0.1": "10.0.0.1", "a_b-c": "a_b-c"} {
		if got, err := ParseHost(text); got != want || err != nil {
			t.Errorf("ParseHost(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
}

func wantSyntaxError(t *testing.T, text string, err error, off int, msg string) {
	t.Helper()
	se, ok := err.(*SyntaxError)
	if !ok || se.Off != off || !strings.Contains(se.Msg, msg) {
		t.Errorf("parsing %q returned %#v, want a *SyntaxError containing %q at offset %d", text, err, msg, off)
	}
}
