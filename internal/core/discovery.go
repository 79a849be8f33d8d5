package core

// HostScheme is the Scheme of the sources in Pool.HostNames. Such a source lists nothing while its name leads to one server.
const HostScheme = "host"

// NodeSource is a place where a balancer looks up the nodes of a pool.
type NodeSource struct {
	Scheme string // dns, srv, docker, consul, kubernetes
	Name   string // a DNS name, LABEL=VALUE, a service name, or NAMESPACE/SERVICE
	Port   string // a number, or a Kubernetes port name; "" to use the port that the source reports
	Query  string // extra parameters, in URL query syntax
}

// String returns the node source as written in the configuration. It is also the Source.Kind of the
// nodes that it lists.
func (s NodeSource) String() string {
	text := s.Scheme + ":" + s.Name
	if s.Port != "" {
		text += ":" + s.Port
	}
	if s.Query != "" {
		text += "?" + s.Query
	}
	return text
}

// Announcement is an agent's description of one service on its machine. Balancers must validate it
// before use.
type Announcement struct {
	Service  ServiceID `json:"Service"`
	Domains  []string  `json:"Domains,omitempty"`  // sorted, in lower case
	Protocol string    `json:"Protocol,omitempty"` // http, h2c or tcp
	Key      string    `json:"Key,omitempty"`      // same syntax as in a route; "" for the default
	Addr     string    `json:"Addr,omitempty"`     // IP address and port
	// Signature covers the fields above and is made with the service's token. It is nil if the
	// announcement is unsigned.
	Signature []byte `json:"Signature,omitempty"`

	Weight   uint32 `json:"Weight,omitempty"`   // as in Node
	Sleeps   bool   `json:"Sleeps,omitempty"`   // a health check would wake the service
	Since    int64  `json:"Since,omitempty"`    // Unix nanoseconds; in a conflict the earlier one wins
	Draining int64  `json:"Draining,omitempty"` // time when draining began; 0 if not draining
	Down     string `json:"Down,omitempty"`     // why the service cannot take traffic now
	// FileError is the reason why the agent cannot use a service file. Service is then the file's
	// name.
	FileError string `json:"Mistake,omitempty"`
}

// Announcer is a member together with its announcements.
type Announcer struct {
	Member    Member
	Reachable bool // the member is reachable; if not, Services are its last announcements
	Services  []Announcement
	// OfBalancers holds those addresses of Services that could lead to a balancer's machine, if the member is on another.
	OfBalancers []string
}

// AnnounceRule allows agents to announce certain domains.
type AnnounceRule struct {
	Domains   []string `setting:"-"`               // each a host, *.host, or * for all
	Listeners []string `setting:"listeners,local"` // listeners that serve these domains
	Tokens    []Secret `setting:"token"`           // one must sign the announcement; if empty, no signature is needed
	Pool      Pool     `setting:""`                // settings for each announced service's pool

	// Restrictions of each announced service's routes.
	Allow Networks `setting:"allow"`
	Rates []Rate   `setting:"rate,custom"`
	Auth  *Auth    `setting:"auth"`

	KeyDecides bool     `setting:"-"` // the key of each service implies what its pool keeps
	Written    []string `setting:"-"` // settings of Pool that depend on keeps, and are written
}

// Restricts reports whether the rule has a restriction.
func (r *AnnounceRule) Restricts() bool { return r.Allow != nil || r.Rates != nil || r.Auth != nil }
