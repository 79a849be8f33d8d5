package roost

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net/netip"
	"sync/atomic"
	"time"
)

// Config is the effective configuration: defaults filled in, everything validated. Package config makes it; its
// documentation gives each default's reason.
type Config struct {
	Cluster   string // name; the default hash key derives from it
	Listeners []Listener
	Routes    []*Route  // all, in order, each as the first listener that takes it runs it
	Pools     []Pool    // by Route.Pool
	Services  []Service // by name
	Announced []AnnounceRule
	Render    []Render // files for other programs
	Admin     Admin
	Log       Log
	Tracing   Tracing
	Gossip    Gossip
	State     string   // directory of what lasts: database, token, socket; "": none, then Store is "memory"
	Store     string   // "memory", the path of a SQLite database, or the URL of a database that balancers share; it may hold a password
	Engine    string   // "reactor", "std", or "auto", without effect: there is one engine
	Loops     int      // event loops, fixed for a process's life; 0: as many as there are CPUs for the process
	Digest    Digest   // of all it came from: the text, and the environment variables and keys of tokens that it uses
	Service   Digest   // of cluster, routes and pools alone: balancers of one cluster should have the same. Whoever serves it fills it in
	Effective []byte   // the whole of it as a YAML file, defaults filled in, secrets left out
	Files     []string // that it was read from, itself first: a change of any is a reason to reload. No certificates: listeners watch theirs
}

// Gossip is how a balancer finds and hears the others of its cluster.
type Gossip struct {
	Member    MemberID // its name among them
	Listen    string   // host:port; "": it is alone
	Advertise string   // IP address, with or without port, at which the others reach it; "": found out
	Join      []string // host:port of some others, or names that stand for several
	Keys      []Secret // 32 bytes each; the first encrypts, all decrypt. None: the shared store's, or the bucket's

	Seeds []SeedSource // where more addresses like those of Join are looked up
}

// Listener is an address that takes traffic.
type Listener struct {
	ID       ListenerID // its place in snapshots, kept over reloads; whoever serves it gives it
	Name     string
	Address  string        // host:port, :port or unix:/path
	Service  ServiceID     // whose program accepts here by itself; the engine does while that cannot start. "": the engine's own
	Retry    *atomic.Int32 // of a service: seconds for Retry-After, kept by whoever serves it
	ServedBy string        // the Render whose program listens here, so that Roost does not; "": none
	TLS      *TLS
	Settings ListenerSettings
	Want     []string   // lower-case names of the fields that its routes look at, by slot
	Hello    bool       // its routes look at the name that a TLS client asks for (with ServesTCP)
	Routes   []*Route   // those that it takes, in order, bound to its Want
	ByHost   *HostIndex // of Routes; nil: they are few
}

// ListenProtocol is what a listener's clients speak.
type ListenProtocol uint8

const (
	ServesHTTP ListenProtocol = iota
	ServesTCP                 // bytes both ways, whatever they mean
)

// ListenerSettings are what a listener grants its clients. All are limits or rules; a reload replaces them.
type ListenerSettings struct {
	Protocol      ListenProtocol
	ProxyProtocol bool          // each connection begins with a PROXY header, which is believed from Trust alone; from elsewhere it is refused
	MaxConns      int           // connections at once; further ones are refused with 503 and closed. 0: derived from the process's limits
	MaxStreams    int           // HTTP/2 streams at once on one connection; 0: 128
	MaxHead       int           // bytes of a request head
	MaxFields     int           // fields in a head
	MaxBody       int64         // bytes of a request body; 0: no limit
	HeadTimeout   time.Duration // absolute, from the first byte of a head to its end
	IdleTimeout   time.Duration // between requests
	BodyTimeout   time.Duration // between two reads of a body
	SendTimeout   time.Duration // a write to the client that makes no progress
	MinBodyRate   int           // bytes per second, of a request's body and of what the client takes of an answer; 0: any
	MaxRecord     int           // bytes of data in a TLS record to the client; 0: 16 KiB
	KeepAlive     time.Duration // silence before TCP probes the client; 0: 15 s; negative: never
	RedirectPort  uint16        // of HTTPS, where requests in clear text are sent; 0: they are served
	Trust         []netip.Prefix
	// Trust lists the networks whose forwarding headers are believed and appended to; from elsewhere they are replaced.
	Forwarded Forwarding
	Via       string // pseudonym in Via; "" leaves Via out
	HTTP2     bool   // by ALPN on TLS, by preface in clear
	HTTP2Only bool   // and nothing else
	Upgrades  []string
	// Upgrades lists the protocols a client may switch to, lower case.
	DebugHeader bool    // answers carry Roost-Why and Roost-Node
	Trace       bool    // Config.Tracing is on
	TraceSample float64 // its Sample
}

