// Package scene describes what happens to a pool, and draws such scenes from seeds.
//
// A scene is plain data, so it can be printed, reduced, and played by another commit. The generator
// describes applications, clients and operations. It must not refer to any rule of a balancer.
// Times are in seconds.
package scene

import "math"

// A scene lasts until End. Calls before CountsFrom only warm the pool up.
const (
	CountsFrom = 30.0
	End        = 200.0
)

// Kind is the state that nodes keep for a key.
type Kind string

const (
	Cache         Kind = "cache"         // an object, which concurrent calls share
	Functions     Kind = "functions"     // containers, each for one call at a time
	Cookie        Kind = "cookie"        // a session, which the balancer's cookie names
	Session       Kind = "session"       // a session with an ID that the client chooses
	Conversations Kind = "conversations" // the earlier turns of a conversation
	Rooms         Kind = "rooms"         // a room in memory, whose members keep a connection open
	Tenants       Kind = "tenants"       // rooms that move only when idle, and wait an hour for a failed node
)

// Kinds returns all kinds.
func Kinds() []Kind { return []Kind{Cache, Functions, Cookie, Session, Conversations, Rooms, Tenants} }

// Scene is a pool with its load, its clients and some events.
type Scene struct {
	ID        uint64
	Kind      Kind
	GRPC      bool `json:",omitempty"` // errors have the HTTP status 200 and a grpc-status
	Balancers int

	Nodes       int
	Workers     int     // calls that a node works on at once; further ones wait there
	Cancels     bool    `json:",omitempty"` // nodes drop a waiting call if its connection has closed
	WarmUp      float64 `json:",omitempty"` // a new process is slow, and reaches its speed after this time
	ChecksQueue bool    `json:",omitempty"` // an HTTP check waits for a worker, and takes as long as a quick call

	Busy    float64 // the part of the workers that warm calls keep busy
	Service float64 // mean time of a warm call
	Keys    int     // 0 if calls have no key; unused for conversations
	Zipf    float64 `json:",omitempty"` // skew of the keys' popularity
	Unequal float64 `json:",omitempty"` // standard deviation of the logarithm of the keys' mean times
	Noise   float64 // the same for the calls of one key

	ColdWait float64 `json:",omitempty"` // time that a cold call waits without a worker
	ColdWork float64 `json:",omitempty"` // its extra work, as a multiple of the usual

	Patience  float64 // of a client, for each try
	Impatient float64 `json:",omitempty"` // share of the calls with 3 to 50 % of that
	Retries   int     `json:",omitempty"`
	Posts     float64 `json:",omitempty"` // share of the calls
	Beacons   float64 `json:",omitempty"` // share of the calls whose client sends a POST and closes
	Sockets   int     `json:",omitempty"` // keys that also have a WebSocket

	// Operators know these facts about their nodes, and write them into the file of either balancer.
	InFlight  int     `json:",omitempty"` // limit for each node and balancer
	HTTPCheck bool    `json:",omitempty"` // otherwise the health check only connects
	SlowStart float64 `json:",omitempty"`

	// These settings are only Roost's. The zero values stand for its defaults.
	NoCheck  bool   `json:",omitempty"`
	Fallback string `json:",omitempty"`
	Tries    int    `json:",omitempty"`
	HoldFor  string `json:",omitempty"`

	Events []Event
}

// These are the values of Scene.Fallback.
const (
	Refuse = "refuse"
	Spare  = "spare" // a pool that answers each call at once, and keeps no state
)

// Rate returns the calls per second before any event.
func (s *Scene) Rate() float64 { return s.Busy * float64(s.Nodes*s.Workers) / s.Service }

// HasSessions reports whether a key that moves loses its login, or other state that cannot be rebuilt.
func (s *Scene) HasSessions() bool { return s.Kind == Cookie || s.Kind == Session || s.HasOwners() }

// HasOwners reports whether each key must be on one node.
func (s *Scene) HasOwners() bool { return s.Kind == Rooms || s.Kind == Tenants }

// Action is the kind of an event.
type Action string

const (
	Slow    Action = "slow"    // nodes take Size times as long
	Hang    Action = "hang"    // nodes accept connections, and respond to nothing
	Fail    Action = "fail"    // nodes fail the share Size of their calls at once
	Checks  Action = "checks"  // nodes fail their HTTP checks, and serve their calls
	Crash   Action = "crash"   // processes die, and start again
	Vanish  Action = "vanish"  // machines go silent, and return with new processes
	Pause   Action = "pause"   // nodes are cut off, and return with their state
	Isolate Action = "isolate" // the balancers are cut off from all nodes, but not from their clients
	Stall   Action = "stall"   // nodes respond only to their checks
	Flap    Action = "flap"    // nodes are cut off for Size, again and again after Gap
	Replace Action = "replace" // machines go silent for good, and new nodes take their places after For
	Poison  Action = "poison"  // Size calls, 20 s apart, each crash the processes that run them
	Add     Action = "add"     // nodes join
	Grow    Action = "grow"    // the load rises by the factor Size, and nodes join after Gap
	Remove  Action = "remove"  // nodes drain and stop
	Rollout Action = "rollout" // nodes are replaced; a process takes For to start
	Burst   Action = "burst"   // the load is Size times as high
	Flood   Action = "flood"   // one key gets enough calls for Size nodes
)

// Variant selects how a rollout proceeds, or which key floods.
type Variant string

const (
	Kubernetes Variant = "kubernetes"
	ECS        Variant = "ecs"
	Nomad      Variant = "nomad"
	AddFirst   Variant = "add first" // by hand, with Gap between the steps
	Restart    Variant = "restart"   // likewise, under the same names
	Recreate   Variant = "recreate"  // all at once, as docker compose restart does

	KnownKey  Variant = "known"  // the most popular key
	NewKey    Variant = "new"    // one that no node has seen
	SlowKey   Variant = "slow"   // a new key whose calls take half of the patience
	BrokenKey Variant = "broken" // a new key that fails on every node
)

// Event happens at At, and lasts For. It affects a Part of the nodes, at least one, beginning with the
// one that Pick selects.
type Event struct {
	Action  Action
	Variant Variant `json:",omitempty"`
	At      float64
	For     float64 `json:",omitempty"`
	Part    float64 `json:",omitempty"`
	Pick    float64 `json:",omitempty"`
	Size    float64 `json:",omitempty"`
	Gap     float64 `json:",omitempty"`
}

// Affected returns how many of some nodes the event affects.
func (e Event) Affected(nodes int) int { return max(1, int(math.Round(e.Part*float64(nodes)))) }
