package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"roost/internal/format/human"
)

// Growth is a setting whose size a case varies. The case compares Roost with itself, and its requests
// make no use of the additional entries.
type Growth struct {
	Usual int `json:"usual"`
	Grown int `json:"grown"`
	// write adds the setting with n entries.
	write func(c *growthConfig, n int)
}

// growthContestants replace the usual contestants in cases with Growth.
var growthContestants = []contestant{
	{name: "usual", peer: true, bin: "roost", start: func(s setup) ([]string, map[string]string, []string) { return roostOfSize(s, s.c.Growth.Usual) }},
	{name: "grown", bin: "roost", start: func(s setup) ([]string, map[string]string, []string) { return roostOfSize(s, s.c.Growth.Grown) }},
}

const (
	// maxGrownCost is the goal of a case with Growth.
	maxGrownCost = 1.2
	// manyCertificates is the grown number of certificates, which is the most that a listener may have.
	manyCertificates = 1000
)

func growthCases() []Case {
	grow := func(name, what string, usual, grown int, write func(*growthConfig, int)) Case {
		return Case{Name: "grow-" + name, Pinned: true, Threads: 1, Conns: 64, Path: pathSmall, Goal: Goal{CPU, maxGrownCost, 1.05},
			About:  fmt.Sprintf("small requests with %s or %s %s, one core", human.Thousands(usual), human.Thousands(grown), what),
			Growth: &Growth{usual, grown, write}}
	}
	certificates := grow("certificates", "certificates, over TLS 1.3", 10, manyCertificates, (*growthConfig).addCertificates)
	certificates.Front = TLS
	handshakes := grow("handshakes", "certificates, and a full handshake each", 10, manyCertificates, (*growthConfig).addCertificates)
	handshakes.Front = TLS
	handshakes.PerRequest = true
	pools := grow("pools", "pools, and a search of each body for the key", 10, 10_000, (*growthConfig).addPools)
	pools.Post = 100
	return []Case{
		grow("redirects", "paths with a redirect on their host", 10, 10_000, routes("{ match: { host: "+host+", path: /old/page-# }, redirect: /new }")),
		grow("gone", "paths with respond: 410 on their host", 10, 10_000, routes("{ match: { host: "+host+", path: /old/page-# }, respond: 410 }")),
		grow("hosts", "routes for other hosts", 10, 10_000, routes("{ match: { host: app#.bench.example }, pool: app }")),
		grow("wildcards", "routes for other wildcard hosts", 10, 10_000, routes(`{ match: { host: "*.app#.example.test" }, pool: app }`)),
		grow("header-match", "routes for values of a header", 10, 10_000, routes("{ match: { headers: { X-Key: tenant-# } }, pool: app }")),
		grow("query-match", "routes for values of a query parameter", 10, 10_000, routes("{ match: { query: { tenant: t# } }, pool: app }")),
		grow("rates", "paths with a rate limit on their host", 10, 1000, routes("{ match: { path: /api/v#/* }, rate: 100/s, pool: app }")),
		grow("header-rules", "request and response header rules on another route", 6, 64, (*growthConfig).addHeaderRules),
		grow("allow", "networks in their route's allow list", 10, 8000, (*growthConfig).addAllowList),
		grow("trusted", "networks of trusted proxies", 10, 8000, (*growthConfig).addTrustedProxies),
		grow("keys", "keys in their route's list", 1, 8, (*growthConfig).addKeys),
		grow("groups", "lines in another route's file of groups", 10_000, 100_000, (*growthConfig).addGroups),
		grow("pins", "pins of other keys in their pool", 10, 10_000, (*growthConfig).addPins),
		grow("tenants", "listed tenants in their pool of data, which hashes them without a list", 0, 1_000_000, (*growthConfig).addTenants),
		grow("nodes", "nodes in their pool", 10, 1000, (*growthConfig).addNodes),
		pools,
		grow("listeners", "listeners", 3, 100, (*growthConfig).addListeners),
		certificates,
		handshakes,
	}
}

// growthConfig holds the parts of a configuration. Each item is YAML in flow style. The requests use
// the listener "in", the last route, and the pool "app".
type growthConfig struct {
	setup
	files map[string]string // by path

	listeners, routes, pools []string // others than those that the requests use
	listener, route, pool    []string // further settings of those that the requests use
	keys, nodes              []string
	keeps                    string
}

// roostOfSize configures Roost with n entries in the setting of its case.
func roostOfSize(s setup, n int) ([]string, map[string]string, []string) {
	c := &growthConfig{setup: s, files: map[string]string{}, keys: []string{`"header:X-Key"`}, keeps: "sessions"}
	for _, port := range s.nodes {
		c.nodes = append(c.nodes, fmt.Sprintf(`"127.0.0.1:%d*1000"`, port))
	}
	s.c.Growth.write(c, n)

	c.listener = append(c.listener, fmt.Sprintf(`address: "127.0.0.1:%d", limits: { connections: %d }`, s.port, s.conns()))
	c.route = append(c.route, "match: { host: "+host+", path: /* }, pool: app, key: "+flowList(c.keys))
	c.pool = append(c.pool, "keeps: "+c.keeps+", health: { probe: none }, nodes: "+flowList(c.nodes))
	conf := filepath.Join(s.dir, "roost.yaml")
	c.files[conf] = fmt.Sprintf("loops: %d\nstate: %q\nadmin: { listen: \"off\", socket: %q }\nlisteners: %s\nroutes: %s\npools: %s\n",
		s.c.Threads, filepath.Join(s.dir, "state"), s.adminSocket(),
		flowMap(append(c.listeners, "in: "+flowMap(c.listener))),
		flowList(append(c.routes, flowMap(c.route))),
		flowMap(append(c.pools, "app: "+flowMap(c.pool))))
	return []string{"serve", "-c", conf}, c.files, nil
}