// Forwarding says which forwarding headers are written.
type Forwarding uint8

const (
	ForwardX    Forwarding = iota // X-Forwarded-For, -Proto, -Host
	ForwardRFC                    // Forwarded (RFC 7239)
	ForwardBoth                   // both
	ForwardOff                    // none; inbound ones are passed only from trusted networks
)

// TLS are a listener's certificates, and what it asks of clients; files are read again when they change.
type TLS struct {
	Certificates []CertFile
	MinVersion   uint16 // as in crypto/tls
	ClientAuth   ClientAuth
	ClientCA     []string // files of the authorities that sign clients' certificates, PEM
	ClientCRL    []string // files with lists of revoked client certificates
	Ciphers      []uint16 // suites of TLS 1.2, as in crypto/tls; none: its defaults
	TicketKeys   []string
	// TicketKeys are files of keys for session tickets, as nginx has them; the first encrypts, all decrypt. None: the
	// listener makes its own, and changes them every day.
}

// CertFile names a certificate chain and its key, both PEM, and a response of its authority to staple, DER.
type CertFile struct {
	Cert, Key string
	OCSP      string // "": none
}

// ClientAuth says what certificate a listener asks of clients. There is none that is asked for and not verified: such a
// certificate proves nothing, so that nothing could be done with it.
type ClientAuth uint8

const (
	ClientAuthOff      ClientAuth = iota // asks for none
	ClientAuthOptional                   // verifies the one that is given
	ClientAuthRequired                   // refuses clients without a good one
)

// NodeTLS is how the nodes of a pool are spoken to under TLS. It holds what its files held when the configuration was
// read: they belong to Config.Files, so that a change of one is a reload. Package pki makes a *tls.Config of it.
type NodeTLS struct {
	ServerName string // in the nodes' certificates, and asked for (SNI); "": the host of the node's address
	Insecure   bool   // certificates are not verified
	MinVersion uint16 // as in crypto/tls
	CA         []byte // authorities, PEM; nil: those of the system
	Cert       []byte // shown to nodes, the chain behind it included, PEM; nil: none
	Key        Secret // of Cert, PEM
	ID         Digest // of all above: what has the same ID is the same
}

// Secret is never printed nor encoded: what holds one may be.
type Secret []byte

// String hides the secret, and so do GoString and MarshalText.
func (s Secret) String() string { return "redacted" }

// GoString hides the secret.
func (s Secret) GoString() string { return s.String() }

// MarshalText hides the secret.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Fingerprint tells keys of gossip apart without telling them.
func (s Secret) Fingerprint() string {
	sum := sha256.Sum256(append([]byte("roost gossip key\x00"), s...))
	return hex.EncodeToString(sum[:6])
}

// Pool is a named set of nodes sharing one table and one policy.
type Pool struct {
	ID       PoolID
	Service  ServiceID // whose instances are its nodes, and not in Intent; "": none
	Intent   Intent
	Sources  []NodeSource // of more nodes than Intent has
	Health   HealthSettings
	Settings PoolSettings

	// Announced says that agents brought the pool. It has only nodes that passed this balancer's rules, whatever others list.
	Announced bool

	Ports     map[string]uint16 // of nodes that do not name their own
	UsedPorts []string          // that routes and probes name, in order. A node that lacks one is left out
}

