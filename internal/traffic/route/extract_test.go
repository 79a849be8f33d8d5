package route

import (
	"crypto/ed25519"
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"roost/internal/core"
	"roost/internal/format/jwt"
	"roost/internal/testkit/budgettest"
)

func jwtOf(claims string) string {
	e := base64.RawURLEncoding
	return e.EncodeToString([]byte(`{"alg":"RS256"}`)) + "." + e.EncodeToString([]byte(claims)) + ".c2ln"
}

func TestEverySourceYieldsItsPartOfTheRequest(t *testing.T) {
	claims := `{"org":"acme","n":17,"nested":{"deep":{"room":"r\u00fcm"}},"https://x.io/org.id":true,"empty":"","list":["a"]}`
	fields := []string{
		"X-Org: acme", "X-Org: other", "X-Empty: ", "Cookie: a=1; session=" + jwtOf(claims) + ` ; q="quoted"; a=2;novalue; e=`,
		"Authorization: bearer  " + jwtOf(claims), "X-Token: " + jwtOf(`{"org":"raw"}`),
	}
	target := "/r/my%41pp/a%2fb/?Ids[]=7&x=1&a+b=c%2Bd+e&x=2&empty=&flag&pct=%zz&%78y=z&t=" + jwtOf(`{"org":"query"}`)
	for key, want := range map[string]string{
		"path":                           "/r/myApp/a%2Fb/",
		"path[0]":                        "r",
		"path[2]":                        "a%2Fb",
		"path[-2]":                       "a%2Fb",
		"path[-4]":                       "r",
		"path[3]":                        "none", // the segment after the trailing slash is empty
		"path[4]":                        "none",
		"path[-5]":                       "none",
		"{app}/{fn}":                     "myApp/a%2Fb/",
		"{app}":                          "myApp",
		"host":                           "example.com",
		"method":                         "POST",
		"client_ip":                      "192.0.2.7",
		"sni":                            "sni.example.com",
		"cert:cn":                        "device-7",
		"cert:o":                         "acme",
		"cert:ou":                        "none",
		"cert:dns":                       "seven.example.org",
		"cert:uri":                       "spiffe://example.org/Device/7",
		"cert:email":                     "seven@example.org",
		"cert:spiffe":                    "example.org/Device/7",
		"{cert:o}/{cert:cn}":             "acme/device-7",
		"cert:cn ~ ^device-(.+)":         "7",
		"header:x-org":                   "acme",
		"Header: X-Org":                  "acme",
		"{HOST}/{Path[0]}":               "example.com/r",
		"Client-IP":                      "192.0.2.7",
		"header:X-Empty":                 "none",
		"header:X-None":                  "none",
		"cookie:a":                       "1",
		"cookie:q":                       "quoted",
		"cookie:e":                       "none",
		"cookie:novalue":                 "none",
		"cookie:Session":                 "none",
		"query:x":                        "1",
		"query:xy":                       "z",
		"query:a b":                      "c+d e",
		"query:Ids[]":                    "7", // names are case-sensitive, also if they contain a bracket
		"Query:Ids[]":                    "7",
		"query:empty":                    "none",
		"query:flag":                     "none",
		"query:pct":                      "%zz",
		"jwt:org":                        "acme",
		"jwt:n":                          "17",
		"jwt:nested.deep.room":           "r\u00fcm",
		"jwt:https://x.io/org.id":        "true",
		"jwt:nested":                     "none",
		"jwt:list":                       "none",
		"jwt:empty":                      "none",
		"jwt:no":                         "none",
		"jwt:org at cookie:session":      "acme",
		"jwt:org at query:t":             "query",
		"jwt:org at header:X-Token":      "raw",
		"jwt:org at header:X-Org":        "none",
		"{header:X-Org}-{query:x}":       "acme-1",
		"{header:X-Org}-{query:no}":      "none",
		"{{{method}}}":                   "{POST}",
		"}}{path[0]}{{":                  "}r{",
		"v1/{host}":                      "v1/example.com",
		"path ~ ^/r/([^/]+)":             "myApp",
		"path ~ [A-Z]pp":                 "App",
		"path ~ ^/x":                     "none",
		"path ~ ^(x)?":                   "none",
		"path ~ ^()":                     "none",
		"{app}/{fn} ~ /(?:a%2F)(.)":      "b",
		"{header:X-Org}-{query:x} ~ -.*": "-1",
	} {
		text, token, _ := strings.Cut(key, " at ")
		text, regex, _ := strings.Cut(text, " ~ ")
		rt, want2 := keyed(t, core.Match{Paths: patterns(t, "/r/{app}/{fn...}")}, text, token, regex)
		r := request("POST", "Example.COM:8080", target, want2, fields...)
		r.SNI = "SNI.example.com."
		r.Cert = &core.CertNames{CommonName: "device-7", Orgs: []string{"acme", "more"}, DNS: []string{"Seven.example.org", "b"},
			URIs: []string{"spiffe://example.org/Device/7"}, Emails: []string{"seven@example.org"}, SPIFFE: "example.org/Device/7"}
		if Match(&core.ListenerView{Routes: []*core.Route{rt}}, r) == nil {
			t.Fatal("Match = nil, want the only route")
		}
		got, ok := Extract(rt, r, nil, 0)
		if !ok {
			got = []byte("none")
		}
		if string(got) != want {
			t.Errorf("Extract of the key %s = %q, want %q", key, got, want)
		}
	}
}

