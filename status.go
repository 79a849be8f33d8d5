package roost

import "time"

// Status describes a balancer's state for operators and scripts. Its field names are part of the
// JSON API and are stable.
type Status struct {
	Version   string           `json:"version"`
	Cluster   string           `json:"cluster"`
	Started   time.Time        `json:"started"`
	PID       int              `json:"pid,omitempty"` // ID of the balancer's process
	Ready     bool             `json:"ready"`
	Draining  bool             `json:"draining"`
	Config    string           `json:"config"`   // short digest of the configuration
	Revision  uint64           `json:"revision"` // revision of the edits made through the API
	Members   MembersStatus    `json:"members"`
	Store     StoreStatus      `json:"store"`
	Reload    ReloadStatus     `json:"reload"` // the most recent reload
	Snapshot  uint64           `json:"snapshot"`
	Listeners []ListenerStatus `json:"listeners"`
	Pools     []PoolStatus     `json:"pools"`

	Services   []ServiceStatus `json:"services,omitempty"` // omits details that need a lookup; see 'GET /services'
	StaleFiles []StaleFile     `json:"stale_files,omitempty"`
	ACME       *ACMEStatus     `json:"acme,omitempty"` // nil if no listener has automatic certificates

	Announced []AnnouncedStatus `json:"announced,omitempty"`
	Render    []RenderStatus    `json:"render,omitempty"`

	Rates *RateStatus `json:"rates,omitempty"` // nil until a route has a rate limit

	// Problems lists all current problems, worst first. It is empty if there are none, and nil if
	// the balancer's release does not report them.
	Problems []Problem `json:"problems"`
}

// Problem is a condition of a balancer that needs an operator's attention.
type Problem struct {
	Code     string    `json:"code"`              // stable name of the kind of problem, such as node_unhealthy
	Severity string    `json:"severity"`          // error if clients are refused, otherwise warn
	Subject  Subject   `json:"subject"`           // the part that has the problem
	Since    time.Time `json:"since"`             // when it began, or when the balancer first noticed it
	Text     string    `json:"text"`              // one sentence
	Fix      string    `json:"fix"`               // what to do
	Details  []string  `json:"details,omitempty"` // further lines, such as configuration errors
}

// Subject identifies a part of a balancer.
type Subject struct {
	Kind string `json:"kind"`           // balancer, listener, pool, service, certificate, member, render or lookup
	Name string `json:"name,omitempty"` // empty for the balancer; the file of a certificate
	Node NodeID `json:"node,omitempty"` // set if one node of a pool has the problem
}

// ServiceStatus is the status of one local service.
type ServiceStatus struct {
	ID          ServiceID  `json:"id"`
	State       string     `json:"state"` // stopped, starting, running, frozen, draining, ending, paused
	Since       time.Time  `json:"since"` // time of the last state change
	Starts      int        `json:"starts"`
	Wakes       int        `json:"wakes"`                // starts and thaws
	Started     *time.Time `json:"started,omitempty"`    // when its program started; nil if never
	Woken       *time.Time `json:"woken,omitempty"`      // time of the last start or thaw
	WakeSeconds float64    `json:"wake_seconds"`         // duration of the last start or thaw
	Problem     string     `json:"problem,omitempty"`    // the problem and how to fix it
	Refusing    bool       `json:"refusing"`             // clients currently get a 503
	Relayed     string     `json:"relayed,omitempty"`    // why the balancer proxies its connections
	Address     string     `json:"address"`              // address on which it accepts
	Port        uint16     `json:"port"`                 // port that its program binds
	Connections int        `json:"connections"`          // as of the last count
	WokenBy     string     `json:"woken_by,omitempty"`   // client that caused the last start or thaw
	KeptUpBy    string     `json:"kept_up_by,omitempty"` // reason why it is not stopping

	Instances  int     `json:"instances"`             // running or frozen instances
	Processes  int     `json:"processes,omitempty"`   // summed over all instances, like the fields below
	CPUSeconds float64 `json:"cpu_seconds,omitempty"` // since the instances started
	Memory     int64   `json:"memory,omitempty"`      // in bytes
}

