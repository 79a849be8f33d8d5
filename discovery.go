package roost

import "time"

// NodeSource is where a balancer looks up nodes of a pool.
type NodeSource struct {
	Scheme string // dns, srv, docker, consul, kubernetes
	Name   string // a name in DNS, LABEL=VALUE, a service, or NAMESPACE/SERVICE
	Port   string // a number, or in Kubernetes a name; "": the source says
	Query  string // more that a source is asked for, as in a URL
}

// String returns the source as it is written. It is also the Kind of what the source lists.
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

// SourceStatus is one NodeSource of a PoolStatus.
type SourceStatus struct {
	Source      string     `json:"source"`
	Nodes       int        `json:"nodes"`                  // that it lists
	Answered    *time.Time `json:"answered,omitempty"`     // when it last did; left out: not since the start
	SilentSince *time.Time `json:"silent_since,omitempty"` // since when it does not answer. What it said last counts
	Problem     string     `json:"problem,omitempty"`      // why, and what to do
	Notes       []string   `json:"notes,omitempty"`        // what it lists and can't be used, and why
}

// Announcement is what an agent says of one service on its machine. Balancers trust none of it until they have checked it.
type Announcement struct {
	Service  ServiceID `json:"Service"`
	Domains  []string  `json:"Domains,omitempty"`  // sorted, in lower case
	Protocol string    `json:"Protocol,omitempty"` // http, h2c or tcp
	Key      string    `json:"Key,omitempty"`      // as in a route; "": its default
	Addr     string    `json:"Addr,omitempty"`     // IP address and port
	// Signature is of all above, by the service's token. Nil: it has none.
	Signature []byte `json:"Signature,omitempty"`

	Weight   uint32 `json:"Weight,omitempty"`   // as in Node
	Sleeps   bool   `json:"Sleeps,omitempty"`   // a probe would wake it
	Since    int64  `json:"Since,omitempty"`    // Unix nanoseconds. Of two that disagree, the earlier one is served
	Draining int64  `json:"Draining,omitempty"` // since when it is about to go; 0: it stays
	Down     string `json:"Down,omitempty"`     // why it can take no traffic now
	Mistake  string `json:"Mistake,omitempty"`  // why the agent cannot use a file. Service is then the name of the file
}

// Announcer is a member with all that it announces.
type Announcer struct {
	Member   Member
	Heard    bool // else this is what it said last
	Services []Announcement
}

// AnnounceRule allows agents to announce names.
type AnnounceRule struct {
	Domains   []string // each a host, *.host, or * for all
	Listeners []string // that serve these names
	Tokens    []Secret // one of them must sign the announcement. None: it needs no signature
	Pool      Pool     // the settings that each service's pool gets
}

// AnnouncedStatus is one service that agents announce.
type AnnouncedStatus struct {
	ID       ServiceID       `json:"id"`    // also of its pool
	State    string          `json:"state"` // served; down: none of its nodes is up; left_out
	Protocol string          `json:"protocol,omitempty"`
	Domains  []string        `json:"domains,omitempty"` // that are served
	Nodes    []AnnouncedNode `json:"nodes,omitempty"`
	LeftOut  []LeftOut       `json:"left_out,omitempty"`
	Warnings []string        `json:"warnings,omitempty"` // such as a domain without a certificate
}

// AnnouncedNode is one node of an AnnouncedStatus. It is down if its agent or the balancer finds it so.
type AnnouncedNode struct {
	Address string   `json:"address"` // also its name in the pool
	From    MemberID `json:"from"`
	State   string   `json:"state"`            // up, draining, down
	Reason  string   `json:"reason,omitempty"` // why it is down
}

// LeftOut is something that an agent announces and that is not served.
type LeftOut struct {
	Name   string   `json:"name"` // of a service, a domain or a file
	From   MemberID `json:"from"`
	Reason string   `json:"reason"`
}