func flowList(items []string) string { return "[ " + strings.Join(items, ",\n  ") + " ]" }
func flowMap(items []string) string  { return "{ " + strings.Join(items, ",\n  ") + " }" }

// numbered returns n copies of text, in which # is replaced with the number of the copy.
func numbered(n int, text string) []string {
	items := make([]string, n)
	for i := range items {
		items[i] = strings.ReplaceAll(text, "#", fmt.Sprint(i))
	}
	return items
}

// routes returns a function that adds numbered routes. The requests' own route counts as one.
func routes(text string) func(*growthConfig, int) {
	return func(c *growthConfig, n int) { c.routes = numbered(n-1, text) }
}

func (c *growthConfig) addHeaderRules(n int) {
	rules := flowMap(numbered(n, `X-Rule-#: "{client_ip}"`))
	c.routes = []string{fmt.Sprintf("{ match: { path: /other }, pool: app, request_headers: %[1]s, response_headers: %[1]s }", rules)}
}

// networks returns n networks that contain no client. They lie on both sides of the clients' addresses,
// and a quarter of them are IPv6.
func networks(n int) []string {
	items := make([]string, n)
	for i := range items {
		format := [...]string{`"10.%d.%d.0/25"`, `"172.%d.%d.0/25"`, `"198.%d.%d.0/25"`, `"2001:db8:%d:%d::/64"`}[i%4]
		items[i] = fmt.Sprintf(format, i/256, i%256)
	}
	return items
}

func (c *growthConfig) addAllowList(n int) {
	c.route = []string{"allow: " + flowList(append(networks(n-1), "127.0.0.0/8"))}
}

func (c *growthConfig) addTrustedProxies(n int) {
	c.listener = []string{"trusted_proxies: " + flowList(networks(n))}
}

func (c *growthConfig) addKeys(n int) {
	c.keys = append(c.keys, numbered(n-1, `"header:X-Other-#"`)...)
}

func (c *growthConfig) addGroups(n int) {
	path := filepath.Join(c.dir, "groups.txt")
	c.files[path] = strings.Join(numbered(n, "device-# site-#\n"), "")
	c.routes = []string{fmt.Sprintf(`{ match: { path: /devices }, pool: app, key: { from: "header:X-Serial", look_up: %q } }`, path)}
}

func (c *growthConfig) addPins(n int) {
	c.pool = []string{"pins: " + flowMap(numbered(n, "tenant-#: { homes: 2 }"))}
}

// addTenants makes the pool keep data. With n above 0, a tenants file replaces its shards, and lists the keys of the load and the checks.
func (c *growthConfig) addTenants(n int) {
	var names []string
	for i, port := range c.setup.nodes {
		names = append(names, fmt.Sprint("n", i))
		c.nodes[i] = fmt.Sprintf(`"n%d=127.0.0.1:%d"`, i, port)
	}
	c.keeps = "data"
	c.pool = []string{"shards: " + flowList(names)}
	if n == 0 {
		return
	}
	var lines strings.Builder
	for i, tenant := range slices.Concat(numbered(n, "user-#"), numbered(64, "key-#"), []string{"up", "body", "seen"}) {
		lines.WriteString(tenant + "," + names[i%len(names)] + "\n")
	}
	path := filepath.Join(c.dir, "tenants.csv")
	c.files[path] = lines.String()
	c.pool = []string{fmt.Sprintf("tenants: %q", path)}
}

// idleNode returns a distinct loopback address for a node that gets no requests.
func (c *growthConfig) idleNode(i int) string {
	return fmt.Sprintf("127.1.%d.%d:%d", i/250, i%250+1, c.setup.nodes[0])
}

// addNodes adds nodes with a millionth of the weight of the upstream's.
func (c *growthConfig) addNodes(n int) {
	for i := len(c.nodes); i < n; i++ {
		c.nodes = append(c.nodes, fmt.Sprintf(`"%s*0.001"`, c.idleNode(i)))
	}
}

// addPools also adds a key in the body, because a request looks up its pool again after it has waited
// for its body.
func (c *growthConfig) addPools(n int) {
	c.keys = append([]string{`"json:tenant"`}, c.keys...)
	c.routes = numbered(n-1, "{ match: { host: app#.bench.example }, pool: app# }")
	for i := range n - 1 {
		c.pools = append(c.pools, fmt.Sprintf("app%d: { health: { probe: none }, nodes: [ %q ] }", i, c.idleNode(i)))
	}
}

func (c *growthConfig) addListeners(n int) {
	for i := range n - 1 {
		c.listeners = append(c.listeners, fmt.Sprintf("other%d: { address: %q }", i, "unix:"+filepath.Join(c.dir, fmt.Sprint(i))))
	}
}

func (c *growthConfig) addCertificates(n int) {
	var items []string
	for _, path := range append(c.tls.others[:n-1:n-1], c.tls.both) {
		items = append(items, fmt.Sprintf("{ cert: %[1]q, key: %[1]q }", path))
	}
	c.listener = []string{fmt.Sprintf(`tls: { certificates: %s, min_version: "1.3" }`, flowList(items))}
}
