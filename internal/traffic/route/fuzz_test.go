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
			t.Fatalf("normal(%q) = %q", path, n)
		}
		segs, err := ParsePattern(text)
		checkFault(t, text, err)
		_, err = ParseHost(text)
		checkFault(t, text, err)
		_, err = ParseRegexp(text)
		checkFault(t, text, err)
		if segs == nil {
			return
		}
		rt := &core.Route{Match: core.Match{Paths: []core.Pattern{{Text: text, Segments: segs}}}}
		if !takesAll(rt, rt) {
			t.Fatalf("%q does not cover itself", text)
		}
		lv := &core.ListenerView{Routes: []*core.Route{rt}}
		if last := segs[len(segs)-1]; last.Rest && last.Capture < 0 {
			return // it takes more than itself
		}
		// A pattern without captures takes itself, and nothing else but its other encodings.
		if len(Captures([]core.Pattern{{Segments: segs}})) == 0 {
			if Match(lv, &core.Request{Target: strings.ReplaceAll(text, "%", "%25")}) != nil && strings.Contains(text, "%") {
				t.Fatalf("%q takes what is encoded twice", text)
			}
			r := &core.Request{Target: text}
			if Match(lv, r) == nil && !strings.ContainsFunc(text, func(c rune) bool { return c >= 0x80 }) {
				t.Fatalf("%q does not take itself, as %q", text, r.Path)
			}
		}
		Match(lv, &core.Request{Target: path})
	})
}

func checkFault(t *testing.T, text string, err error) {
	t.Helper()
	if err == nil {
		return
	}
	se, ok := err.(*SyntaxError)
	if !ok || se.Off < 0 || se.Off > len(text) || se.Msg == "" {
		t.Fatalf("%q: %#v", text, err)
	}
}

func FuzzKey(f *testing.F) {
	for _, s := range []string{"path", "{app}/{fn}", "{{x}}{path[-1]}", "header:X-Org", "{jwt:a.b}", "query:a b", "cookie:s", "{", "path[", "jwt:"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		p, err := ParseKey(text, Scope{Captures: []string{"app", "fn"}})
		checkFault(t, text, err)
		_, tokenErr := ParseToken(text)
		checkFault(t, text, tokenErr)
		_, fieldErr := ParseField(text)
		checkFault(t, text, fieldErr)
		if err != nil {
			return
		}
		if len(p.Ops) == 0 || len(p.Ops) > 2*maxParts+1 || p.Text != text {
			t.Fatalf("%q: %+v", text, p)
		}
		rt, want, err := Bind(&core.Route{Keys: []core.KeyProgram{p}}, nil)
		if err != nil && len(want) < core.MaxRouteFields {
			t.Fatal(err)
		}
		Extract(rt, &core.Request{Method: "GET", Path: "/a/b"}, nil, 0)
	})
}

// FuzzExtract runs requests through routes twice, with different leftovers around them: the key depends on the request
// alone and stays within its limit.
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
			r.Method, r.Target, r.Host, r.SNI = "GET", target, host, host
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
				t.Fatalf("%d bytes of key, %v", len(key), ok)
			}
			return string(key), ok
		}
		a, okA := run(&core.Request{}, nil)
		dirty := &core.Request{Path: "x", Query: "y", Captures: [core.MaxCaptures]string{"1", "2", "3"}}
		b, okB := run(dirty, []byte("left over from the request before"))
		if a != b || okA != okB {
			t.Fatalf("one request, two keys: %q %v, %q %v", a, okA, b, okB)
		}
	})
}
