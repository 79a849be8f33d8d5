package config

import "testing"

func TestFirstMistakesGetARemedy(t *testing.T) {
	const pools = "\npools: { app: { nodes: [ 'a:1' ] } }"
	for text, want := range map[string]string{
		"listen: 8080" + pools: `write listeners: { web: { address: ":8080" } }`,
		"port: 81" + pools:     `write listeners: { web: { address: ":81" } }`,
		"key: X-Org" + pools:   `the key belongs in a route; write routes: [ { key: "header:X-Org" } ]`,
		"pools: { app: { nodes: 'a:1', key: 'cookie:id' } }": `the key belongs in a route; write routes: [ { key: "cookie:id" } ] at the top level`,
		"pools: { app: { nodes: 'a:1', interval: 1s } }":     "it belongs under pools.NAME.health",
		"pools: { app: { nodes: 'a:1', routes: [] } }":       "it belongs at the top level",
		"pools: { app: { nodes: 'a:1', helth: {} } }":        `did you mean "health"?`,
		"pools: [ 'a:1' ]":                                               "give each pool a name, as in " + poolExample,
		"pools: { app: [ 'a:1' ] }":                                      `write { nodes: [ "10.0.0.11:8080" ] }`,
		"nodes: [ 'a:1' ]" + pools:                                       "nodes belong in a pool; write " + poolExample,
		"match: { path: /a }" + pools:                                    "it belongs under routes[]",
		"route: []" + pools:                                              `did you mean "routes"?`,
		"routes: [ { path: /a } ]" + pools:                               "it belongs under routes[].match",
		"routes: { key: host }" + pools:                                  `begin each route with "- ", or write routes: [ { key: "host" } ]`,
		"routes: [ { key: X-User } ]" + pools:                            "write header:X-User",
		"routes: [ { key: tenant } ]" + pools:                            "write header:tenant, cookie:tenant or query:tenant",
		"listeners: [ ':81' ]" + pools:                                   `give each listener a name, as in listeners: { web: { address: ":81" } }`,
		"listeners: [ { address: ':81' } ]" + pools:                      `give each listener a name, as in listeners: { web: { address: ":81" } }`,
		"listeners: { address: ':81' }" + pools:                          `give each listener a name, as in listeners: { web: { address: ":81" } }`,
		"listeners: { web: 'localhost:81' }" + pools:                     `write { address: "localhost:81" }`,
		"listeners: { a: { address: ':1883' } }" + pools:                 "write protocol: tcp, or protocol: http if the clients use WebSockets",
		"listeners: { a: { address: ':8883' } }" + pools:                 "",
		"listeners: { a: { address: ':1883', protocol: http } }" + pools: "",
	} {
		_, found := parse("roost.yaml", []byte(text), testSystem(t))
		got := ""
		if len(found) > 0 {
			got = found[0].Fix
		}
		if got != want {
			t.Errorf("remedy for\n%s\n got %s\nwant %s", text, got, want)
		}
	}
}
