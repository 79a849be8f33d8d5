package config

import (
	"reflect"
	"strings"
	"testing"
)

func TestMistakesInRouteActionsAreExplained(t *testing.T) {
	for text, want := range map[string]string{
		`allow: []`:                                      "error: no network is given",
		`match: { path: [] }`:                            "error: no path is given",
		`match: { path: "/(a|)" }`:                       "error: an alternative cannot be empty",
		`match: { path: "/v(1|2)" }`:                     "error: this | is compared literally",
		`respond: 404, pool: fn`:                         "error: pool has no effect",
		`respond: 404, redirect: /`:                      "error: a route cannot have both",
		`respond: ok`:                                    `error: "ok" is not a status`,
		`respond: 301`:                                   "error: a response with status 301 needs a destination",
		`respond: { status: 204, text: x }`:              "error: a response with status 204 has no body",
		`respond: { file: absent.json }`:                 "error: the file cannot be read",
		`redirect: https`:                                "https://{host}/*",
		`match: { path: /a }, rewrite: /*`:               "error: * stands for the rest",
		`on_missing_key: set_cookie`:                     "error: set_cookie needs a key that is a whole cookie",
		`request_headers: { Content_Length: 1 }`:         "error: Content_Length cannot be changed",
		`response_headers: { +Connection: close }`:       "error: Connection cannot be changed",
		`request_headers: { Host: "" }`:                  "error: a request must have exactly one Host",
		`request_headers: { A: "x\r\nB: y" }`:            "error: a header value cannot contain line breaks",
		`request_headers: { X-A: a, x_a: b }`:            "appears twice",
		`request_headers: { A: "{requestid}" }`:          "request_id",
		`request_headers: { A: "{json:a}" }`:             "error: a header cannot use",
		`request_headers: { A: $remote_addr }`:           `write "{client_ip}"`,
		`request_headers: { A: "{jwt:sub}" }`:            "error: the JWT is not verified",
		`response_headers: { Vary: [ Accept, Origin ] }`: "error: this value is never used",
		`gzip: on`: "write compress: true", `root: /srv`: "does not serve folders", `cache: on`: "does not cache",
		`stripPrefix: /a`: "rewrite: /*", `backup: b`: "fallback: POOL", `balance: source`: "key: none",
	} {
		_, found := parse("roost.yaml", []byte(onePool+"routes: [ { "+text+" }, { match: { host: a } } ]"), testSystem(t))
		var got string
		for _, g := range found {
			if g.Path != "routes[1]" {
				got += string(g.Severity) + ": " + g.Message + "; " + g.Fix + "\n"
			}
		}
		if !strings.Contains(got, want) || strings.Count(got, "\n") != 1 {
			t.Errorf("%s: diagnostics %q, want one with %q", text, got, want)
		}
	}
}

func TestOnlyAllowAppliesToTCP(t *testing.T) {
	for text, valid := range map[string]bool{"allow: 10.0.0.0/8": true, "respond: 403": false, "rewrite: /": false,
		"request_headers: { A: b }": false, "match: { query: { a: b } }": false, "match: { json: { a: b } }": false} {
		cfg, found := parse("roost.yaml", []byte(onePool+"listeners: { db: { protocol: tcp } }\nroutes: [ { "+text+" } ]"), testSystem(t))
		if (cfg != nil) != valid {
			t.Errorf("%s on a TCP listener: diagnostics %+v, want it to load: %t", text, found, valid)
		}
	}
}

func TestRoutesWithoutAPoolSurviveTheEffectiveConfiguration(t *testing.T) {
	cfg, found := parse("roost.yaml", []byte(`
listeners: { plain: { redirect: https, response_headers: { Server: , +A: [ "{query:a}", "1" ] } } }
routes:
  - { match: { headers: { A: false, B: "false" }, query: { c: false, d: } }, respond: { text: '{"a":1}' } }
  - { redirect: "https://www.{host}/*" }
  - { match: { listener: plain, path: [ /a, "/(b|c)" ] }, respond: 404 }
`), testSystem(t))
	if len(found) > 0 {
		t.Fatalf("diagnostics %+v, want none", found)
	}
	first := cfg.Routes[0]
	f := cfg.Routes[0].Match.Fields
	if first.Reply.Type != "application/json" || !f[0].Absent || f[1].Absent || f[1].Exact != "false" || cfg.Routes[2].Name != "respond-2" ||
		!cfg.Listeners[0].Settings.Restricted {
		t.Errorf("want a JSON response, header A absent, B equal to \"false\", a third route respond-2 and a restricted listener, got:\n%s", cfg.Effective)
	}
	again, found := parse("roost.yaml", cfg.Effective, testSystem(t))
	if again == nil || !reflect.DeepEqual(again.Listeners, cfg.Listeners) {
		t.Errorf("the effective configuration has other listeners, or is rejected: %+v\n%s", found, cfg.Effective)
	}
}

func TestCaptureAndQueryKeysForOneOwnerDrawAWarning(t *testing.T) {
	for _, c := range []struct {
		key, keeps string
		warnings   int
	}{{`{ from: "{pad}", decode: false }`, "rooms", 1}, {`{ from: "{pad}", decode: false }`, "cache", 0}, {`"{pad}"`, "rooms", 0}} {
		_, found := parse("roost.yaml", []byte(`routes: [ { match: { path: "/p/{pad}" }, key: `+c.key+` }, { key: "query:padId" } ]
pools: { pads: { nodes: "a:1", keeps: `+c.keeps+` } }`), testSystem(t))
		if len(found) != c.warnings || found.Failed() {
			t.Errorf("key %s with keeps: %s: diagnostics %+v, want %d warnings and no error", c.key, c.keeps, found, c.warnings)
		}
	}
}

func TestCredentialFromAVariableStaysOutOfTheEffectiveConfiguration(t *testing.T) {
	w := testSystem(t)
	w.env = func(string) (string, bool) { return "hush", true }
	cfg, found := parse("roost.yaml", []byte(onePool+`routes: [ { request_headers: { Authorization: "Bearer ${TOKEN}" } } ]`), w)
	if cfg == nil || cfg.Routes[0].Headers.Request[0].Values[0].Text != "Bearer hush" {
		t.Fatalf("the header is not \"Bearer hush\", or the configuration is rejected: %+v", found)
	}
	if text := string(cfg.Effective); strings.Contains(text, "hush") || !strings.Contains(text, "Bearer ${TOKEN}") {
		t.Errorf("want \"Bearer ${TOKEN}\" and not the variable's value in the effective configuration, got:\n%s", text)
	}
}
