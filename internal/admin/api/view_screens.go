package api

import (
	"time"

	"roost/internal/core"
)

// Kinds of Item, in the order in which a View lists them.
const (
	KindListener    = "listener"
	KindRoute       = "route"
	KindPool        = "pool"
	KindService     = "service"
	KindCertificate = "certificate"
	KindMember      = "member"
)

// Item is one row of the overview.
type Item struct {
	Kind   string `json:"kind" enum:"listener,route,pool,service,certificate,member"`
	Name   string `json:"name"`
	State  string `json:"state" doc:"a few words" example:"3 of 4 nodes healthy"`
	Detail string `json:"detail,omitempty" doc:"its address, match and key, domains or agents" example:"api.example.com/v1/* → api"`

	Level    string `json:"level" enum:"info,warn,error" doc:"the severity of its worst problem; info if it has none. A route has the level of its pool"`
	Problems int    `json:"problems,omitempty" doc:"the number of its problems"`

	Pool    core.PoolID    `json:"pool,omitempty" doc:"the pool whose screen shows more"`
	Service core.ServiceID `json:"service,omitempty" doc:"the local service whose screen shows more"`

	// Counted is false for certificates and members, and for local services and their listeners,
	// whose requests do not pass through the balancer.
	Counted bool `json:"counted,omitempty" doc:"rate and errors are measured"`
	Traffic
}

// Traffic holds the statistics of an Item that change from second to second.
type Traffic struct {
	Rate        float64 `json:"rate,omitempty" doc:"requests per second"`
	Errors      float64 `json:"errors,omitempty" doc:"share of requests that failed, 0 to 1"`
	Connections int64   `json:"connections,omitempty" doc:"open connections of a listener or service; long connections of a pool"`
}

// ViewService describes a local service.
type ViewService struct {
	ID    core.ServiceID `json:"id"`
	State string         `json:"state" example:"running"`
	Level string         `json:"level" enum:"info,warn,error"`
	Since time.Time      `json:"since" doc:"when the state began"`

	Instances   int    `json:"instances"`
	Connections int    `json:"connections"`
	Facts       []Fact `json:"facts" doc:"its last wake-up and the cause, what keeps it running, its address, and the resources that it uses"`

	Output   []string `json:"output" doc:"up to 100 last lines of its output, oldest first, without colour codes"`
	NoOutput string   `json:"no_output,omitempty" doc:"why output is empty"`
}

// Fact is a labelled text.
type Fact struct {
	Name string `json:"name" example:"Last wake-up"`
	Text string `json:"text" example:"12 s ago, by a connection from 10.0.0.7; it took 240 ms"`
}

// Groups describes the long connections of a pool with moves, across all balancers. A group is all
// connections with one key. The figures of each node are in ViewNode.
type Groups struct {
	Connections int    `json:"connections"`
	Count       int    `json:"count" doc:"connected and remembered groups; those that share a slot count as one"`
	Split       int    `json:"split" doc:"groups with connections at more than their owner"`
	Strays      int    `json:"strays" doc:"connections of split groups that still have to move"`
	Balance     string `json:"balance" doc:"how evenly the connections are spread" example:"The fullest node, b2, has 112 % of its share."`

	Largest  []Group    `json:"largest" doc:"up to 20 groups, largest first"`
	Progress []Progress `json:"progress" doc:"the running rebalance, and up to 8 drains"`
}

// Group is one of the largest groups.
type Group struct {
	Name        string      `json:"name"`
	Masked      bool        `json:"masked,omitempty" doc:"name is not a single key, so it cannot be used to pin the group or look it up"`
	Node        core.NodeID `json:"node" doc:"its owner"`
	Connections int         `json:"connections"`
	Split       bool        `json:"split,omitempty"`
}

// Progress describes a rebalance or a drain.
type Progress struct {
	Text string  `json:"text" example:"Draining b3: 120 of 400 connections left"`
	Done float64 `json:"done" doc:"0 to 1"`
}

// Tenants describes the tenants of a pool that keeps data. Those of each node are in ViewNode.
type Tenants struct {
	Placement string `json:"placement" doc:"what gives the tenants their nodes" example:"The tenants file lists 1,204 tenants, and all others are refused."`
	Listed    int    `json:"listed" doc:"the tenants in the tenants file, including those that are held"`
	HeldCount int    `json:"held_count"`

	Held []core.HeldTenant `json:"held" doc:"up to 10 held tenants, oldest first; a secret name is replaced with its hash"`
}

// Limited is a key or client that a rate limit on this balancer has refused in the last ten seconds.
type Limited struct {
	By      string `json:"by" enum:"client,key"`
	Name    string `json:"name" doc:"the key, or the client's address or IPv6 network"`
	Masked  bool   `json:"masked,omitempty" doc:"name is hidden, or only a hash or prefix of the real key"`
	Route   string `json:"route"`
	Limit   string `json:"limit" example:"100/s"`
	Refused int    `json:"refused" doc:"refused requests or connections; may be too low while more than 256 keys and clients are limited"`
	Text    string `json:"text" example:"Key acme is over 100/s on route api: 2,310 refused in the last 10 s."`
}
