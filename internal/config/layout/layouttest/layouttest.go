// Package layouttest makes random edits of a file that has a pool of tenants, for property tests.
package layouttest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// Machines is the number of addresses that a File can use.
const Machines = 7

// File is a configuration with the pool tenants, which keeps data at first, and the pool site.
type File struct {
	routes []route
	pool   string
	keeps  string
	nodes  map[string]int // the machine of each name
	shards []string
	pins   map[string]string
}

type route struct {
	host, path, method, key, pool, port string
	responds                            bool
}

// Request is a request of a client. Org is the value of the field X-Org.
type Request struct{ Method, Host, Path, Org string }

// New returns the file that all edits begin with.
func New() *File {
	return &File{pool: "tenants", keeps: "data", nodes: map[string]int{"a": 0, "b": 1, "c": 2, "d": 3}, shards: []string{"a", "b", "c"}, pins: map[string]string{"t0": "d"},
		routes: []route{
			{path: "/t/ping/x", key: "none", pool: "tenants"},
			{host: "blog.test", key: "none", pool: "site"},
			{path: "/t/{tenant}/*", key: "{tenant}", pool: "tenants"},
			{host: "api.test", path: "/v1/*", key: "header:X-Org", pool: "tenants"},
			{host: "api.test", path: "/v2/*", key: "path[1]", pool: "tenants"},
			{key: "none", pool: "site"},
		}}
}

// Requests returns requests that the file of New gives to tenants.
func Requests() (all []Request) {
	for i := range 8 {
		tenant := fmt.Sprint("t", i)
		method := []string{"GET", "PUT"}[i%2]
		all = append(all, Request{method, "www.test", "/t/" + tenant + "/x", "other"}, Request{method, "api.test", "/t/" + tenant + "/y/z", tenant},
			Request{method, "api.test", "/v1/x", tenant}, Request{method, "api.test", "/v2/" + tenant + "/x", "other"})
	}
	return all
}

func oneOf[T any](rnd *rand.Rand, choices ...T) T { return choices[rnd.IntN(len(choices))] }

// Edited returns a copy of f with one random edit, which may make it invalid.
func (f *File) Edited(rnd *rand.Rand) *File {
	next := &File{slices.Clone(f.routes), f.pool, f.keeps, maps.Clone(f.nodes), slices.Clone(f.shards), maps.Clone(f.pins)}
	name := oneOf(rnd, "a", "b", "c", "d", "e")
	tenant := fmt.Sprint("t", rnd.IntN(8))
	switch rnd.IntN(20) {
	case 0:
		next.nodes[name] = rnd.IntN(Machines - 2)
	case 1:
		delete(next.nodes, name)
	case 2:
		next.nodes["a"], next.nodes["b"] = next.nodes["b"], next.nodes["a"]
	case 3:
		next.shards = slices.DeleteFunc(next.shards, func(s string) bool { return s == name })
		if len(next.shards) == len(f.shards) {
			next.shards = append(next.shards, name)
		}
	case 4, 5:
		next.pins[tenant] = name
	case 6:
		delete(next.pins, oneOf(rnd, "t0", tenant))
	case 7:
		next.keeps = oneOf(rnd, "rooms", "cache", "sessions")
	case 8:
		next.pool = "renamed"
	default:
		next.editRoutes(rnd)
	}
	return next
}

func (f *File) editRoutes(rnd *rand.Rand) {
	random := route{host: oneOf(rnd, "", "", "api.test", "www.test", "*.test", "new.example"),
		path:   oneOf(rnd, "", "/t/*", "/t/t1/*", "/t/{tenant}/*", "/{tenant}/*", "/v1/*", "/v2/*", "/new/*", "/new/{tenant}", "~ ^/t/t[0-3]/", "~ /x$"),
		method: oneOf(rnd, "", "", "", "GET", "PUT"), key: oneOf(rnd, "none", "path[0]", "path[1]", "header:X-Org", "{tenant}"),
		pool: oneOf(rnd, "tenants", "tenants", "site"), port: oneOf(rnd, "", "", "", "second"), responds: rnd.IntN(8) == 0}
	i := rnd.IntN(len(f.routes))
	r := &f.routes[i]
	switch rnd.IntN(12) {
	case 0:
		r.host = random.host
	case 1:
		r.path = random.path
	case 2:
		r.method = random.method
	case 3:
		r.key = random.key
	case 4:
		r.pool = random.pool
	case 5:
		r.port = random.port
	case 6:
		if len(f.routes) > 1 {
			f.routes = slices.Delete(f.routes, i, i+1)
		}
	case 7:
		moved := *r
		f.routes = slices.Insert(slices.Delete(f.routes, i, i+1), rnd.IntN(len(f.routes)), moved)
	default:
		f.routes = slices.Insert(f.routes, i, random)
	}
}

// Text returns the routes and pools of f. addresses has that of each machine, all on one host. The last is the site, and the
// one before it is the port second of the tenants' nodes.
func (f *File) Text(addresses []string) string {
	var b strings.Builder
	b.WriteString("routes:\n")
	for _, r := range f.routes {
		fmt.Fprintf(&b, "  - { %s }\n", r.text(f.pool))
	}
	var nodes, pins []string
	for _, name := range slices.Sorted(maps.Keys(f.nodes)) {
		nodes = append(nodes, fmt.Sprintf("%q", name+"="+addresses[f.nodes[name]]))
	}
	for _, tenant := range slices.Sorted(maps.Keys(f.pins)) {
		pins = append(pins, fmt.Sprintf("%s: { nodes: [ %s ] }", tenant, f.pins[tenant]))
	}
	second := addresses[Machines-2]
	fmt.Fprintf(&b, "pools:\n  site: { nodes: [ %q ] }\n  %s:\n    nodes: [ %s ]\n    ports: { second: %s }\n    pins: { %s }\n    keeps: %s\n",
		addresses[Machines-1], f.pool, strings.Join(nodes, ", "), second[strings.LastIndexByte(second, ':')+1:], strings.Join(pins, ", "), f.keeps)
	if f.keeps == "data" {
		fmt.Fprintf(&b, "    hold_for: 0s\n    shards: [ %s ]\n", strings.Join(f.shards, ", "))
	}
	return b.String()
}

func (r route) text(tenants string) string {
	var match []string
	if r.host != "" {
		match = append(match, fmt.Sprintf("host: %q", r.host))
	}
	if expression, isRegexp := strings.CutPrefix(r.path, "~ "); isRegexp {
		match = append(match, fmt.Sprintf("path_regex: %q", expression))
	} else if r.path != "" {
		match = append(match, fmt.Sprintf("path: %q", r.path))
	}
	if r.method != "" {
		match = append(match, "methods: "+r.method)
	}
	text := "match: { " + strings.Join(match, ", ") + " }, "
	switch {
	case r.responds:
		return text + "respond: 503"
	case r.pool == "site":
		return text + fmt.Sprintf("key: %q, pool: site", r.key)
	case r.port != "":
		text += "port: " + r.port + ", "
	}
	return text + fmt.Sprintf("key: %q, pool: %s", r.key, tenants)
}