// StoreStatus is the status of a balancer's store.
type StoreStatus struct {
	Kind  string `json:"kind"`            // memory, sqlite, postgres, mysql or etcd
	Path  string `json:"path,omitempty"`  // path of the database file
	Fault string `json:"fault,omitempty"` // why changes cannot be made now
}

// MembersStatus is a balancer's view of its cluster.
type MembersStatus struct {
	Summary  string         `json:"summary"`          // one sentence, differences first
	Self     MemberID       `json:"self,omitempty"`   // this balancer; "" if it runs alone
	Decides  string         `json:"decides"`          // how the leader is chosen: alone, gossip or store
	Leader   MemberID       `json:"leader,omitempty"` // "" if no balancer may change tables now
	Majority bool           `json:"majority"`         // this side of any partition decides for the cluster
	Epoch    string         `json:"epoch"`            // epoch of the manifest in effect here
	Members  []MemberStatus `json:"members"`          // sorted by ID; empty if it runs alone

	Seeds []SeedStatus `json:"seeds,omitempty"` // the files, SRV names, commands and buckets of gossip.join
}

// MemberStatus is one member of a MembersStatus.
type MemberStatus struct {
	ID      MemberID  `json:"id"`
	Address string    `json:"address"`
	Roles   string    `json:"roles"`
	Version string    `json:"version,omitempty"`
	Heard   bool      `json:"heard"`
	Since   time.Time `json:"since"`            // when Heard last changed
	Voter   bool      `json:"voter"`            // counts towards the majority
	Epoch   string    `json:"epoch,omitempty"`  // epoch of the manifest that the member uses
	Config  string    `json:"config,omitempty"` // short digest of its routes and pools

	// OtherStore is set if the member does not share this balancer's store. Its data is then
	// ignored.
	OtherStore bool `json:"other_store,omitempty"`
	// NameTaken is set if another process had the member's name first. The member serves traffic
	// but does not lead. When two members share a name, the ID of one has its address appended: the
	// one that is not this balancer, or else the later one.
	NameTaken bool `json:"name_taken,omitempty"`
	// UnknownPools lists the pools for which an agent lists nodes but that no balancer has
	// configured.
	UnknownPools []PoolID `json:"unknown_pools,omitempty"`
}

// ReloadStatus describes the last reload, or the startup if there has been no reload.
type ReloadStatus struct {
	At     time.Time `json:"at"`
	By     string    `json:"by"` // start, signal, api, file
	OK     bool      `json:"ok"`
	Errors []Mistake `json:"errors,omitempty"` // why the previous configuration is still in use

	Warnings []Mistake `json:"warnings,omitempty"` // includes settings that need a restart
}

