package api

import (
	"cmp"
	"time"

	"roost/internal/core"
)

// Screens that a View can describe.
const (
	ScreenPool     = "pool"
	ScreenOverview = "overview"
	ScreenService  = "service"
)

// Screen selects a View. The zero value selects the busiest pool. At most one of Pool, Service and
// Overview may be set.
type Screen struct {
	Pool     core.PoolID
	Service  core.ServiceID
	Overview bool
}

// View is one balancer's live view of a pool, of a local service, or of all its parts, as drawn by
// 'roost top' and the web page. Rates, shares and latencies cover the last ten seconds. Its strings
// may contain text from clients, nodes and programs.
type View struct {
	Screen string `json:"screen" enum:"pool,overview,service" doc:"what this view describes"`
	Start  string `json:"start" enum:"pool,overview" doc:"the screen to open first: the overview, unless there is one pool and no service"`

	Time    time.Time   `json:"time"`
	Cluster string      `json:"cluster"`
	Scope   string      `json:"scope" doc:"which balancer's requests are shown, as in 'lb1 only, 1 of 3 balancers'; empty for a single balancer"`
	Pool    core.PoolID `json:"pool" doc:"the pool that this view describes, except in pools, problems, events and balancers; empty if there is no pool, and on the other screens"`
	Keeps   string      `json:"keeps,omitempty" enum:"cache,sessions,conversations,rooms,data" doc:"what the nodes of the pool keep for a key"`

	Pools []ViewPool `json:"pools" doc:"all pools, sorted by name"`

	Headline     Headline       `json:"headline"`
	Problems     []core.Problem `json:"problems" doc:"up to 50 problems of the whole balancer: errors first and, within a severity, those of this screen's pool or service"`
	ProblemCount int            `json:"problem_count" doc:"the number of problems, including those not listed"`
	Remarks      []string       `json:"remarks,omitempty" doc:"up to 20 of the remarks of 'roost status', which raise no alarm"`

	Totals  Totals  `json:"totals" doc:"on the overview, the totals of all listeners, without keys and latencies"`
	History History `json:"history"`

	Items   []Item       `json:"items,omitempty" doc:"on the overview: listeners, routes, pools, services, certificates and members, in a stable order"`
	Service *ViewService `json:"service,omitempty" doc:"set on the screen of a service"`
	Groups  *Groups      `json:"groups,omitempty" doc:"set for a pool with moves that has long connections or no requests; it matters more than keys and came_home"`
	Tenants *Tenants     `json:"tenants,omitempty" doc:"set for a pool that keeps data, where it replaces came_home and the warm keys"`
	Origin  string       `json:"origin,omitempty" doc:"for the pool of an announced service, its domains and agents; for that of a local service, its state" example:"Announced for wiki.example.com by web1 and web2."`

	ServedBy core.ServiceID `json:"served_by,omitempty" doc:"the local service whose instances are the pool's nodes"`

	RouteKeys string `json:"route_keys,omitempty" doc:"on the screen of a pool, the keys of its routes" example:"Route app: key header:X-User."`

	Limited []Limited `json:"limited,omitempty" doc:"up to 20 keys and clients that rate limits have refused, most refusals first; on the screen of a pool, only those of its routes"`

	Nodes     []ViewNode     `json:"nodes" doc:"the pool's nodes, sorted by name so that their indexes are stable"`
	Keys      []BusyKey      `json:"keys" doc:"up to 20 keys, busiest first"`
	Pins      []ViewPin      `json:"pins,omitempty" doc:"up to 100 pins, sorted by key"`
	PinCount  int            `json:"pin_count,omitempty" doc:"the number of pins, including those not listed"`
	Moves     []Move         `json:"moves" doc:"up to 8 key moves of the last hour, newest first"`
	Events    []EventLine    `json:"events" doc:"up to 20 events, newest first"`
	Balancers []ViewBalancer `json:"balancers" doc:"the cluster's balancers; empty for a single balancer"`
}