// NodeProtocol is what is spoken to nodes.
type NodeProtocol uint8

const (
	ProtocolAuto  NodeProtocol = iota // HTTP/1.1, but gRPC by HTTP/2 with prior knowledge
	ProtocolHTTP1                     // HTTP/1.1 always
	ProtocolH2C                       // HTTP/2 always: with prior knowledge in clear text, by ALPN under TLS
)

// RelayUse says when a balancer reaches nodes through another one.
type RelayUse uint8

const (
	RelayAuto   RelayUse = iota // where else a request would fail: its key has an owner, or no node of the pool is reached
	RelayAlways                 // also before a key leaves its home
	RelayOff
)

// BusyRetry says which requests go to another node after a 503 with Retry-After.
type BusyRetry uint8

const (
	RetryIdempotent BusyRetry = iota // what may be done twice (RFC 9110, 9.2.2): an application may have done half of it
	RetryAll                         // POSTs too: function servers mean by it that nothing was started
	RetryNone
)

// PoolSettings are what requests need to know of their pool.
type PoolSettings struct {
	Protocol       NodeProtocol
	SendProxy      uint8 // version of the PROXY header that connections to nodes begin with; 0: none
	ConnectTimeout time.Duration
	HeadTimeout    time.Duration // from the request's end to the response head
	BodyTimeout    time.Duration // between two reads of a response body
	MaxTries       int           // attempts of one exchange, at most MaxTries
	MaxInFlight    int           // hard limit on one node of weight one; 0: none
	QueueLen       int           // requests that may wait for room, over the pool
	QueueTimeout   time.Duration
	IdleConns      int // kept open to one node
	IdleTimeout    time.Duration
	ReplayBody     int // bytes of a request body kept for a retry
	RetryOn503     BusyRetry
	RetryOnTimeout bool     // what a node did not answer within HeadTimeout is sent to another, when it is idempotent
	AllowLinkLocal bool     // addresses that Forbidden names are dialled all the same
	TLS            *NodeTLS // nil: clear text
	Relay          RelayUse
	Moves          MoveSettings
	Source         *[]netip.Addr // local addresses from which nodes are dialled; nil: the system chooses
	NoTry          bool          // while no node is healthy, requests are refused instead of tried on the unhealthy ones
	Fallback       PoolID        // takes new requests while no node is healthy; "": none
	NoSpread       bool          // hot keys get no more homes, and limits go by this balancer's requests of the moment alone
}

// HealthKind is how nodes are probed.
type HealthKind uint8

const (
	HealthTCP HealthKind = iota
	HealthHTTP
	HealthNone // passive only
	HealthMQTT
)

// HealthSettings say how nodes of a pool are judged.
type HealthSettings struct {
	Kind       HealthKind
	Protocol   NodeProtocol // the pool's; ProtocolH2C is probed by HTTP/2, all others by HTTP/1.1
	Path       string
	Host       string   // Host of the probe; "": the node's address
	SendProxy  uint8    // version of the PROXY header that a probe begins with, speaking for itself; 0: none
	Expect     [][2]int // ranges of statuses that are well
	MinVersion string   // fnlb's gate: the body is JSON whose "version" is at least this; "": off
	Interval   time.Duration
	Timeout    time.Duration
	Rise, Fall int
	SlowStart  time.Duration // from a tenth of the weight to all of it, after a return
	Burst      int           // 5xx in a row that eject at once; 0: never
	Eject      time.Duration // how long a passive ejection lasts before probes decide; without probes, before a trial

	AllowLinkLocal bool     // addresses that Forbidden names are probed all the same
	TLS            *NodeTLS // the pool's; nil: clear text
	Port           string   // that is probed, by name; "": the node's own address
}

