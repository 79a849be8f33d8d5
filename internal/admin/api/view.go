package api

import (
	"time"

	"roost"
)

// View is one balancer's live view of one pool, as drawn by 'roost top' and the web page. Rates,
// shares and latencies cover the last ten seconds. Its strings may contain text from clients and
// nodes.
type View struct {
	Time    time.Time    `json:"time"`
	Cluster string       `json:"cluster"`
	Scope   string       `json:"scope" doc:"whose requests these are, as in 'lb1 only, 1 of 3 balancers'; empty when the balancer is alone"`
	Pool    roost.PoolID `json:"pool" doc:"that all but pools, events and balancers are of; empty when there is none"`
	Pools   []ViewPool   `json:"pools" doc:"by name"`

	Headline Headline `json:"headline"`
	Totals   Totals   `json:"totals"`
	History  History  `json:"history"`

	Nodes     []ViewNode     `json:"nodes" doc:"by name, so that each keeps its place"`
	Keys      []BusyKey      `json:"keys" doc:"the busiest first, 20 at most"`
	Moves     []Move         `json:"moves" doc:"of the last hour, the latest first, 8 at most"`
	Events    []Happening    `json:"events" doc:"the latest first, 20 at most"`
	Balancers []ViewBalancer `json:"balancers" doc:"none when the balancer is alone"`
}

// ViewChange is the delta from one View to the next. When nodes are added or removed, a full View
// is sent instead.
type ViewChange struct {
	Set     map[string]any   `json:"set" doc:"the fields of the view that changed, each whole; never nodes"`
	Nodes   map[int]ViewNode `json:"nodes,omitempty" doc:"by their places: nodes of which more than figures changed"`
	Figures [][]float64      `json:"figures,omitempty" doc:"each a node's place, then rate, warm, p50_ms, p99_ms, in_flight, moved_here, connections, errors, left; zeros at the end are left out"`
}

// Levels of a Headline, a ViewPool and a Happening.
const (
	LevelInfo  = "info"
	LevelWarn  = "warn"
	LevelError = "error"
)

// Headline summarizes the most important condition.
type Headline struct {
	Level string `json:"level" enum:"info,warn,error"`
	Text  string `json:"text" example:"node-06 failed 7 s ago: connection refused. 84 keys moved to 11 other nodes; all others stayed."`
	Short string `json:"short" example:"node-06 failed. 84 keys moved to 11 other nodes; all others stayed."`
}

// ViewPool is a pool that can be viewed.
type ViewPool struct {
	ID    roost.PoolID `json:"id"`
	Level string       `json:"level" enum:"info,warn,error" doc:"warn: some of its nodes are not healthy; error: none is"`
}

// Totals holds the statistics of a whole pool.
type Totals struct {
	CameHome *roost.CameHome `json:"came_home,omitempty" doc:"left out while no key was asked for a second time"`
	Keys     int             `json:"keys" doc:"of the last ten minutes"`
	About    bool            `json:"about" doc:"all numbers of keys in the view are from a sample, and rounded"`

	Rate        float64 `json:"rate" doc:"requests a second"`
	Errors      float64 `json:"errors" doc:"their share of the requests, 0 to 1"`
	P50         float64 `json:"p50_ms" doc:"0: there was no response"`
	P99         float64 `json:"p99_ms"`
	InFlight    int64   `json:"in_flight"`
	Queued      int64   `json:"queued"`
	Connections int64   `json:"connections" doc:"upgraded and raw ones"`
}

// History covers the last hour, or the time since startup, in equal steps. The oldest step comes
// first, and the last step is still in progress.
type History struct {
	StepSeconds int       `json:"step_seconds"`
	CameHome    []float64 `json:"came_home" doc:"the lowest share of each step, 0 to 1; -1: no request counted"`
	Rate        []float64 `json:"rate"`
}

// States of a ViewNode.
const (
	StateHealthy   = "healthy"
	StateDegraded  = "degraded"
	StateUnhealthy = "unhealthy"
	StateChecking  = "checking"
	StateDraining  = "draining"
	StateDown      = "down"
)

// ViewNode is a node of a View.
type ViewNode struct {
	ID      roost.NodeID `json:"id"`
	Address string       `json:"address"`
	Zone    string       `json:"zone,omitempty"`
	Weight  float64      `json:"weight"`
	State   string       `json:"state" enum:"healthy,degraded,unhealthy,checking,draining,down"`
	Since   time.Time    `json:"since"`
	Reason  string       `json:"reason,omitempty" doc:"why it is not healthy"`
	Figures
}

// Figures holds the statistics of a node that change from second to second.
type Figures struct {
	Rate        float64 `json:"rate" doc:"requests a second"`
	Warm        int     `json:"warm" doc:"keys that it served in the last ten minutes, less those that have moved away"`
	P50         float64 `json:"p50_ms" doc:"0: there was no response"`
	P99         float64 `json:"p99_ms"`
	InFlight    int64   `json:"in_flight"`
	MovedHere   int     `json:"moved_here" doc:"of the warm keys, those that came from another node in the last hour"`
	Connections int64   `json:"connections"`
	Errors      float64 `json:"errors" doc:"their share of the requests, 0 to 1"`
	Left        int     `json:"left" doc:"keys that it lost in the last hour; they are not among the warm ones"`
}

// BusyKey is one of the keys that use the most node time.
type BusyKey struct {
	Key    string         `json:"key"`
	Masked bool           `json:"masked,omitempty" doc:"key is not the key itself, but its hash or its beginning: it cannot be pinned or looked up by that"`
	Homes  []roost.NodeID `json:"homes" doc:"that take requests now, best first; three at most"`
	Spread Spread         `json:"spread,omitzero"`
	Pinned bool           `json:"pinned,omitempty"`
	Rate   float64        `json:"rate" doc:"requests a second"`
	Busy   float64        `json:"busy" doc:"its share of the time that the pool's nodes worked, 0 to 1"`
	About  bool           `json:"about,omitempty" doc:"rate and busy are from a sample"`
}

// Move describes the keys that changed nodes for one cause.
type Move struct {
	Time  time.Time    `json:"time" doc:"of the first"`
	Cause string       `json:"cause" enum:"failed,drained,removed,returned,pinned,placed"`
	Node  roost.NodeID `json:"node,omitempty" doc:"that failed, was drained or removed, or returned"`
	Text  string       `json:"text" example:"node-06 failed: 84 keys moved to 11 other nodes"`
	Keys  int          `json:"keys"`
	From  []MovedKeys  `json:"from" doc:"who lost the most first, 16 at most"`
	To    []MovedKeys  `json:"to" doc:"who took the most first, 16 at most"`
}

// MovedKeys is a number of keys at a node.
type MovedKeys struct {
	Node roost.NodeID `json:"node"`
	Keys int          `json:"keys"`
}

// Happening is an Event formatted as one line.
type Happening struct {
	Time  time.Time `json:"time"`
	Level string    `json:"level" enum:"info,warn,error"`
	Text  string    `json:"text"`
}

// ViewBalancer is a balancer of the cluster.
type ViewBalancer struct {
	ID   roost.MemberID `json:"id"`
	Text string         `json:"text" example:"this one, leads"`
}
