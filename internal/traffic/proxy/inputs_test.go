package proxy_test

import (
	"fmt"
	"strings"
	"testing"
)

// checkReplies sends requests, each a target and header fields that are separated by " | ", and compares the codes of their replies.
func checkReplies(t *testing.T, routes string, requests map[string][]string) {
	t.Helper()
	s := newSite(t, "routes:\n"+routes+`
pools:
  app: { nodes: [ "10.0.0.1:80" ] }
  cache: { nodes: [ "10.0.0.2:80" ], keeps: cache }
  shards: { nodes: [ "a=10.0.0.3:80", "b=10.0.0.4:80" ], keeps: data, shards: [ a, b ] }`)
	for want, list := range requests {
		for _, request := range list {
			parts := strings.Split(request, " | ")
			if v := s.get(0, parts[0], append(parts[1:], "Host: h")...); v.reply != want || (want == "") != (v.node.Request != nil) {
				t.Errorf("GET %s: reply %q, forwarded %t; want reply %q", request, v.reply, v.node.Request != nil, want)
			}
		}
	}
}

func TestInputThatDecidesARestrictionMustHaveOneReading(t *testing.T) {
	checkReplies(t, `
  - { match: { path: /wiki/*, query: { action: delete } }, allow: 192.168.0.0/16, pool: app }
  - { match: { path: /wiki/*, query: { debug_mode: "" } }, respond: 403 }
  - { match: { path: /wiki/*, query: { "f[role]": admin } }, respond: 403 }
  - { match: { path: /staff, headers: { X-Role: admin } }, allow: 192.168.0.0/16, pool: app }
  - { match: { path: /docs/*, query: { page: public } }, pool: app }
  - { match: { path: /docs/help }, rewrite: "/docs?page=help", pool: app }
  - { match: { path: /docs/* }, allow: 192.168.0.0/16, pool: app }
  - { match: { path: /login, query: { step: password } }, rate: 5/min, pool: app }
  - { match: { path: /w/* }, rewrite: /wiki/*, pool: app }
  - { match: { path: /shop, query: { tag: new } }, pool: cache }
  - { match: { path: /list }, rewrite: "/items?limit=10", rate: 100/s, pool: app }
  - { pool: app }`, map[string][]string{
		"address_forbidden": {"/wiki?action=delete", "/wiki?action=delete&action=view", "/staff | X-Role: admin"},
		"value_ambiguous": {
			"/wiki?action=view&action=delete", "/wiki?action&x&%61ction=delete", "//WIKI/a?action=view&action=delete", "/wiki.php?action=view&action=delete",
			"/wiki?ACTION=delete", "/wiki?+action=delete", "/wiki?action%5B%5D=delete", "/wiki?action%00x=delete", "/wiki?x=1;action=delete", "/wiki?action=delete;",
			"/wiki?[action]=delete", "/wiki?action]=delete", "/wiki?action=view&%5Daction=delete", "/wiki?debug_mode[x]=1", "/wiki?debug[mode=1", "/wiki?f[role]x=admin",
			"/wiki?debug.mode=1", "/w/a?action=view&action=delete", "/docs?page=public&page=secret", "/docs/help?page=secret", "/login?step=name&step=password",
			"/staff | X-Role: user | X-Role: admin", "/staff | X_Role: admin", "/staff | X-Role: user | x_role: admin",
		},
		"": {
			"/wiki?action=view", "/wiki?action=view&action=v%69ew", "/wiki?action=view&tag=a&tag=b", "/wiki?actions=delete&action_id=1&_action=1", "/wiki?f[role]=user&f[size]=1&debug_mode2", "/wiki?action=a%3Bb", "/blog?action=a&action=b",
			"/docs?page=public", "/docs/help?page=help", "/shop?tag=new&tag=old", "/list?limit=50", "/staff | X-Role: user | X-Role: user", "/ | X-Role: user | X-Role: admin",
		},
	})
}

func TestRepeatedParameterIsFoundAmongIndexedValues(t *testing.T) {
	routes := ""
	for i := range 20 {
		routes += fmt.Sprintf("  - { match: { query: { org: o%d } }, allow: 192.168.0.0/16, pool: app }\n", i)
	}
	checkReplies(t, routes+"  - { pool: app }", map[string][]string{"value_ambiguous": {"/?org=other&org=o17"}, "": {"/?org=other"}})
}

func TestRequestWithManyAmbiguousInputsIsRefusedWithoutASearch(t *testing.T) {
	routes, query := "", ""
	for i := range 9 {
		routes += fmt.Sprintf("  - { match: { path: /shop, query: { p%d: v } }, pool: app }\n", i)
		query += fmt.Sprintf("P%d&", i)
	}
	checkReplies(t, routes+"  - { match: { path: /login }, rate: 5/s, pool: app }\n  - { pool: app }",
		map[string][]string{"value_ambiguous": {"/?" + query}, "": {"/?" + query[len("P0&"):]}})
}

func TestInputThatNamesATenantMustHaveOneReading(t *testing.T) {
	checkReplies(t, `
  - { match: { path: /query, query: { db: big } }, pool: app }
  - { match: { path: /query }, key: "query:db", pool: shards }
  - { match: { path: /header }, key: "header:X-Org", pool: shards }
  - { match: { path: /cookie }, key: "cookie:org", pool: shards }
  - { match: { path: /either }, key: [ "header:X-Org", "query:db" ], pool: shards }
  - { match: { path: "/t/{name}" }, key: "{name}", rewrite: "/query?db={name}", pool: shards }
  - { match: { path: /cache }, key: "query:db", pool: cache }`, map[string][]string{
		"key_missing": {"/header | X_Org: a"},
		"value_ambiguous": {
			"/query?db=a&db=b", "/query?db=big&db=b", "/query?db=a&DB=b", "/header | X-Org: a | X-Org: b", "/header | X-Org: a | X_Org: b",
			"/cookie | Cookie: org=a; org=b", "/cookie | Cookie: ORG=b; org=a", "/query?db=a&[db]=b", "/cookie | Cookie: org=a | Cookie: org=b", "/either?db=a | X_Org: b", "/t/a?db=b",
		},
		"": {
			"/query?db=a&db=%61", "/query?db=a&x=1&x=2", "/header?db=a&db=b | X-Org: a | X-Org: a", `/cookie | Cookie: x=1; org=a; x=2; org="a"`,
			"/t/a?db=a", "/cache?db=a&db=b",
		},
	})
}