// ViewChange is the delta from one View to the next. When nodes or items are added or removed, a
// full View is sent instead.
type ViewChange struct {
	Set     map[string]any   `json:"set" doc:"the complete new value of each field of the view that changed, except nodes and items"`
	Nodes   map[int]ViewNode `json:"nodes,omitempty" doc:"nodes that changed in more than their statistics, by index"`
	Figures [][]float64      `json:"figures,omitempty" doc:"one row per node: its index, then rate, warm, p50_ms, p99_ms, in_flight, moved_here, connections, errors, left, open, share, groups; trailing zeros are omitted"`
	Items   map[int]Item     `json:"items,omitempty" doc:"items that changed in more than their traffic, by index"`
	Traffic [][]float64      `json:"traffic,omitempty" doc:"one row per item: its index, then rate, errors, connections; trailing zeros are omitted"`
}

// Levels of a Headline, a ViewPool, an Item and an EventLine. The last two are also the severities of
// a problem.
const (
	LevelInfo  = "info"
	LevelWarn  = "warn"
	LevelError = "error"
)

// Headline states the worst problem. Its level is info only if there is no problem.
type Headline struct {
	Level string `json:"level" enum:"info,warn,error"`
	Text  string `json:"text" example:"node-06 failed 7 s ago: connection refused. 84 keys moved to 11 other nodes; all others stayed."`
	Short string `json:"short" example:"node-06 failed. 84 keys moved to 11 other nodes; all others stayed."`
}

// ViewPool is a pool that can be viewed.
type ViewPool struct {
	ID    core.PoolID `json:"id"`
	Level string      `json:"level" enum:"info,warn,error" doc:"the severity of the pool's worst problem; info if it has none"`
}

// Totals holds the statistics of a whole pool.
type Totals struct {
	CameHome  *core.CameHome `json:"came_home,omitempty" doc:"affinity hit rate; omitted if no request repeated an earlier key"`
	FirstHome *float64       `json:"first_home,omitempty" doc:"share of requests with a key that went to its first home, 0 to 1; only for a cache"`
	NewKeys   float64        `json:"new_keys,omitempty" doc:"share of requests whose key was not seen in the last ten minutes, 0 to 1; came_home leaves them out"`
	NoKey     float64        `json:"no_key,omitempty" doc:"share of requests without a key in a pool that has keys, 0 to 1; came_home leaves them out"`
	Keys      int            `json:"keys" doc:"number of keys seen in the last ten minutes"`
	About     bool           `json:"about" doc:"all key counts in the view are estimated from a sample, and rounded"`

	Rate        float64 `json:"rate" doc:"requests per second"`
	Errors      float64 `json:"errors" doc:"share of requests that failed, 0 to 1"`
	P50         float64 `json:"p50_ms" doc:"median latency; 0 if there was no response"`
	P99         float64 `json:"p99_ms"`
	InFlight    int64   `json:"in_flight"`
	Queued      int64   `json:"queued"`
	Connections int64   `json:"connections" doc:"open upgraded and raw connections"`
}

// History covers the last hour, or the time since startup, in equal steps. The oldest step comes
// first, and the last step is still in progress.
type History struct {
	StepSeconds int       `json:"step_seconds"`
	Start       time.Time `json:"start,omitzero" doc:"when the oldest step began"`
	CameHome    []float64 `json:"came_home" doc:"the lowest affinity hit rate in each step, 0 to 1; -1 if no request was counted"`
	Rate        []float64 `json:"rate"`

	CameHomeFloor float64 `json:"came_home_floor" doc:"the bottom of the scale for came_home: 0.5, or 0 if a value is lower; the top is 1"`
	RateCeiling   float64 `json:"rate_ceiling" doc:"the top of the scale for rate, a round number; the bottom is 0"`
}

// States of a ViewNode.
const (
	StateHealthy   = "healthy"
	StateSuspect   = "suspect"
	StateDegraded  = "degraded"
	StateUnhealthy = "unhealthy"
	StateChecking  = "checking"
	StateDraining  = "draining"
	StateDrained   = "drained"
	StateDown      = "down"
	StateAsleep    = "asleep" // an instance of a local service that is stopped or frozen
	StateNotReady  = core.NotReadyState
)

