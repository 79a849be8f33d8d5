package main

import "slices"

// Case is one benchmark scenario, which is the same for every contestant.
type Case struct {
	Name  string `json:"name"`
	About string `json:"about"`
	Kind  Kind   `json:"kind,omitempty"`
	Front Front  `json:"front,omitempty"`

	Program Program `json:"program,omitempty"`      // server to run as a local service; if empty, the proxies use the upstream
	Apps    int     `json:"applications,omitempty"` // number of applications, each with its own host; compared with fewer
	// Instances is the number of instances of Program that Roost runs behind one port; 0 means one.
	// Without Roost there is always one.
	Instances int `json:"instances,omitempty"`

	// Pinned pins the proxy to one CPU, and the load generator and upstream to another. Otherwise
	// all share all CPUs.
	Pinned  bool    `json:"pinned"`
	Threads int     `json:"threads"` // proxy threads
	Conns   int     `json:"connections"`
	Rate    float64 `json:"rate,omitempty"` // open-loop requests per second; 0 means closed loop at full speed
	// Share sets Rate to this fraction of the slowest peer's throughput in the saturation case.
	Share float64 `json:"share,omitempty"`
	Path  string  `json:"path"`
	Post  int     `json:"post,omitempty"` // request body size in bytes; 0 for a GET
	// Agent posts agentBody to pathAgent, and compares keys from that body with a key from a header.
	Agent bool `json:"agent,omitempty"`
	// Sessions is the number of keys that the requests use in turn. The case compares Roost's own
	// cookie with a key from a header.
	Sessions int `json:"sessions,omitempty"`
	// Streams is the number of concurrent HTTP/2 requests per connection. If it is 0, clients use
	// HTTP/1.1.
	Streams int `json:"streams,omitempty"`
	// GRPC makes the requests unary gRPC calls, which reach the nodes over cleartext HTTP/2. It
	// requires Streams.
	GRPC bool `json:"grpc,omitempty"`
	// NodeTLS makes the proxy use HTTP/1.1 over TLS 1.3 to the nodes, and verify their certificate.
	NodeTLS bool `json:"node_tls,omitempty"`
	// RSA gives the proxy an RSA-2048 certificate instead of P-256.
	RSA bool `json:"rsa,omitempty"`
	// Rewrite puts appPrefix before Path. The proxy removes it, sets the request headers X-Real-IP
	// and X-Script-Name and the response header Strict-Transport-Security, and generates an
	// X-Request-ID.
	Rewrite bool `json:"rewrite,omitempty"`
	// Auth makes the proxy send a subrequest to pathAuth before each request, and copy userHeader from
	// the response.
	Auth bool `json:"auth,omitempty"`
	// Gzip makes the proxy compress the responses below jsonPrefix.
	Gzip bool `json:"gzip,omitempty"`
	// Zstd makes the clients accept zstd as well, as browsers do. The peers have only gzip, and use its fastest level. It
	// requires Gzip.
	Zstd bool `json:"zstd,omitempty"`
	// JWT is the algorithm of the tokens whose verified subject is the key. If it is set, the requests go to pathToken.
	JWT string `json:"jwt,omitempty"`
	// Downloads is the number of additional clients that request pathJSON1M at full speed. It requires Gzip.
	Downloads int `json:"downloads,omitempty"`
	// DownloadPath replaces pathJSON1M for those clients.
	DownloadPath string `json:"download_path,omitempty"`
	// PerRequest opens a new connection for each request.
	PerRequest bool `json:"per_request,omitempty"`
	// Upgrade requests a WebSocket upgrade instead of a body.
	Upgrade bool `json:"upgrade,omitempty"`
	// Slow is the number of additional clients that send a request head at one byte per second.
	Slow int `json:"slow,omitempty"`
	// Limit is the proxy's configured limit of client connections. If it is 0, the limit is high
	// enough for any other case.
	Limit int `json:"limit,omitempty"`
	// Tuned also runs tuned variants of the peers, for cases in which their defaults are known to
	// be slow.
	Tuned bool `json:"-"`
	// Realistic turns on the access log and health checks, and replaces Path and Post with a mix of
	// keys and sizes. It requires Streams.
	Realistic bool `json:"realistic,omitempty"`
	// NoRing runs the proxies under a seccomp filter that refuses io_uring, as in a container.
	NoRing bool `json:"no_io_uring,omitempty"`
	// MemoryMiB is the memory that Roost finds on the machine, or 0 for the real amount.
	MemoryMiB int `json:"memory_mib,omitempty"`
	// AddedLatency also sends the load directly to a node in each round, and shows the difference.
	AddedLatency bool `json:"added_latency,omitempty"`
	// Longer multiplies the length of a run, so that a low rate yields enough requests.
	Longer int `json:"longer,omitempty"`
	// Members is the number of balancers in a gossip cluster. If it is set, only Roost runs.
	Members int `json:"members,omitempty"`
	// Pools is the number of pools of two nodes, each with its host. A Resting case with Pools also
	// measures the start and a reload.
	Pools int `json:"pools,omitempty"`
	// Nodes is the number of nodes in the one pool of a Checking case without Pools.
	Nodes int `json:"nodes,omitempty"`
	// HTTPChecks makes the checks of a Checking case HTTP requests instead of TCP connections.
	HTTPChecks bool `json:"http_checks,omitempty"`
	// EarlySeconds is the time from the start for which a Checking case measures EarlyCPU.
	EarlySeconds float64 `json:"early_seconds,omitempty"`
	// Keeps is the setting of that name for Roost's pools, if it is not the default.
	Keeps string `json:"keeps,omitempty"`
	// Smaller names the same case at a smaller size. Roost's figures may be at most maxGrowth times
	// as large as in that case.
	Smaller string `json:"smaller,omitempty"`
	// Growth compares Roost with the usual and with a large number of entries in one setting.
	Growth *Growth `json:"growth,omitempty"`

	Goal      Goal   `json:"goal"`
	MoreGoals []Goal `json:"more_goals,omitempty"`
}

