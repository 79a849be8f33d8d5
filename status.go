package roost

import "time"

// Status is what a balancer says of itself, for people and scripts. Field names are stable: they are the JSON API.
type Status struct {
	Version   string           `json:"version"`
	Cluster   string           `json:"cluster"`
	Started   time.Time        `json:"started"`
	Ready     bool             `json:"ready"`
	Draining  bool             `json:"draining"`
	Config    string           `json:"config"`   // short digest of the configuration
	Revision  uint64           `json:"revision"` // of what was changed through the API
	Members   MembersStatus    `json:"members"`
	Store     StoreStatus      `json:"store"`
	Reload    ReloadStatus     `json:"reload"` // the last one
	Snapshot  uint64           `json:"snapshot"`
	Listeners []ListenerStatus `json:"listeners"`
	Pools     []PoolStatus     `json:"pools"`

	Services   []ServiceStatus `json:"services,omitempty"` // without what has to be looked up; 'GET /services' has that
	StaleFiles []StaleFile     `json:"stale_files,omitempty"`

	Announced []AnnouncedStatus `json:"announced,omitempty"`
	Render    []RenderStatus    `json:"render,omitempty"`
}

// ServiceStatus is one service on this host.
type ServiceStatus struct {
	ID          ServiceID  `json:"id"`
	State       string     `json:"state"` // stopped, starting, running, frozen, draining, ending, paused
	Since       time.Time  `json:"since"` // of the state
	Starts      int        `json:"starts"`
	Wakes       int        `json:"wakes"`                // starts and thaws
	Started     *time.Time `json:"started,omitempty"`    // its program; never when left out
	Woken       *time.Time `json:"woken,omitempty"`      // when it last started or thawed
	WakeSeconds float64    `json:"wake_seconds"`         // how long that took
	Problem     string     `json:"problem,omitempty"`    // what is wrong and what to do
	Refusing    bool       `json:"refusing"`             // its clients get a 503 now
	Relayed     string     `json:"relayed,omitempty"`    // why its connections go through the balancer
	Address     string     `json:"address"`              // where it accepts
	Port        uint16     `json:"port"`                 // that its program binds
	Connections int        `json:"connections"`          // when they were last counted
	WokenBy     string     `json:"woken_by,omitempty"`   // the client that last started or thawed it
	KeptUpBy    string     `json:"kept_up_by,omitempty"` // what keeps it from stopping

	Instances  int     `json:"instances"`             // that run or are frozen
	Processes  int     `json:"processes,omitempty"`   // of all instances, as what follows
	CPUSeconds float64 `json:"cpu_seconds,omitempty"` // since their start
	Memory     int64   `json:"memory,omitempty"`      // in bytes
}

// StoreStatus is the store of a Status.
type StoreStatus struct {
	Kind  string `json:"kind"`            // memory, sqlite
	Path  string `json:"path,omitempty"`  // of its file
	Fault string `json:"fault,omitempty"` // why changes cannot be made now
}

// MembersStatus is how a balancer sees its cluster.
type MembersStatus struct {
	Summary  string         `json:"summary"`          // in one sentence, differences first
	Self     MemberID       `json:"self,omitempty"`   // this balancer; "": it is alone
	Decides  string         `json:"decides"`          // who leads follows from: alone, gossip, store
	Leader   MemberID       `json:"leader,omitempty"` // "": nobody may change tables now
	Majority bool           `json:"majority"`         // this side of a split, if there is one, decides for all
	Epoch    string         `json:"epoch"`            // of the manifest in force here
	Members  []MemberStatus `json:"members"`          // by id; none when it is alone

	Seeds []SeedStatus `json:"seeds,omitempty"` // the files, SRV names, commands and buckets of gossip.join
}