// ViewNode is a node of a View.
type ViewNode struct {
	ID      core.NodeID `json:"id"`
	Address string      `json:"address"`
	Label   string      `json:"label,omitempty" doc:"the name of its pod or container, if that is not its id"`
	Zone    string      `json:"zone,omitempty"`
	Agent   string      `json:"agent,omitempty" doc:"the agent that announces the node"`
	Weight  float64     `json:"weight"`
	State   string      `json:"state" enum:"healthy,degraded,unhealthy,checking,draining,drained,down,not_ready,suspect,asleep"`
	Since   time.Time   `json:"since"`
	Reason  string      `json:"reason,omitempty" doc:"why the node is not healthy, or gets no new groups"`

	Sessions int    `json:"sessions,omitempty" doc:"the sessions on all balancers that a draining node waits for"`
	WaitsFor string `json:"waits_for,omitempty" doc:"what a draining node waits for" example:"8 sessions"`
	Tenants  string `json:"tenants,omitempty" doc:"in a pool that keeps data, the tenants that belong to the node" example:"1,204 listed, 2 pinned"`

	Figures
}

// Name returns the name under which the node is shown.
func (n *ViewNode) Name() string { return cmp.Or(n.Label, string(n.ID)) }

// Figures holds the statistics of a node that change from second to second.
type Figures struct {
	Rate        float64 `json:"rate" doc:"requests per second"`
	Warm        int     `json:"warm" doc:"keys that the node served in the last ten minutes, excluding those that have moved away"`
	P50         float64 `json:"p50_ms" doc:"median latency; 0 if there was no response"`
	P99         float64 `json:"p99_ms"`
	InFlight    int64   `json:"in_flight"`
	MovedHere   int     `json:"moved_here" doc:"warm keys that moved here from another node in the last hour"`
	Connections int64   `json:"connections"`
	Errors      float64 `json:"errors" doc:"share of requests that failed, 0 to 1"`
	Left        int     `json:"left" doc:"keys that moved away in the last hour, and those of an unhealthy node that will move with their next request; not included in warm"`

	Open   int `json:"open,omitempty" doc:"with groups: long connections from all balancers"`
	Share  int `json:"share,omitempty" doc:"with groups: the node's fair number of connections"`
	Groups int `json:"groups,omitempty" doc:"with groups: the groups that the node owns, connected or remembered"`
}

// BusyKey is one of the keys that use the most node time.
type BusyKey struct {
	Key    string        `json:"key"`
	Masked bool          `json:"masked,omitempty" doc:"key holds only a hash or prefix of the real key, and cannot be used to pin it or look it up"`
	Homes  []core.NodeID `json:"homes" doc:"up to three of the key's homes that currently accept requests, in order of preference"`
	Spread Spread        `json:"spread,omitzero"`
	Pinned bool          `json:"pinned,omitempty"`
	Rate   float64       `json:"rate" doc:"requests per second"`
	Busy   float64       `json:"busy" doc:"the key's share of the total busy time of the pool's nodes, 0 to 1"`
	About  bool          `json:"about,omitempty" doc:"rate and busy are estimated from a sample"`
}

// ViewPin is a pinned key.
type ViewPin struct {
	Key    string        `json:"key"`
	Masked bool          `json:"masked,omitempty" doc:"key holds only a hash of the real key"`
	Homes  []core.NodeID `json:"homes" doc:"up to three of its homes, in order of preference"`
}

// Move describes the keys that changed nodes for one cause.
type Move struct {
	Time  time.Time   `json:"time" doc:"when the first key moved"`
	Cause string      `json:"cause" enum:"failed,drained,removed,returned,pinned,placed"`
	Node  core.NodeID `json:"node,omitempty" doc:"the node that failed, was drained or removed, or returned"`
	Text  string      `json:"text" example:"node-06 failed: 84 keys moved to 11 other nodes"`
	Keys  int         `json:"keys"`
	From  []MovedKeys `json:"from" doc:"up to 16 nodes that lost keys, most keys first"`
	To    []MovedKeys `json:"to" doc:"up to 16 nodes that gained keys, most keys first"`
}

// MovedKeys is a number of keys at a node.
type MovedKeys struct {
	Node core.NodeID `json:"node"`
	Keys int         `json:"keys"`
}

// EventLine is an Event formatted as one line.
type EventLine struct {
	Time  time.Time `json:"time"`
	Level string    `json:"level" enum:"info,warn,error"`
	Text  string    `json:"text"`
}

// ViewBalancer is a balancer of the cluster.
type ViewBalancer struct {
	ID   core.MemberID `json:"id"`
	Text string        `json:"text" example:"this balancer, leader"`
}
