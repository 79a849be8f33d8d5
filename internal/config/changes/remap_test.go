package changes

import (
	"fmt"
	"strings"
	"testing"
)

func TestRemapsStateTheShareOfTenants(t *testing.T) {
	const (
		route = `{ match: { path: "/v2/*" }, key: "path[1]" }`
		three = "keeps: data, shards: [ a, b, c ]"
		rooms = "keeps: rooms, moves: { when: idle, remember: 8760h }"
	)
	file := func(routes, pool string) string {
		return fmt.Sprintf("routes: [ %s ]\npools: { p: { nodes: [ a=10.0.0.1:80, b=10.0.0.2:80, c=10.0.0.3:80, d=10.0.0.4:80 ], %s } }", routes, pool)
	}
	data := file(route, three)
	pinned := file(route, "keeps: data, shards: [ c, b, a ], pins: { k: { nodes: [ d ] } }")
	for _, c := range []struct{ was, now, want string }{
		{data, pinned, ""},
		{data, strings.Replace(data, "10.0.0.1", "10.0.0.9", 1), ""},
		{data, file(`{ match: { path: "/v2/" }, key: none }, `+route, three), ""},
		{data, strings.Replace(data, "/v2/*", "/v3/*", 1), ""},
		{file(route, rooms), file(`{ key: host }`, rooms), ""},
		{data, file(route, "keeps: data, shards: [ a, b, c, d ]"), "gain d, so about 25 %"},
		{data, file(route, "keeps: data, shards: [ a, b ]"), "lose c, so about 33 %"},
		{data, file(route, "keeps: data, shards: [ a, b, d ]"), "gain d and lose c, so about 50 %"},
		{file(route, rooms), data, "from keeps: rooms to keeps: data, so about 75 %"},
		{data, file(route, "keeps: cache"), "from keeps: data to keeps: cache, so about 75 %"},
		{data, strings.Replace(data, "path[1]", "path[2]", 1), "from path[1] to path[2], so about 67 %"},
		{data, file(`{ key: "header:X-Org" }`, three), "from path[1] to header:X-Org, so about 67 %"},
		{data, strings.Replace(data, `"path[1]"`, `{ from: "path[1]", lower: true }`, 1), "in lower case"},
		{data, strings.Replace(data, `"path[1]"`, "none", 1), "to none"},
		{data, strings.Replace(data, "{ p:", "{ q:", 1), "is removed"},
		{pinned, strings.Replace(pinned, "nodes: [ d ]", "nodes: [ a ]", 1), ""},
		{pinned, data, `loses 1 pin ("k")`},
		{pinned, file(route, "keeps: data, shards: [ a, b, c, d ]"), `lacks their data, and pool p loses 1 pin ("k")`},
		{data, strings.NewReplacer("10.0.0.1", "10.0.0.2", "10.0.0.2", "10.0.0.1").Replace(data), "node a of pool p gets the address of node b, 10.0.0.2:80"},
		{data, strings.NewReplacer("10.0.0.1", "10.0.0.4", ", d=10.0.0.4:80", "").Replace(data), ""}, // a was restored on the spare machine
	} {
		got := Remaps(parse(t, c.was), parse(t, c.now))
		if len(got) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("from\n%s\nto\n%s\nRemaps() = %v, want %q", c.was, c.now, got, c.want)
		}
	}
}