func TestUnverifiedCertificateYieldsNoKey(t *testing.T) {
	for _, name := range []string{"cn", "o", "ou", "dns", "uri", "email", "spiffe"} {
		rt, want := keyed(t, core.Match{Paths: patterns(t, "/")}, "cert:"+name, "", "")
		for _, names := range []*core.CertNames{nil, {}} {
			r := request("GET", "lb", "/", want)
			r.Cert = names
			if Match(&core.ListenerView{Routes: []*core.Route{rt}}, r) == nil {
				t.Fatal("Match = nil, want the only route")
			}
			if key, ok := Extract(rt, r, nil, 0); ok {
				t.Errorf("Extract of cert:%s from the names %+v = %q, want no key", name, names, key)
			}
		}
	}
}

func keyed(t testing.TB, m core.Match, text, token, regex string) (*core.Route, []string) {
	t.Helper()
	sc := Scope{Captures: Captures(m.Paths)}
	var err error
	if token != "" {
		sc.Token, err = ParseToken(token)
		if err != nil {
			t.Fatal(err)
		}
	}
	p, err := ParseKey(text, sc)
	if err != nil {
		t.Fatalf("ParseKey(%q): %v", text, err)
	}
	if regex != "" {
		p.Regexp, err = ParseRegexp(regex)
		if err != nil {
			t.Fatal(err)
		}
	}
	rt, want, err := Bind(&core.Route{Match: m, Keys: []core.KeyProgram{p}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return rt, want
}

func TestTheFirstKeyPresentWins(t *testing.T) {
	rt, want := compile(t, core.Match{}, "header:X-Org", "query:org", "path[0]")
	lv := &core.ListenerView{Routes: []*core.Route{rt}}
	for _, c := range []struct{ target, field, want string }{
		{"/p?org=q", "X-Org: h", "h"}, {"/p?org=q", "X-Org: ", "q"}, {"/p?org=", "", "p"}, {"/", "", "none"},
	} {
		r := request("GET", "", c.target, want, c.field)
		Match(lv, r)
		got, ok := Extract(rt, r, make([]byte, 3, 8), 0)
		if !ok {
			got = []byte("none")
		}
		if string(got) != c.want {
			t.Errorf("key of %s with the field %q = %q, want %q", c.target, c.field, got, c.want)
		}
	}
}

func TestMissingKeyMayFallBackToClientAddress(t *testing.T) {
	rt, _ := compile(t, core.Match{}, "query:no")
	r := request("GET", "", "/", nil)
	Match(&core.ListenerView{Routes: []*core.Route{rt}}, r)
	for client, want := range map[string]string{"192.0.2.7": "192.0.2.7", "::ffff:192.0.2.7": "192.0.2.7", "fe80::1%eth0": "fe80::1", "": "none"} {
		r.Client = netip.Addr{}
		if client != "" {
			r.Client = netip.MustParseAddr(client)
		}
		for _, on := range []core.OnMissing{core.MissingBalance, core.MissingReject, core.MissingClientIP} {
			rt.OnMissing = on
			got, ok := Extract(rt, r, nil, 0)
			if on != core.MissingClientIP || client == "" {
				if ok || got != nil {
					t.Errorf("on_missing_key %v, client %q: Extract = %q, want no key", on, client, got)
				}
			} else if string(got) != want {
				t.Errorf("fallback key for the client %s = %q, want %q", client, got, want)
			}
		}
	}
}

func TestKeysAreTruncatedAndScratchBufferNeverGrows(t *testing.T) {
	long := strings.Repeat("x", core.MaxKey)
	for _, text := range []string{"path", "query:q", "{path}{query:q}{client_ip}{method}{jwt:c}", "{path}{path}{path}", "jwt:c"} {
		rt, want := compile(t, core.Match{}, text)
		r := request("GET", "", "/"+long+"?q="+long, want, "Authorization: "+jwtOf(`{"c":"`+long+`"}`))
		Match(&core.ListenerView{Routes: []*core.Route{rt}}, r)
		scratch := make([]byte, 0, core.MaxKey)
		key, ok := Extract(rt, r, scratch, 0)
		if !ok || len(key) != core.MaxKey || &key[0] != &scratch[:1][0] {
			t.Errorf("Extract of %s = %d bytes with capacity %d, %v; want %d bytes in the scratch buffer, true", text, len(key), cap(key), ok, core.MaxKey)
		}
	}
}

func TestInvalidKeysAreRejectedWithErrorOffset(t *testing.T) {
	for text, want := range map[string]struct {
		off int
		msg string
	}{
		"":                  {0, "missing name"},
		"{}":                {1, "missing name"},
		"pth":               {0, `"pth" is not a part of a request`},
		"{app}/{fun}":       {7, `"fun" is not a capture`},
		"app":               {0, `app is a capture; write "{app}"`},
		"{fn...}":           {3, "write {fn}"},
		"{app":              {0, "never closed"},
		"a{{{app":           {3, "never closed"},
		"{app}}":            {5, "unmatched closing brace"},
		"plain":             {0, "not a part of a request"},
		"{{plain}}":         {0, "same key"},
		"path:x":            {4, "unexpected text after path"},
		"client_ip:":        {9, "unexpected text after client_ip"},
		"path[x]":           {5, `"x" is not a segment index`},
		"path[64]":          {5, "not a segment index"},
		"path[0":            {4, "never closed"},
		"path[0]x":          {7, "unexpected text after"},
		"header:":           {7, "a name is missing"},
		"header":            {6, "a name is missing"},
		"header:X Org":      {8, "is not allowed in a header name"},
		"header:Host":       {7, "write host"},
		"x{header:h\u00fc}": {10, "is not allowed"},
		"cookie:a;b":        {8, "is not allowed in a cookie name"},
		"{query:}":          {7, "a name is missing"},
		"jwt:":              {4, "a name is missing"},
		"{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}{method}": {128, "at most 16 parts"},
		"{path}" + strings.Repeat("x", MaxText): {MaxText, "at most 1024 bytes"},
	} {
		_, err := ParseKey(text, Scope{Captures: []string{"app", "fn"}})
		wantSyntaxError(t, text, err, want.off, want.msg)
	}
	for text, want := range map[string]string{"path": "header:NAME, cookie:NAME or query:NAME", "cookie:": "a name is missing", "x": "not a part"} {
		if _, err := ParseToken(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseToken(%q) = %v, want an error containing %q", text, err, want)
		}
	}
	_, err := ParseRegexp("^a(b")
	wantSyntaxError(t, "^a(b", err, 0, "missing closing )")
	_, err = ParseRegexp("x[b-a]")
	wantSyntaxError(t, "x[b-a]", err, 2, "invalid character class range")
	_, err = ParseRegexp(strings.Repeat("a", MaxText+1))
	wantSyntaxError(t, "a...", err, MaxText, "at most")
	_, err = ParseField("a b")
	wantSyntaxError(t, "a b", err, 1, "is not allowed")
}

func TestUnknownNameErrorListsKnownNames(t *testing.T) {
	_, err := ParseKey("{ap}", Scope{Captures: []string{"app"}})
	se := err.(*SyntaxError)
	if se.Got != "ap" || se.Known[0] != "app" || len(se.Known) < 5 {
		t.Errorf("ParseKey({ap}) error = %+v, want Got = ap and at least 5 known words, with app first", se)
	}
}

func TestRoutesOfOneListenerShareFieldSlots(t *testing.T) {
	a, want := compile(t, core.Match{Fields: []core.FieldMatch{{Name: "x-a"}}}, "{header:X-B}{cookie:c}", "jwt:x")
	if got := strings.Join(want, " "); got != "x-a x-b cookie authorization" {
		t.Errorf("field slots = %s, want x-a x-b cookie authorization", got)
	}
	b, want, err := Bind(a, []string{"authorization", "x-b"})
	if got := strings.Join(want, " "); err != nil || got != "authorization x-b x-a cookie" {
		t.Errorf("Bind to existing slots = %s, %v; want authorization x-b x-a cookie, nil", got, err)
	}
	if b.Match.Fields[0].Slot != 2 || b.Keys[0].Ops[0].Index != 1 || b.Keys[0].Ops[1].Index != 3 || b.Keys[1].Ops[0].Index != 0 {
		t.Errorf("second bound route = %+v, want the match in slot 2 and the key parts in slots 1, 3 and 0", b)
	}
	if a.Match.Fields[0].Slot != 0 || a.Keys[0].Ops[0].Index != 1 || a.Keys[1].Ops[0].Index != 3 {
		t.Errorf("first route after the second Bind = %+v, want its slots unchanged (0, 1 and 3)", a)
	}
	var full []string
	for i := range core.MaxRouteFields {
		full = append(full, fmt.Sprintf("x-%d", i))
	}
	if _, _, err := Bind(a, full); err == nil || !strings.Contains(err.Error(), "cannot use field") {
		t.Errorf(`Bind with all slots taken = %v, want an error containing "cannot use field"`, err)
	}
}

func TestKeyProgramReportsUnverifiedToken(t *testing.T) {
	for text, want := range map[string]bool{"path": false, "jwt:a": true, "{path}{jwt:a}": true} {
		p, err := ParseKey(text, Scope{})
		if err != nil || p.Unverified() != want {
			t.Errorf("key %s: Unverified() = %v with parse error %v, want %v and nil", text, p.Unverified(), err, want)
		}
	}
	p, _ := ParseKey("jwt:a", Scope{Verify: &jwt.Keys{}})
	if p.Unverified() {
		t.Error("Unverified() = true for a JWT key with verification keys, want false")
	}
}

func TestMatchingAndFindingKeysAllocateNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	for _, text := range []string{
		"{app}/{fn}", "path", "host", "path[-1]", "header:X-Org", "query:a b", "cookie:c", "client_ip", "sni", "jwt:nested.room", "cert:cn", "cert:dns",
		"{header:X-Org}-{query:room}-{cookie:c}-{jwt:org}-{client_ip}",
	} {
		if budgettest.RaceEnabled && strings.Contains(text, "jwt:") {
			continue // the JSON decoder comes from a sync.Pool, which drops items under the race detector
		}
		rt, want := compile(t, core.Match{Paths: patterns(t, "/r/{app}/{fn...}")}, "query:missing", text)
		lv := &core.ListenerView{Routes: []*core.Route{rt}, FieldNames: want}
		r := request("GET", "EXAMPLE.com:80", "/r/app/f%2Fn?room=1&a%20b=x", want, "X-Org: acme", "Cookie: a=b; c=d",
			"Authorization: Bearer "+jwtOf(`{"org":"acme","nested":{"room":17}}`))
		r.SNI = "Example.com"
		r.Cert = &core.CertNames{CommonName: "device-7", DNS: []string{"seven.example.org"}}
		scratch := make([]byte, 0, core.MaxKey)
		if n := testing.AllocsPerRun(100, func() {
			if _, ok := Extract(Match(lv, r), r, scratch, 0); !ok {
				t.Fatalf("Extract of %s found no key", text)
			}
		}); n != 0 {
			t.Errorf("Match and Extract of %s: %v allocations, want 0", text, n)
		}
	}
	r := request("GET", "", "/%61%zz", nil)
	if n := testing.AllocsPerRun(100, func() { Match(&core.ListenerView{}, r) }); n != 1 {
		t.Errorf("Match of a path that needs normalizing: %v allocations, want 1", n)
	}
}

// BenchmarkMatchAndExtract has a budget of 150 ns.
func BenchmarkMatchAndExtract(b *testing.B) {
	for _, c := range []struct{ pattern, key, target string }{
		{"/r/{app}/{fn...}", "{app}/{fn}", "/r/myapp/hello/world"},
		{"", "path", "/r/myapp/hello/world"},
		{"", "jwt:org_id", "/"},
	} {
		b.Run(strings.Trim(c.pattern+" "+c.key, " "), func(b *testing.B) {
			rt, want := compile(b, core.Match{Paths: patterns(b, c.pattern)}, c.key)
			lv := &core.ListenerView{Routes: []*core.Route{rt}, FieldNames: want}
			r := request("GET", "example.com", c.target, want, "Authorization: Bearer "+
				jwtOf(`{"iss":"https://idp.example.com/","sub":"user-17","aud":["a","b"],"exp":1900000000,"org_id":"acme","scope":"read write"}`))
			scratch := make([]byte, 0, core.MaxKey)
			b.ReportAllocs()
			for b.Loop() {
				if _, ok := Extract(Match(lv, r), r, scratch, 0); !ok {
					b.Fatalf("Extract of %s found no key", c.key)
				}
			}
		})
	}
}

func TestForgedTokenYieldsNoKey(t *testing.T) {
	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	ks, err := jwt.NewKeys([]jwt.VerifyKey{{Material: private.Public()}})
	if err != nil {
		t.Fatal(err)
	}
	p, err := ParseKey("jwt:org", Scope{Verify: ks})
	if err != nil {
		t.Fatal(err)
	}
	rt, want, err := Bind(&core.Route{Keys: []core.KeyProgram{p}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	encode := base64.RawURLEncoding.EncodeToString
	good := encode([]byte(`{"alg":"EdDSA"}`)) + "." + encode([]byte(`{"org":"acme"}`))
	good += "." + encode(ed25519.Sign(private, []byte(good)))
	for token, key := range map[string]string{good: "acme", jwtOf(`{"org":"acme"}`): "", good[:len(good)-8]: ""} {
		r := request("GET", "", "/", want, "Authorization: Bearer "+token)
		if got, ok := Extract(rt, r, nil, 0); string(got) != key || ok != (key != "") {
			t.Errorf("Extract from the token %s = %q, %v; want %q, %v", token, got, ok, key, key != "")
		}
	}
}

// Extract returns the key of a request, after its look_up file.
func Extract(rt *core.Route, r *core.Request, scratch []byte, now int64) (key []byte, ok bool) {
	key, index, ok := ExtractValue(rt, r, scratch, now)
	if ok && index >= 0 {
		if group := ListedGroup(&rt.Keys[index], key); group != "" {
			key = append(key[:0], group...)
		}
	}
	return key, ok
}