// Admin is how operators reach the balancer.
type Admin struct {
	Address string // "": off
	TLS     *TLS   // nil: clear text, then Address is loopback
	Names   []string
	// Names are accepted in Host, beside addresses, localhost and the name in Address.
	Socket      string // path of the unix socket; "": off
	Token       string // path of the file that holds the bearer token; made when it is not there
	OpenMetrics bool   // /metrics asks for no token
	ShowKeys    ShowKeys

	MetricsAddress string // serves /metrics, /healthz and /readyz alone, in clear text and to everybody; "": off
}

// ShowKeys says which of the busiest keys operators see as they are. The others appear as a short hash.
type ShowKeys uint8

const (
	ShowKeysAuto ShowKeys = iota // all but those from cookies and credentials
	ShowKeysAll
	ShowKeysNone
)

// Log says what is logged and where.
type Log struct {
	Level  string // debug, info, warn, error
	Format string // text, json
	Access string // off, stdout, or a file's path
}

// ServiceID is a service's name in the configuration.
type ServiceID string

// Service is a program on this host that is started by its first connection.
type Service struct {
	ID          ServiceID
	Command     []string
	Dir         string        // working directory; "": that of the configuration file
	User        string        // name or number, with :group; "": the one that runs Roost
	Environment []string      // NAME=value, in order of names, beside PATH, HOME, LANG and the like
	Port        uint16        // that the program binds
	Min, Max    int           // instances
	Freeze      time.Duration // after as much silence; 0: never
	Stop        time.Duration // after as much silence; 0: never
	Listeners   []string      // addresses whose connections it accepts
	Ready       Readiness
	StopTimeout time.Duration // from SIGTERM to SIGKILL; 0: 10 s
	DependsOn   []ServiceID   // services that stop only after this one when Roost ends
}

// Readiness lists the checks that a program must pass after it has begun to listen. Its clients wait until then.
type Readiness struct {
	Delay    time.Duration
	HTTP     string   // a path that must return a status from 200 to 399
	Protocol string   // "postgres", or ""
	Command  []string // must exit with status 0
}

// Node is the name of an instance in the pools that use the service, from 1 on. Keys follow it.
func (s *Service) Node(instance int) NodeID { return NodeID(fmt.Sprintf("%s-%d", s.ID, instance)) }

// The programs whose configuration Roost can write without a template.
const (
	Nginx   = "nginx"
	HAProxy = "haproxy"
)

// Render is a file that Roost keeps up to date for another program.
type Render struct {
	Name         string // Nginx, HAProxy, or any other with a template
	File         string
	Listeners    []string // that the program serves
	TemplateFile string   // "": Roost's own text
	Template     string   // what that file held
	Socket       string   // of HAProxy's runtime API; "": nodes change by reloads

	Test, Reload, Check []string      // commands; nil: the default for Name, if it has one
	Dir                 string        // where they run
	Interval            time.Duration // between two reloads, at least
	Timeout             time.Duration // of each command, and of the wait for the program's answer
}

// The states of a RenderStatus.
const (
	RenderPending = "pending"  // a change is on its way
	RenderInForce = "in_force" // the program serves what Roost knows
	RenderHeld    = "held"     // the file keeps its servers until somebody was heard
	RenderWaiting = "waiting"  // the file is tested and in place, and the program could not be reloaded
	RenderFailed  = "failed"   // the file from before stays
	RenderSilent  = "silent"   // the program took the file, and does not answer by it now
)

// RenderStatus is one Render of a Status. Counts are since the start of the process.
type RenderStatus struct {
	Name     string    `json:"name"`
	File     string    `json:"file"`
	State    string    `json:"state"`             // pending, in_force, held, waiting, failed, silent
	Since    time.Time `json:"since"`             // of the state
	Problem  string    `json:"problem,omitempty"` // what is wrong and what to do
	Notes    []string  `json:"notes,omitempty"`   // what the file leaves out
	Reloads  uint64    `json:"reloads"`
	Updates  uint64    `json:"updates"` // changes that needed no reload
	Failures uint64    `json:"failures"`
}