// MemberStatus is one member of a MembersStatus.
type MemberStatus struct {
	ID      MemberID  `json:"id"`
	Address string    `json:"address"`
	Roles   string    `json:"roles"`
	Version string    `json:"version,omitempty"`
	Heard   bool      `json:"heard"`
	Since   time.Time `json:"since"`            // it is heard, or silent
	Voter   bool      `json:"voter"`            // it counts for the majority
	Epoch   string    `json:"epoch,omitempty"`  // of the manifest that it serves by
	Config  string    `json:"config,omitempty"` // short digest of its routes and pools

	OtherStore bool `json:"other_store,omitempty"` // it does not share this balancer's store, so that nothing is taken from it
	// NameTaken: another process has its name, and had it before. It serves, and does not lead. Of two that share a name, the one that
	// this balancer is not, or else the later one, has its address behind the name in ID.
	NameTaken bool `json:"name_taken,omitempty"`
	// UnknownPools are those in which an agent lists nodes, and that no balancer's configuration has.
	UnknownPools []PoolID `json:"unknown_pools,omitempty"`
}

// ReloadStatus is the last reload of a Status. At a start it is the start itself.
type ReloadStatus struct {
	At     time.Time `json:"at"`
	By     string    `json:"by"` // start, signal, api, file
	OK     bool      `json:"ok"`
	Errors []Mistake `json:"errors,omitempty"` // why the configuration in use is still the one before

	Warnings []Mistake `json:"warnings,omitempty"` // also of what waits for the next start
}

// Mistake is one thing that is wrong with a configuration, and where.
type Mistake struct {
	File    string `json:"file,omitempty"`
	Line    int    `json:"line,omitempty"`
	Column  int    `json:"column,omitempty"`
	Path    string `json:"path,omitempty"` // of the setting, as in listeners.web.address
	Code    string `json:"code"`
	Message string `json:"message"`
	Fix     string `json:"fix,omitempty"`
}

// ListenerStatus is one listener of a Status.
type ListenerStatus struct {
	Name    string `json:"name"`
	Address string `json:"address"`
	TLS     bool   `json:"tls"`
	Retired bool   `json:"retired,omitempty"` // out of the configuration, with connections still open

	Connections int64 `json:"connections"` // open, from clients

	ConnectionLimit int64      `json:"connection_limit,omitempty"`
	Refused         uint64     `json:"refused,omitempty"` // connections, at that limit or for lack of file descriptors
	LastRefused     *time.Time `json:"last_refused,omitempty"`

	// StreamLimitReached counts the requests that took the last free stream of an HTTP/2 connection. Further ones wait in the client.
	StreamLimitReached uint64 `json:"stream_limit_reached,omitempty"`

	ServedBy string `json:"served_by,omitempty"` // the program that listens there in Roost's place

	Certificates []CertStatus `json:"certificates,omitempty"` // the first is the default
}

// LoopStats are what an event loop tells of itself. Counts are of its whole life.
type LoopStats struct {
	Turns       int64         // batches of events
	LongestTurn time.Duration // since it was asked last: how long the others had to wait at most
	Connections int64         // of clients, now
	Accepted    int64
	Given       int64 // accepted, and given to a loop with fewer
	Passed      int64 // always 0: there is no other engine
	Resting     int64 // idle connections to nodes, now
	Shaken      int64 // TLS handshakes that were done
	Unshaken    int64 // and those that failed, took too long, or were too many
	Shaking     int64 // under way now, or waiting for their turn
}

// Outcomes count what the clients of a pool got.
type Outcomes struct {
	Served  uint64 // exchanges with a node's response; upgraded and raw connections are left out
	Refused uint64 // exchanges and raw connections that ended without one
	Failed  uint64 // of both: with a status of 5xx, or a raw connection that the balancer gave up
}

// GossipStats are what gossip counts for operators.
type GossipStats struct {
	Refused map[string]uint64 // messages of strangers, by what was wrong: key, cluster, protocol, replayed
	Dropped uint64            // over a limit
	Garbled uint64            // with the right key, and without sense
	Twins   int               // processes now that share their name with an earlier one
}

// CertStatus is one certificate that a listener serves now.
type CertStatus struct {
	File     string    `json:"file"`
	Names    []string  `json:"names"` // that it is chosen for by SNI
	NotAfter time.Time `json:"not_after"`
}