// Kind selects how a case is measured.
type Kind string

const (
	Loaded   Kind = ""         // requests are counted and timed
	Idle     Kind = "idle"     // memory use of Conns connections that are idle after one exchange
	Slow     Kind = "slow"     // like Loaded, run twice: without and with Slow clients
	Flooded  Kind = "flood"    // Conns connections against a limit of Limit
	Storm    Kind = "storm"    // Conns clients connect at once
	Transfer Kind = "transfer" // memory use of Conns slow transfers, including the kernel's
	Resting  Kind = "rest"     // CPU, wake-ups and memory of a proxy without clients
	Checking Kind = "checks"   // like Resting, while the proxy checks its nodes
)

// Front is the protocol between the clients and the proxy.
type Front string

const (
	HTTP  Front = ""
	TLS   Front = "tls" // HTTP over TLS 1.3, terminated by the proxy
	Relay Front = "tcp" // raw TCP, keyed by the client's address
)

// The upstream's paths.
const (
	pathSmall = "/s"    // 100 B
	path4K    = "/4k"   // 4 KiB
	path32K   = "/32k"  // 32 KiB: two TLS records of the maximum size
	path64K   = "/64k"  // 64 KiB
	path1M    = "/1m"   // 1 MiB
	pathHead  = "/head" // echoes the request head
	pathEcho  = "/echo" // upgrades to a tunnel that echoes its input

	pathAgent = "/agent" // like pathSmall, but the request body is the agentBody of its X-Key

	pathAuth    = "/auth"    // the authentication service
	pathPrivate = "/private" // like pathSmall, but each request needs an approval from pathAuth

	pathToken = "/token" // like pathSmall, but the proxy takes the key from a token

	jsonPrefix  = "/json/" // followed by the size of a JSON body; see jsonSize
	pathJSON3K  = jsonPrefix + "3k"
	pathJSON60K = jsonPrefix + "60k"
	pathJSON1M  = jsonPrefix + "1m"

	pathHealth = "/health/" // followed by a proxy's port; counts a health check of that proxy
	pathChecks = "/checks/" // followed by a proxy's port; returns the number of its health checks

	pathCounts = "/counts" // returns the number of connections so far
)

// Values for cases with Rewrite.
const (
	appPrefix = "/app"
	hsts      = "max-age=31536000"
)

var bodyPaths = []string{pathSmall, pathToken, path4K, path32K, path64K, path1M}

var jsonPaths = []string{pathJSON60K, pathJSON1M}