// Mistake is a problem in a configuration, with its location.
type Mistake struct {
	File    string `json:"file,omitempty"`
	Line    int    `json:"line,omitempty"`
	Column  int    `json:"column,omitempty"`
	Path    string `json:"path,omitempty"` // path of the setting, such as listeners.web.address
	Code    string `json:"code"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

// ListenerStatus is one listener of a Status.
type ListenerStatus struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	TLS     bool   `json:"tls"`
	Retired bool   `json:"retired,omitempty"` // removed from the configuration, but has open connections

	Connections int64 `json:"connections"` // open client connections

	ConnectionLimit int64      `json:"connection_limit,omitempty"`
	Refused         uint64     `json:"refused,omitempty"` // connections refused at the limit or for lack of file descriptors
	LastRefused     *time.Time `json:"last_refused,omitempty"`

	// StreamLimitReached counts the requests that took the last free stream of an HTTP/2
	// connection. Further requests wait in the client.
	StreamLimitReached uint64 `json:"stream_limit_reached,omitempty"`

	Handshakes       uint64 `json:"handshakes,omitempty"`        // completed TLS handshakes
	FailedHandshakes uint64 `json:"failed_handshakes,omitempty"` // TLS handshakes that failed or timed out
	HandshakeError   string `json:"handshake_error,omitempty"`   // why the last of those failed

	ServedBy string `json:"served_by,omitempty"` // program that listens here instead of Roost

	Certificates []CertStatus `json:"certificates,omitempty"` // the first is the default
}

// LoopStats holds the statistics of one event loop. Counts cover the loop's whole lifetime.
type LoopStats struct {
	Turns       int64         // batches of events processed
	LongestTurn time.Duration // longest turn since the last reading, and so the longest wait for other events
	Connections int64         // open client connections
	Accepted    int64
	Given       int64 // connections accepted and handed to a less loaded loop
	Passed      int64 // always 0, as there is only one engine
	Resting     int64 // idle connections to nodes
	Shaken      int64 // completed TLS handshakes
	Unshaken    int64 // TLS handshakes that failed, timed out or exceeded the limit
	Shaking     int64 // TLS handshakes in progress or queued
}

// Outcomes counts the results that a pool's clients received.
type Outcomes struct {
	Served  uint64 // exchanges with a response from a node, excluding upgraded and raw connections
	Refused uint64 // exchanges and raw connections that ended without a response from a node
	Failed  uint64 // of both, those with a 5xx status and raw connections that the balancer gave up on
}

// GossipStats holds gossip counters for operators.
type GossipStats struct {
	Refused map[string]uint64 // rejected messages, by reason: key, cluster, protocol, replayed
	Dropped uint64            // messages dropped because of a limit
	Garbled uint64            // malformed messages that had the right key
	Twins   int               // current processes that share their name with an earlier one
}

// CertStatus describes a certificate that a listener currently serves.
type CertStatus struct {
	File     string    `json:"file"`
	Names    []string  `json:"names"` // SNI names for which it is chosen
	Issuer   string    `json:"issuer,omitempty"`
	NotAfter time.Time `json:"not_after"`
}

// ACMEStatus describes the automatic certificates of a balancer.
type ACMEStatus struct {
	Directory    string           `json:"directory"`
	Certificates []AutoCertStatus `json:"certificates"` // sorted by name
	// Thumbprint identifies the account's key (RFC 7638). It is "" until there is an account.
	Thumbprint string `json:"thumbprint,omitempty"`
	// NotShared lists the reachable balancers with which certificates cannot be exchanged.
	NotShared []MemberID `json:"not_shared,omitempty"`
	SaveError string     `json:"save_error,omitempty"` // why the last write to the state directory failed
}

// AutoCertStatus is one name of an ACMEStatus.
type AutoCertStatus struct {
	Name     string     `json:"name"`
	Service  ServiceID  `json:"service,omitempty"` // set for an announced name
	Issuer   string     `json:"issuer,omitempty"`
	Obtained *time.Time `json:"obtained,omitempty"`
	NotAfter *time.Time `json:"not_after,omitempty"` // nil until there is a certificate
	// NextOrder is the time of the next renewal or retry. It is nil if the first order is due.
	NextOrder *time.Time `json:"next_order,omitempty"`
	Throttled bool       `json:"throttled,omitempty"` // the order is due, but the hourly limit is reached

	Error        string     `json:"error,omitempty"` // why the last order failed, in the authority's words
	FailingSince *time.Time `json:"failing_since,omitempty"`
}

// IsValid reports whether the name has a certificate that has not expired.
func (c *AutoCertStatus) IsValid(now time.Time) bool {
	return c.NotAfter != nil && !now.After(*c.NotAfter)
}

// RateStatus describes the table in which a balancer counts requests for its rate limits.
type RateStatus struct {
	Uncounted uint64     `json:"uncounted"`           // checks that passed because the table had no room
	LastFull  *time.Time `json:"last_full,omitempty"` // when the last of those happened
	Unshared  uint64     `json:"unshared"`            // updates not exchanged with peers because too many buckets were busy
}

// PoolStatus is one pool of a Status.
type PoolStatus struct {
	ID       PoolID       `json:"id"`
	Epoch    string       `json:"epoch"`
	Digest   string       `json:"digest"`
	Slots    int          `json:"slots"`
	Homes    int          `json:"homes"`
	Pins     int          `json:"pins"`
	Notes    []string     `json:"notes,omitempty"` // edits and source entries that could not be used, with reasons
	Panic    bool         `json:"panic"`           // every node is unhealthy, and requests are tried anyway
	InFlight int64        `json:"in_flight"`
	Waiting  int64        `json:"waiting"`
	Spills   uint64       `json:"spills"`
	Retries  uint64       `json:"retries"`
	Panics   uint64       `json:"panics"`
	Nodes    []NodeStatus `json:"nodes"`

	CameHome *CameHome `json:"came_home,omitempty"` // last ten seconds; nil if no key was seen twice

	Sources []SourceStatus `json:"sources,omitempty"` // the pool's node sources

	Moves    *MovesStatus `json:"moves,omitempty"`    // set if connections follow their key's owner
	Minority bool         `json:"minority,omitempty"` // ownership is strict, and this side of a partition refuses keys

	ListedHomes int `json:"listed_homes,omitempty"` // configured number of homes, if an edit overrides it
	BeatenPins  int `json:"beaten_pins,omitempty"`  // configured pins that edits override
}

// Held describes the hold that determines a node's admin state.
type Held struct {
	Cause    string     `json:"cause"`
	Since    time.Time  `json:"since"`
	Deadline *time.Time `json:"deadline,omitempty"` // when remaining connections are closed
}

// NodeStatus is one node of a PoolStatus.
type NodeStatus struct {
	ID      NodeID `json:"id"`
	Address string `json:"address"`
	Zone    string `json:"zone,omitempty"`
	// Sources lists the node's sources: file, flag, api, lb_nodes, agent, or a node source such as
	// dns:api.internal:80.
	Sources     []string  `json:"sources"`
	AdminState  string    `json:"admin_state"`      // up, joining, draining, down
	Duty        string    `json:"duty"`             // the older name of AdminState
	Held        *Held     `json:"held,omitempty"`   // why the node is draining or down
	Health      string    `json:"health"`           // checking, healthy, degraded, unhealthy
	Verdict     string    `json:"verdict"`          // the older names of Health: unproven, well, ailing, dead
	Reason      string    `json:"reason,omitempty"` // why the node is out, or the last observation
	Via         MemberID  `json:"via,omitempty"`    // peer that relays this balancer's connections, if any
	Since       time.Time `json:"since"`            // time of the last health change
	Weight      float64   `json:"weight"`           // configured weight; 1 is ordinary
	Effective   float64   `json:"effective"`        // current weight; 0 means no new traffic
	Slots       int       `json:"slots"`            // slots whose first home is this node
	InFlight    int64     `json:"in_flight"`
	Connections int64     `json:"connections"`
	Pressure    float64   `json:"pressure"` // last reported pressure, decayed; 0 to 1
	Requests    uint64    `json:"requests"`
	ConnectFail uint64    `json:"connect_failures"`
	Broken      uint64    `json:"broken"`
	Errors      uint64    `json:"errors"`

	Ports  map[string]string `json:"ports,omitempty"`  // addresses by port name
	Public string            `json:"public,omitempty"` // host to which clients are redirected

	ListedWeight float64 `json:"listed_weight,omitempty"` // weight from the node's source, if an edit overrides it
}

// StaleFile describes a listener's file that has changed and is now unusable. Its previous contents
// stay in use.
type StaleFile struct {
	Listener string    `json:"listener"` // "admin" for the admin listener
	Setting  string    `json:"setting"`  // certificates, client_ca, ticket_keys or ocsp
	File     string    `json:"file"`     // comma-separated if there are several
	Since    time.Time `json:"since"`    // when the problem was detected
	Reason   string    `json:"reason"`
}

// WarmFor is how long a key counts as warm on a node that served it.
const WarmFor = 10 * time.Minute

// CameHome reports the share of requests that went to a node that had served their key within
// [WarmFor], and why the others did not. A key's first request in that period is not counted. The
// four shares add up to 1.
type CameHome struct {
	Share float64 `json:"share"`
	Busy  float64 `json:"busy"`  // the key's node was at its limit
	Gone  float64 `json:"gone"`  // the key's node had failed, or was drained or removed
	Moved float64 `json:"moved"` // the key was given another home
	About bool    `json:"about"` // the shares are estimated from a sample of the keys
}
