package proxy

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

func TestRulesDoNotMakeErrorsCacheable(t *testing.T) {
	for _, rule := range [][2]string{
		{"Cache-Control", "public, max-age=777"}, {"+cache-control", "private, max-age=777"}, {"Cache-Control", `no-cache="a, no-store", max-age=777`},
		{"Cache-Control", "max-age=777{method}"}, {"Expires", "Thu, 31 Dec 2777 23:55:55 GMT"}, {"X-Accel-Expires", "777"},
		{"CDN-Cache-Control", "max-age=777"}, {"Cloudflare-CDN-Cache-Control", "max-age=777"}, {"Surrogate-Control", "max-age=777"},
	} {
		for _, ofListener := range []bool{false, true} {
			w := newWorld(t)
			headers := &w.route().Headers
			if ofListener {
				headers = &w.set().Headers
			}
			headers.Response = w.rules("+X-Rule", "first", rule[0], rule[1], "X-Rule", "second")
			for status, want := range map[string]string{"200": "777", "404": "777", "429": "!777", "500": "!777", "504": "!777"} {
				w.request(lines("GET / HTTP/1.1", "Host: h"))
				_, got := w.respond(lines("HTTP/1.1 "+status+" X", "Cache-Control: max-age=5", "X-Rule: node", "Content-Length: 0"))
				wantLines(t, got, want, "X-Rule: first", "X-Rule: second", "!X-Rule: node")
				if want == "!777" {
					wantLines(t, got, "Cache-Control: max-age=5")
				}
			}
			w.request(lines("GET / HTTP/1.1", "Host: h"))
			wantLines(t, string(w.x.AppendReply(nil, faultReply(core.FaultRefused), noon)), " 502 ", "Cache-Control: no-store", "!777", "X-Rule: second")
			wantLines(t, string(w.x.AppendNodeRedirect(nil, "node:80", noon)), "Cache-Control: no-store", "!777")
		}
	}
}

func TestRulesThatRestrictCachingApplyToErrorsOfNodes(t *testing.T) {
	for _, value := range []string{"no-store", "max-age=9, No-Store", "private", "no-cache, max-age=0, must-revalidate"} {
		w := newWorld(t)
		w.route().Headers.Response = w.rules("Cache-Control", value)
		w.request(lines("GET / HTTP/1.1", "Host: h"))
		_, got := w.respond(lines("HTTP/1.1 500 X", "Cache-Control: max-age=5", "Content-Length: 0"))
		wantLines(t, got, "Cache-Control: "+value+"\r\n", "!max-age=5")
	}
}

func TestRulesDoNotRemoveNoStoreFromOwnErrors(t *testing.T) {
	w := newWorld(t)
	w.set().Headers.Response = w.rules("Cache-Control", "")
	w.request(lines("GET / HTTP/1.1", "Host: h"))
	wantLines(t, string(w.x.AppendReply(nil, faultReply(core.FaultRefused), noon)), "Cache-Control: no-store")
}

// FuzzCacheControl compares the parser with the grammar of RFC 9111, 5.2.
func FuzzCacheControl(f *testing.F) {
	for _, seed := range []string{"public, max-age=60", `private="a, b",S-MaxAge=1`, `a="\", public", no-store`, `a="`, ",, public =1"} {
		f.Add(seed)
	}
	const element = `([A-Za-z0-9-]+)(?:=(?:[A-Za-z0-9-]+|"(?:[ !#-\[\]-~]|\\[ -~])*"))?`
	directive := regexp.MustCompile(element)
	valid := regexp.MustCompile(`^[ ,]*(?:` + element + ` *(?:,[ ,]*|$))*$`)
	f.Fuzz(func(t *testing.T, value string) {
		got := string(appendClientDirectives(nil, []byte(value)))
		if again := string(appendClientDirectives(nil, []byte(got))); again != got {
			t.Errorf("appendClientDirectives is not idempotent: %q became %q, and then %q", value, got, again)
		}
		if !valid.MatchString(value) {
			return
		}
		want := ""
		noStore := false
		lifetime := false
		for _, m := range directive.FindAllStringSubmatch(value, -1) {
			name := strings.ToLower(m[1])
			if !slices.Contains([]string{"public", "private", "s-maxage"}, name) {
				want += ", " + m[0]
			}
			noStore = noStore || strings.EqualFold(m[0], "no-store")
			lifetime = lifetime || name == "public" || ((name == "max-age" || name == "s-maxage") && !strings.HasSuffix(m[0], "=0"))
		}
		if got != want {
			t.Errorf("appendClientDirectives(%q) = %q, want %q", value, got, want)
		}
		skipped := route.LessCaching.Skips(&core.HeaderRule{Name: "Cache-Control", Values: []core.Template{{Text: value}}})
		if (noStore || lifetime) && skipped == noStore && !strings.Contains(value, "{") {
			t.Errorf("LessCaching.Skips(Cache-Control: %q) = %v, want %v", value, skipped, !noStore)
		}
	})
}