// PoolStatus is one pool of a Status.
type PoolStatus struct {
	ID       PoolID       `json:"id"`
	Epoch    string       `json:"epoch"`
	Digest   string       `json:"digest"`
	Slots    int          `json:"slots"`
	Homes    int          `json:"homes"`
	Pins     int          `json:"pins"`
	Notes    []string     `json:"notes,omitempty"` // what of the edits and sources could not be used, and why
	Panic    bool         `json:"panic"`           // every node is dead: requests are tried anyway
	InFlight int64        `json:"in_flight"`
	Waiting  int64        `json:"waiting"`
	Spills   uint64       `json:"spills"`
	Retries  uint64       `json:"retries"`
	Panics   uint64       `json:"panics"`
	Nodes    []NodeStatus `json:"nodes"`

	CameHome *CameHome `json:"came_home,omitempty"` // in the last ten seconds; left out if no key came a second time

	Sources []SourceStatus `json:"sources,omitempty"` // that are asked for nodes

	Moves    *MovesStatus `json:"moves,omitempty"`    // where connections follow their owners
	Minority bool         `json:"minority,omitempty"` // owners are strict, and this side of a split refuses keys

	ListedHomes int `json:"listed_homes,omitempty"` // what the configuration says, where a command set another number in its place
	BeatenPins  int `json:"beaten_pins,omitempty"`  // of the configuration, in whose place a command put others
}

// Held is the hold that decides a node's duty.
type Held struct {
	Cause    string     `json:"cause"`
	Since    time.Time  `json:"since"`
	Deadline *time.Time `json:"deadline,omitempty"` // when what is still open there is cut
}

// NodeStatus is one node of a PoolStatus.
type NodeStatus struct {
	ID          NodeID    `json:"id"`
	Address     string    `json:"address"`
	Zone        string    `json:"zone,omitempty"`
	Sources     []string  `json:"sources"`          // who lists it: file, flag, api, lb_nodes, agent, or a source such as dns:api.internal:80
	AdminState  string    `json:"admin_state"`      // up, joining, draining, down
	Duty        string    `json:"duty"`             // the older name of AdminState
	Held        *Held     `json:"held,omitempty"`   // why its duty is draining or down
	Health      string    `json:"health"`           // checking, healthy, degraded, unhealthy
	Verdict     string    `json:"verdict"`          // Health in older words: unproven, well, ailing, dead
	Reason      string    `json:"reason,omitempty"` // why it is out, or what was last seen
	Via         MemberID  `json:"via,omitempty"`    // the balancer through which it is reached from here, if it must be
	Since       time.Time `json:"since"`            // of the verdict
	Weight      float64   `json:"weight"`           // as configured, 1 is ordinary
	Effective   float64   `json:"effective"`        // now: 0 takes nothing new
	Slots       int       `json:"slots"`            // whose first home it is
	InFlight    int64     `json:"in_flight"`
	Connections int64     `json:"connections"`
	Pressure    float64   `json:"pressure"` // what it last reported, decayed; 0 to 1
	Requests    uint64    `json:"requests"`
	ConnectFail uint64    `json:"connect_failures"`
	Broken      uint64    `json:"broken"`
	Errors      uint64    `json:"errors"`

	Ports  map[string]string `json:"ports,omitempty"`  // addresses by the names of ports
	Public string            `json:"public,omitempty"` // host to which clients are redirected

	ListedWeight float64 `json:"listed_weight,omitempty"` // what its source says, where a command set another weight in its place
}

// StaleFile is a file of a listener that changed and cannot be used since: what it held before stays in use.
type StaleFile struct {
	Listener string    `json:"listener"` // admin for the one of operators
	Setting  string    `json:"setting"`  // that names it: certificates, client_ca, ticket_keys, ocsp
	File     string    `json:"file"`     // several are separated by commas
	Since    time.Time `json:"since"`    // it was noticed
	Reason   string    `json:"reason"`
}

// WarmFor is how long a key counts as warm on a node that served it.
const WarmFor = 10 * time.Minute

// CameHome says how many requests went to a node that had served their key within [WarmFor], and why the others did not. A key's first
// request in that time counts for neither side. The four shares add up to 1.
type CameHome struct {
	Share float64 `json:"share"`
	Busy  float64 `json:"busy"`  // the key's node was at its limit
	Gone  float64 `json:"gone"`  // it had failed, or was drained or removed
	Moved float64 `json:"moved"` // the key was given another home
	About bool    `json:"about"` // they are from a sample of the keys
}
