package route

import (
	"net/url"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func TestAppendTargetPreservesMatchedText(t *testing.T) {
	const unsafe = ""
	for _, c := range []struct{ patterns, to, target, want string }{
		{"/push/*", "/*", "/push/a%2fb/%7e?x=%2f&y", "/a%2fb/%7e?x=%2f&y"},
		{"/push/*", "/*", "/%70ush", "/"},
		{"/push/*", "/v2/*", "/push", "/v2"},
		{"/push/*", "/v2/*", "/push/", "/v2/"},
		{"/push/*", "/v2/*", "/push//x", "/v2//x"},
		{"/a/{x}/* /b/c/{x}/*", "/{x}.d/*", "/b/c/%41/e", "/%41.d/e"},
		{"/u/{name}", "/p?user={name}", "/u/a&admin=1+2?tab=2", "/p?user=a%26admin%3D1%2B2&tab=2"},
		{"/u/{rest...}", "/é/{rest}", "/u/a/b", "/%C3%A9/a/b"},
		{"/", "/web/#/home", "/?a", "/web/?a#/home"},
		{"", "{scheme}://www.{host}/*", "/a?b", "https://www.example.com:8080/a?b"},
		{"", "{scheme}://{host}", "/a", "https://example.com:8080/"},
		{"", "{scheme}://{host}:9000/*", "/a", "https://example.com:9000/a"},
		{"", "{scheme}://{host}.test/*", "/a", "https://example.com.test/a"},
		{"", "https://{host}/*", "/a", "https://example.com/a"},
		{"/code/*", "/*", "/code/why%3F.", "/why%3F."},
		{"/code/*", "/*", "/code/a%3B../b;./c%23.", "/a%3B../b;./c%23."},
		{"/code/*", "/*", "/code/a%3F%252F..", unsafe},
		{"/code/*", "/*", "/code/..%3F", unsafe},
		{"/old/*", "https://example.org/*", "/old", "https://example.org"},
		{"", "https://example.org", "/a", "https://example.org/"},
		{"/old/*", "/*", "/old//evil.example", "/evil.example"},
		{"/old/*", "/*", "/old///evil.example", unsafe},
		{"/old/*", "/*", `/old/\evil.example`, unsafe},
		{"/old/*", "/*", `/old//\evil.example`, unsafe},
		{"/foo/*", "/bar/*", "/foo/%252e%252e/admin", unsafe},
		{"", "/bar/*", "/..%2Fadmin", unsafe},
	} {
		rt := routeFor(t, strings.Fields(c.patterns)...)
		to, err := ParseLocation(c.to, &rt.Match)
		r := request("GET", "example.com:8080", c.target, nil)
		if err != nil || Match(listenerWith(rt), r) != rt {
			t.Errorf("ParseLocation(%q) failed (%v), or %s does not match the patterns %q", c.to, err, c.target, c.patterns)
			continue
		}
		if got, ok := AppendTarget([]byte("x"), to, &rt.Match, r, "https"); string(got) != "x"+c.want || ok != (c.want != unsafe) {
			t.Errorf("AppendTarget(%q) for %s = %q, %v; want %q, %v", c.to, c.target, got, ok, "x"+c.want, c.want != unsafe)
		}
	}
}

func TestInvalidTargetsAreRejected(t *testing.T) {
	if _, err := ParseRewrite("/b/..{x}", &routeFor(t, "/a/{x...}").Match); err == nil {
		t.Error("ParseRewrite(/b/..{x}) succeeded, want an error because an empty capture would leave a dot segment")
	}
	m := &routeFor(t, "/a/{x}/*", "/b/{y}").Match
	for text, want := range map[string]string{
		"new": "a path or a URL", "//host/x": "one slash", `/\x`: "backslashes", "/a b": "spaces", "/%2": "two hex digits", "/$1": "numbered groups",
		"/a/%2e%2e/b": `".."`, "/*": "/b/{y} does not end in *", "/{x}": "/b/{y} has no capture", "/{z}": "not a capture",
		"https://{x}.example.com/": "another site", "https://example.com*": "another site", "https:///x": "no host", "ftp://a/": "a path or a URL",
	} {
		if _, err := ParseLocation(text, m); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseLocation(%q) = %v, want an error containing %q", text, err, want)
		}
	}
}

// FuzzTarget checks rewrites and redirects for any pattern, template and request target.
func FuzzTarget(f *testing.F) {
	for _, target := range []string{"/old/a%2Fb?c", "/old//evil", `/old/\evil`, "/old", "/old/..%2Fx", "/old/%2/e", "/old/a/%252e", "/old/?"} {
		f.Add("/old/*", "/*", target)
		f.Add("/old/{a}/*", "/n/x.{a}*?q={a}", target)
		f.Add("", "/new/*", target)
	}
	f.Fuzz(func(t *testing.T, pattern, text, target string) {
		rt := &core.Route{}
		invalid := func(r rune) bool { return r <= ' ' || r >= 0x7f || r == '#' } // the HTTP parsers reject or escape these
		if (pattern != "" && AddPattern(&rt.Match, pattern) != nil) || !strings.HasPrefix(target, "/") || strings.ContainsFunc(target, invalid) {
			return
		}
		ParseLocation(text, &rt.Match)
		to, err := ParseRewrite(text, &rt.Match)
		r := request("GET", "h", target, nil)
		if err != nil || Match(listenerWith(rt), r) != rt {
			return
		}
		out, ok := AppendTarget(nil, to, &rt.Match, r, "http")
		if !ok && IsPlainPath(r) {
			t.Fatalf("AppendTarget(%q) rejected the plain path %q as unsafe", text, target)
		}
		if !ok {
			return
		}
		got := string(out)
		path, query, _ := strings.Cut(got, "?")
		if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.HasPrefix(path, `/\`) || strings.ContainsFunc(got, invalid) {
			t.Fatalf("AppendTarget = %q, want a path with exactly one leading slash and only valid characters", got)
		}
		decoded, _ := url.PathUnescape(normalize(path))
		if slices.ContainsFunc(strings.Split(decoded, "/"), func(s string) bool { return s == "." || s == ".." }) || hasDotSegment(normalize(path)) {
			t.Fatalf("AppendTarget = %q, want no dot segment", got)
		}
		rawPath, rawQuery, _ := strings.Cut(target, "?")
		if !strings.HasSuffix(query, rawQuery) {
			t.Fatalf("AppendTarget = %q, want it to end with the query %q", got, rawQuery)
		}
		if textPath, _, _ := strings.Cut(text, "?"); strings.Contains(textPath, "*") {
			n := 1
			if len(rt.Match.Paths) > 0 {
				n = max(len(rt.Match.Paths[0].Segments), 1)
			}
			if parts := strings.SplitN(rawPath, "/", n+1); len(parts) > n && !strings.Contains(path, parts[n]) {
				t.Fatalf("AppendTarget = %q, want it to contain %q, the part that * matched", got, parts[n])
			}
		}
	})
}