// bodySize returns the size of the upstream's response body for a path.
func bodySize(path string) int {
	switch path {
	case path4K:
		return 4 << 10
	case path32K:
		return 32 << 10
	case path64K:
		return 64 << 10
	case path1M:
		return maxBody
	}
	return 100
}

const (
	// nodes is the number of servers that the upstream simulates.
	nodes = 4
	// maxBody is the maximum size of a request or response body.
	maxBody = 1 << 20
	// saturation is the name of the case that measures each contestant's maximum throughput.
	saturation = "2core-c64"
	// idleConns is large enough to measure a fraction of a page per connection, and small enough
	// that two descriptors each fit in 20,000.
	idleConns = 4000
	// slowConns is a number of slow clients that any single machine can create. Each costs the
	// proxy one descriptor.
	slowConns = 10_000
	// floodLimit is the connection limit in the flood case.
	floodLimit = 8000
	// ready is the connection limit for cases without their own. It leaves room for the connections
	// that check opens.
	ready = 4096
	// maxGrowth is the goal for a case with Smaller.
	maxGrowth = 4
)

var cases = slices.Concat(ordinaryRates(), []Case{
	{Name: "small-c64", About: "100 B keep-alive GET, 64 connections, one core", Pinned: true, Threads: 1, Conns: 64, Path: pathSmall,
		Goal: Goal{CPU, 0.75, 0.60}},
	{Name: "no-uring", About: "100 B keep-alive GET with io_uring refused, 64 connections, one core", Pinned: true, Threads: 1, Conns: 64,
		Path: pathSmall, NoRing: true, Goal: Goal{CPU, 0.70, 0.70}},
	{Name: "small-c512", About: "100 B keep-alive GET, 512 connections, one core", Pinned: true, Threads: 1, Conns: 512, Path: pathSmall,
		Goal: Goal{CPU, 0.75, 0.60}},
	{Name: saturation, About: "100 B keep-alive GET, 64 connections, two cores shared by all", Threads: 2, Conns: 64, Path: pathSmall},
	{Name: "open-1", About: "100 B GET at 1 req/s, two cores shared by all", Threads: 2, Conns: 1, Rate: 1, Path: pathSmall, Longer: 20,
		Goal: Goal{CPU, 3, 3}},
	{Name: "64k", About: "64 KiB keep-alive GET, 64 connections, one core", Pinned: true, Threads: 1, Conns: 64, Path: path64K, Tuned: true,
		Goal: Goal{CPU, 0.80, 0.60}},
	{Name: "1m", About: "1 MiB keep-alive GET, 32 connections, one core", Pinned: true, Threads: 1, Conns: 32, Path: path1M, Tuned: true,
		Goal: Goal{CPU, 0.80, 0.60}},
	{Name: "post16k", About: "16 KiB keep-alive POST, 64 connections, one core", Pinned: true, Threads: 1, Conns: 64, Path: pathSmall,
		Post: 16 << 10, Goal: Goal{CPU, 0.75, 0.60}},
	{Name: "connperreq", About: "a connection per 100 B GET, 64 at once, one core", Pinned: true, Threads: 1, Conns: 64, Path: pathSmall,
		PerRequest: true, Goal: Goal{CPU, 0.85, 0.85}},
	{Name: "rewrite", About: "100 B keep-alive GET with a rewrite, three headers and a request ID, 64 connections, one core", Pinned: true,
		Threads: 1, Conns: 64, Path: pathSmall, Rewrite: true, Goal: Goal{CPU, 0.80, 0.80}},

	{Name: "auth", About: "100 B keep-alive GET after a subrequest to an authentication service, 64 connections, one core", Pinned: true,
		Threads: 1, Conns: 64, Path: pathPrivate, Auth: true, Goal: Goal{CPU, 0.80, 0.80}},
	{Name: "gzip", About: "60 KiB of JSON compressed with gzip, 8 connections, one core", Pinned: true, Threads: 1, Conns: 8,
		Path: pathJSON60K, Gzip: true, Tuned: true, Goal: Goal{CPU, 0.70, 0.70}, MoreGoals: []Goal{{Size, 1.10, 1.10}}},
	{Name: "gzip-p99", About: "100 B GET at 1,000 req/s beside 4 clients that download 1 MiB of JSON with gzip, two cores shared by all",
		Threads: 2, Conns: 256, Rate: 1000, Path: pathSmall, Gzip: true, Downloads: 4, Tuned: true, Goal: Goal{P99, 1, 1}},
	{Name: "gzip-p99-1core", About: "100 B GET at 1,000 req/s beside 4 clients that download 1 MiB of JSON with gzip, one core", Pinned: true,
		Threads: 1, Conns: 256, Rate: 1000, Path: pathSmall, Gzip: true, Downloads: 4, Tuned: true, Goal: Goal{P99, 1, 1}},

	{Name: "apps-300", About: "100 B keep-alive GET of 300 applications, each with its host, route and pool, 300 connections, one core", Pinned: true,
		Threads: 1, Conns: 300, Path: pathSmall, Apps: 300, Goal: Goal{CPU, 1.10, 1.05}},
	{Name: "cookie-10k", About: "100 B keep-alive GET of 10,000 sessions, by Roost's cookie or by a header, 64 connections, one core", Pinned: true,
		Threads: 1, Conns: 64, Path: pathSmall, Sessions: 10_000, Goal: Goal{CPU, 1.05, 1.05}},
	{Name: "cookie-100k", About: "100 B keep-alive GET of 100,000 sessions, by Roost's cookie or by a header, 64 connections, one core", Pinned: true,
		Threads: 1, Conns: 64, Path: pathSmall, Sessions: 100_000, Goal: Goal{CPU, 1.05, 1.05}},
	{Name: "body-key", About: "400 KB POST of a coding agent with its key in a header or in the body, 32 connections, one core", Pinned: true,
		Threads: 1, Conns: 32, Path: pathAgent, Agent: true, Goal: Goal{CPU, 1.30, 1.30}},
	{Name: "body-key-tls", About: "400 KB POST of a coding agent over TLS 1.3 with its key in a header or in the body, 32 connections, one core",
		Front: TLS, Pinned: true, Threads: 1, Conns: 32, Path: pathAgent, Agent: true, Goal: Goal{CPU, 1.30, 1.30}},

	{Name: "tcp-small", About: "100 B answers through a TCP relay, 64 connections, one core", Front: Relay, Pinned: true, Threads: 1,
		Conns: 64, Path: pathSmall, Goal: Goal{CPU, 1.05, 1}},
	{Name: "tcp-1m", About: "1 MiB answers through a TCP relay, 32 connections, one core", Front: Relay, Pinned: true, Threads: 1,
		Conns: 32, Path: path1M, Tuned: true, Goal: Goal{CPU, 0.80, 0.60}},

	{Name: "tls-c32", About: "100 B keep-alive GET over TLS 1.3, 32 connections, one core", Front: TLS, Pinned: true, Threads: 1,
		Conns: 32, Path: pathSmall, Goal: Goal{CPU, 0.90, 0.70}},
	{Name: "tls-1m", About: "1 MiB keep-alive GET over TLS 1.3, 16 connections, one core", Front: TLS, Pinned: true, Threads: 1,
		Conns: 16, Path: path1M, Tuned: true, Goal: Goal{CPU, 0.90, 0.70}},
	{Name: "tls-handshake", About: "a full TLS 1.3 handshake (P-256) per 100 B GET, 32 at once, one core", Front: TLS, Pinned: true,
		Threads: 1, Conns: 32, Path: pathSmall, PerRequest: true, Goal: Goal{CPU, 1.20, 1}},
	{Name: "storm-ecdsa", About: "4,000 TLS 1.3 clients (P-256) connect at once, two cores shared by all", Kind: Storm, Front: TLS,
		Threads: 2, Conns: 4000, Path: pathSmall, Goal: Goal{AllServed, 1.20, 1}},
	{Name: "storm-rsa", About: "4,000 TLS 1.3 clients (RSA-2048) connect at once, two cores shared by all", Kind: Storm, Front: TLS, RSA: true,
		Threads: 2, Conns: 4000, Path: pathSmall, Goal: Goal{AllServed, 1.20, 1}},

	{Name: "h2-64x1", About: "100 B GET over HTTP/2, 64 connections of one stream, one core", Pinned: true, Threads: 1,
		Conns: 64, Streams: 1, Path: pathSmall, Goal: Goal{CPU, 1, 1}},
	{Name: "h2-16x16", About: "100 B GET over HTTP/2, 16 connections of 16 streams, one core", Pinned: true, Threads: 1,
		Conns: 16, Streams: 16, Path: pathSmall, Goal: Goal{CPU, 0.80, 0.80}},
	{Name: "h2-64k", About: "64 KiB GET over HTTP/2, 64 connections of one stream, one core", Pinned: true, Threads: 1,
		Conns: 64, Streams: 1, Path: path64K, Tuned: true, Goal: Goal{CPU, 1, 1}},
	{Name: "h2-post16k", About: "16 KiB POST over HTTP/2, 64 connections of one stream, one core", Pinned: true, Threads: 1,
		Conns: 64, Streams: 1, Path: pathSmall, Post: 16 << 10, Tuned: true, Goal: Goal{CPU, 1, 1}},
	{Name: "h2-tls", About: "100 B GET over HTTP/2 and TLS 1.3, 16 connections of 16 streams, one core", Pinned: true, Threads: 1,
		Conns: 16, Streams: 16, Front: TLS, Path: pathSmall, Goal: Goal{CPU, 0.80, 0.80}},
	{Name: "grpc", About: "unary gRPC calls of 100 B each way, 16 connections of 16 streams, one core", Pinned: true, Threads: 1,
		Conns: 16, Streams: 16, GRPC: true, Path: pathSmall, Post: 100, Goal: Goal{CPU, 0.80, 0.80}},
	{Name: "tls-nodes", About: "100 B keep-alive GET with TLS 1.3 to the nodes, 64 connections, one core", Pinned: true, Threads: 1,
		Conns: 64, NodeTLS: true, Path: pathSmall, Goal: Goal{CPU, 1, 1}},

	{Name: "realistic", About: "TLS 1.3, HTTP/2, access log, health checks, 1,000 skewed keys, mixed sizes, 32 connections of 4 streams, one core",
		Pinned: true, Threads: 1, Conns: 32, Streams: 4, Front: TLS, Realistic: true, Tuned: true, Longer: 2},

	{Name: "p99-25", About: "100 B GET at 25 % of the slowest peer's saturation, two cores shared by all", Threads: 2, Conns: 64,
		Share: 0.25, Path: pathSmall, Goal: Goal{P99, 1.10, 0.90}},
	{Name: "p99-50", About: "100 B GET at 50 % of the slowest peer's saturation, two cores shared by all", Threads: 2, Conns: 64,
		Share: 0.50, Path: pathSmall, Goal: Goal{P99, 1.10, 0.90}},
	{Name: "p99-75", About: "100 B GET at 75 % of the slowest peer's saturation, two cores shared by all", Threads: 2, Conns: 64,
		Share: 0.75, Path: pathSmall, Goal: Goal{P99, 1.10, 0.90}},

	{Name: "rest", About: "no clients and no health checks", Kind: Resting, Threads: 2,
		Goal: Goal{IdleCPU, 0.3, 0.3}, MoreGoals: []Goal{{Wakeups, 5, 5}}},
	{Name: "rest-cluster", About: "no clients and no health checks, per balancer of a gossip cluster of three", Kind: Resting, Threads: 2,
		Members: 3, Goal: Goal{IdleCPU, 1.5, 1.5}},
	{Name: "pools-3k", About: "3,000 pools of two nodes, no clients and no health checks", Kind: Resting, Threads: 2, Pools: 3000,
		Goal: Goal{Private, 80, 80}, MoreGoals: []Goal{{Start, 1.5, 1.5}, {Reload, 0.3, 0.3}, {IdleCPU, 2, 2}}},
	{Name: "pools-3k-sessions", About: "3,000 pools that keep sessions, no clients and no health checks", Kind: Resting, Threads: 2, Pools: 3000,
		Keeps: "sessions", Goal: Goal{IdleCPU, 2, 2}},
	{Name: "pools-3k-conversations", About: "3,000 pools that keep conversations, no clients and no health checks", Kind: Resting, Threads: 2, Pools: 3000,
		Keeps: "conversations", Goal: Goal{IdleCPU, 2, 2}},
	{Name: "pools-3k-rooms", About: "3,000 pools that keep rooms, no clients and no health checks", Kind: Resting, Threads: 2, Pools: 3000,
		Keeps: "rooms", Goal: Goal{IdleCPU, 2, 2}},
	{Name: "pools-10k", About: "10,000 pools of two nodes, no clients and no health checks", Kind: Resting, Threads: 2, Pools: 10_000,
		Smaller: "pools-3k", Goal: Goal{Of: Private}, MoreGoals: []Goal{{Of: Start}, {Of: Reload}, {Of: IdleCPU}}},

	{Name: "idle-tcp", About: "idle connections through a TCP relay", Kind: Idle, Front: Relay, Threads: 2, Conns: idleConns, Path: pathSmall,
		Goal: Goal{Memory, 0.6, 0.3}},
	{Name: "idle-ws", About: "idle WebSockets", Kind: Idle, Threads: 2, Conns: idleConns, Path: pathEcho, Upgrade: true,
		Goal: Goal{Memory, 0.6, 0.3}},
	{Name: "idle-http", About: "idle keep-alive connections after one 100 B GET", Kind: Idle, Threads: 2, Conns: idleConns, Path: pathSmall,
		Goal: Goal{Memory, 0.6, 0.3}},
	{Name: "idle-tls-1k", About: "idle TLS 1.3 connections after one 100 B GET", Kind: Idle, Front: TLS, Threads: 2, Conns: idleConns,
		Path: pathSmall, Goal: Goal{Memory, 10, 8}},
	{Name: "idle-tls-16k", About: "idle TLS 1.3 connections after 32 KiB each way, in records of 16 KiB", Kind: Idle, Front: TLS, Threads: 2,
		Conns: idleConns, Path: path32K, Post: 32 << 10, Goal: Goal{Memory, 26, 10}},

	{Name: "slow-clients", About: "100 B GET at 2,000 req/s beside 10,000 clients that send a byte of a head a second", Kind: Slow, Threads: 2,
		Conns: 64, Rate: 2000, Path: pathSmall, Slow: slowConns, Limit: slowConns + 2000, Goal: Goal{Of: P99}},
	{Name: "flood", About: "more connections than the limit of 8,000, each with a request, then another", Kind: Flooded, Threads: 2,
		Conns: floodLimit + 2000, Path: pathSmall, Limit: floodLimit},

	{Name: "service-node", About: "100 B keep-alive GET of a node.js server, 32 connections, one core", Program: Node, Pinned: true, Threads: 1,
		Conns: 32, Path: pathSmall, Goal: Goal{CPU, 1.05, 1}},
	{Name: "service-node-new", About: "a connection per 100 B GET of a node.js server, 32 at once, one core", Program: Node, Pinned: true, Threads: 1,
		Conns: 32, Path: pathSmall, PerRequest: true, Goal: Goal{CPU, 1.05, 1}},
	{Name: "service-go", About: "100 B keep-alive GET of a Go server, 32 connections, one core", Program: Go, Pinned: true, Threads: 1,
		Conns: 32, Path: pathSmall, Goal: Goal{CPU, 1.05, 1}},
	{Name: "service-go-new", About: "a connection per 100 B GET of a Go server, 32 at once, one core", Program: Go, Pinned: true, Threads: 1,
		Conns: 32, Path: pathSmall, PerRequest: true, Goal: Goal{CPU, 1.05, 1}},
	// Run these with -seconds 6, since each instance has to JIT-compile its own hot code.
	{Name: "service-node-3", About: "100 B keep-alive GET of three instances of a node.js server, 32 connections, two cores shared by all",
		Program: Node, Instances: 3, Threads: 2, Conns: 32, Path: pathSmall, Goal: Goal{CPU, 1.05, 1}},
	{Name: "service-node-new-3", About: "a connection per 100 B GET of three instances of a node.js server, 32 at once, two cores shared by all",
		Program: Node, Instances: 3, Threads: 2, Conns: 32, Path: pathSmall, PerRequest: true, Goal: Goal{CPU, 1.05, 1}},
}, settingsCases(), transferCases(), growthCases())

// body returns the first n bytes of the pattern used for all bodies. The pattern is printable and
// has a prime period, so that lost, duplicated or swapped chunks are detected.
func body(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = bodyByte(int64(i))
	}
	return b
}

func bodyByte(i int64) byte { return byte('!' + i%89) }
