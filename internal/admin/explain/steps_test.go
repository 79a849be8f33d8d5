package explain_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/config"
	"roost/internal/plan/control"
)

const rulesFile = `
listeners:
  web: { address: ":1080", trusted_proxies: 10.9.0.0/16 }
  plain: { address: ":1081", redirect: https, response_headers: { Server: "" } }
  edge:
    address: ":1082"
    trusted_proxies: 10.9.0.0/16
    request_headers: { X-Origin: "{scheme} {client_ip}", X-Request-ID: "{request_id}" }
  raw: { address: ":1883", protocol: tcp }
routes:
  - { name: blocked, match: { listener: raw, client: 198.51.100.7 }, respond: 403 }
  - { name: office, match: { listener: web, path: /staff, client: [ 10.1.0.0/16, 10.2.0.0/16 ] }, key: none }
  - { name: raw, match: { listener: raw }, allow: 10.0.0.0/8 }
  - { name: acme, match: { listener: plain, path: /acme/* }, respond: { text: token } }
  - { name: admin, match: { listener: web, path: /admin/* }, allow: 10.0.0.0/8, key: none }
  - { name: gone, match: { listener: web, path: /gone }, respond: 410 }
  - { name: old, match: { listener: web, path: /old/* }, redirect: "{scheme}://{host}/*" }
  - name: pads
    match: { listener: edge, path: "/p/{pad}/*" }
    key: { from: "{pad}", decode: true, lower: true }
    rewrite: /*
    request_headers: { X-Pad: "{pad}", X-User: "{header:X-Name}", +X-Tag: "{query:tag}", Authorization: Bearer hush, X-Internal-Key: hush }
    response_headers: { +Vary: Origin }
  - { name: limited, match: { listener: web, path: /limited }, key: "query:org", on_missing_key: client_ip, rate: [ 12/s, { limit: 200/min, by: key, burst: 20 } ] }
  - { name: packed, match: { listener: web, path: /packed }, compress: true, key: none }
  - { name: app, match: { listener: web, path: /app/* }, rewrite: /*, key: none }
  - { name: sticky, match: { listener: [ web, edge ] }, key: "cookie:lb", on_missing_key: set_cookie }
pools:
  app: { nodes: [ a=10.0.0.1:80 ], keeps: cache }
`

func TestStepsOfRoutesMatchGoldenFile(t *testing.T) {
	cfg, diags := config.Parse("test.yaml", []byte(rulesFile))
	if cfg == nil {
		t.Fatalf("the configuration is rejected: %v", diags)
	}
	snap, err := control.Assemble(cfg)
	if err != nil {
		t.Fatal(err)
	}
	proxied := []string{"X-Forwarded-For: 192.0.2.7, 10.9.0.2", "X-Forwarded-Proto: https", "X-Request-ID: abc"}
	var got bytes.Buffer
	for _, q := range []api.Request{
		{URL: "/admin/x"},
		{URL: "/admin/x", Client: "10.0.0.9"},
		{URL: "/admin/x", Client: "10.9.0.1", Fields: proxied},
		{URL: "/admin/x", Fields: []string{"X-Forwarded-For: 10.0.0.9"}},
		{URL: "//admin/x"},
		{URL: "/GONE"},
		{URL: "/staff"},
		{URL: "/staff", Client: "::ffff:10.2.0.9"},
		{URL: "/", Listener: "raw", Client: "198.51.100.7"},
		{URL: "/limited?org=acme"},
		{URL: "/limited", Client: "2001:db8::7"},
		{URL: "/limited/?org=acme"},
		{URL: "/packed"},
		{URL: "/packed", Fields: []string{"Accept-Encoding: gzip, zstd;q=0.5"}},
		{URL: "/app/limited"},
		{URL: "/app/admin/x"},
		{URL: "/app?a=b"},
		{URL: "http://a.test:8080/old/a"},
		{URL: "https://a.test/old/a%2Fb?c"},
		{URL: `http://a.test/old/\evil.example`},
		{URL: "/old/x"},
		{URL: "/p/My%20Pad/a%2Fb?c", Listener: "edge"},
		{URL: "/p/x/?tag=1", Listener: "edge", Client: "10.9.0.1", Fields: append(proxied, "X-Name: ann")},
		{URL: "/"},
		{URL: "/", Fields: []string{"Cookie: lb=7"}},
		{URL: "/acme/x", Listener: "plain"},
		{URL: "/gone", Listener: "plain"},
		{URL: "tcp://a.test", Listener: "raw"},
	} {
		a, err := explain.Explain(snap, q, nil)
		if err != nil {
			t.Fatal(err)
		}
		if text, _ := json.Marshal(a); strings.Contains(string(text), "hush") {
			t.Errorf("the explanation reveals a credential: %s", text)
		}
		a.Candidates = nil
		fmt.Fprintln(&got, "==", q.URL, q.Client, q.Fields)
		explain.Text(&got, a)
		fmt.Fprintln(&got)
	}
	golden(t, "steps", got.Bytes())
}
