package route

import (
	"strings"
	"testing"

	"roost/internal/core"
)

func FuzzPattern(f *testing.F) {
	for _, s := range []string{"/r/{app}/{fn...}", "/", "/a//%41", "/{x", "/caf\u00e9/{a}", "/a/..%2Fb", "/a/*", "/:a/<b>"} {
		f.Add(s, "/r/app/fn")
	}
	f.Fuzz(func(t *testing.T, text, path string) {
		n := normalize(path)
		if normalize(n) != n || len(n) > 3*len(path)+1 {
			t.Fatalf("normalize(%q) = %q, want a result that normalizes to itself and has at most %d bytes", path, n, 3*len(path)+1)
		}
		segs, err := ParsePattern(text)
		checkSyntaxError(t, text, err)
		_, err = ParseHost(text)
		checkSyntaxError(t, text, err)
		_, err = ParseRegexp(text)
		checkSyntaxError(t, text, err)
		if segs == nil {
			return
		}
		rt := &core.Route{Match: core.Match{Paths: []core.Pattern{{Text: text, Segments: segs}}}}
		lv := &core.ListenerView{Routes: []*core.Route{rt}}
		if last := segs[len(segs)-1]; last.Rest && last.Capture < 0 {
			return // the pattern also matches longer paths
		}
		// A pattern without captures matches its own text, and otherwise only equivalent encodings of it.
		if len(Captures([]core.Pattern{{Segments: segs}})) == 0 {
			if Match(lv, &core.Request{Target: strings.ReplaceAll(text, "%", "%25")}) != nil && strings.Contains(text, "%") {
				t.Fatalf("pattern %q matches its own text percent-encoded twice, want no match", text)
			}
			r := &core.Request{Target: text}
			if Match(lv, r) == nil && !strings.ContainsFunc(text, func(c rune) bool { return c >= 0x80 }) {
				t.Fatalf("pattern %q does not match its own text, normalized to %q", text, r.Path)
			}
		}
		Match(lv, &core.Request{Target: path})
	})
}

func checkSyntaxError(t *testing.T, text string, err error) {
	t.Helper()
	if err == nil {
		return
	}
	se, ok := err.(*SyntaxError)
	if !ok || se.Off < 0 || se.Off > len(text) || se.Msg == "" {
		t.Fatalf("parsing %q returned %#v, want a *SyntaxError with a message and an offset within the text", text, err)
	}
}

func FuzzKey(f *testing.F) {
	for _, s := range []string{"path", "{app}/{fn}", "{{x}}{path[-1]}", "header:X-Org", "{jwt:a.b}", "query:a b", "cookie:s", "{", "path[", "jwt:"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParseKey(text, Scope{Captures: []string{"app", "fn"}})
		checkSyntaxError(t, text, err)
		_, tokenErr := ParseToken(text)
		checkSyntaxError(t, text, tokenErr)
		_, fieldErr := ParseField(text)
		checkSyntaxError(t, text, fieldErr)
		if err != nil {
			return
		}
		if len(p.Ops) == 0 || len(p.Ops) > 2*maxParts+1 || p.Text != text {
			t.Fatalf("ParseKey(%q) = %+v, want the same Text and 1 to %d ops", text, p, 2*maxParts+1)
		}
		rt, want, err := Bind(&core.Route{Keys: []core.KeyProgram{p}}, nil)
		if err != nil && len(want) < core.MaxRouteFields {
			t.Fatal(err)
		}
		Extract(rt, &core.Request{Method: "GET", Path: "/a/b"}, nil, 0)
	})
}

// FuzzExtract checks that a key stays within its limit and depends only on the request, not on stale data in a reused
// Request or scratch buffer.
func FuzzExtract(f *testing.F) {
	f.Add("{app}/{fn}", "/r/my%41pp/x", "example.com:80", "acme", "s=1; q=\"x\"")
	f.Add("query:a b", "/?a+b=%41", "[::1]:80", "", "")
	f.Add("cookie:s", "*", "", "", "s=;s=2;;=")
	f.Add("{path[-1]}{host}{sni}{client_ip}", "/a/", "A.", "x", "")
	f.Add("jwt:c", "/", "", "Bearer a.eyJjIjoxfQ.s", "")
	f.Add("{path}{path}{path}", "/%zz/../%2e", "", "", "")
	f.Fuzz(func(t *testing.T, key, target, host, field, cookies string) {
		p, err := ParseKey(key, Scope{Captures: []string{"app", "fn"}})
		if err != nil {
			return
		}
		segs, err := ParsePattern("/r/{app}/{fn...}")
		if err != nil {
			t.Fatal(err)
		}
		one, want, err := Bind(&core.Route{Match: core.Match{Paths: []core.Pattern{{Segments: segs, Text: "/r/{app}/{fn...}"}}}, Keys: []core.KeyProgram{p}}, nil)
		if err != nil {
			return
		}
		rest := *one
		rest.Match = core.Match{}
		lv := &core.ListenerView{Routes: []*core.Route{one, &rest}}
		run := func(r *core.Request, scratch []byte) (string, bool) {
			r.Method = "GET"
			r.Target = target
			r.Host = host
			r.SNI = host
			r.Present = 0
			for i, w := range want {
				r.Present |= 1 << i
				r.Fields[i] = field
				if w == "cookie" {
					r.Fields[i] = cookies
				}
			}
			key, ok := Extract(Match(lv, r), r, scratch, 0)
			if len(key) > core.MaxKey || ok != (len(key) > 0) {
				t.Fatalf("Extract = %d bytes, %v; want at most %d bytes, and ok only for a key that is not empty", len(key), ok, core.MaxKey)
			}
			return string(key), ok
		}
		a, okA := run(&core.Request{}, nil)
		dirty := &core.Request{Path: "x", Query: "y", Captures: [core.MaxCaptures]string{"1", "2", "3"}}
		b, okB := run(dirty, []byte("left over from the request before"))
		if a != b || okA != okB {
			t.Fatalf("Extract with stale data = %q, %v; want %q, %v as without it", b, okB, a, okA)
		}
	})
}
