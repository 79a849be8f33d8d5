package core

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/core/mono"
)

// Node is a destination for traffic, as listed by an operator, a file, the API or an agent.
type Node struct {
	ID      NodeID   `json:"ID" setting:"-"`
	Addr    string   `json:"Addr" setting:"address"` // host:port, [v6]:port, or unix:/path
	Zone    string   `json:"Zone" setting:"zone"`
	Weight  uint32   `json:"Weight" setting:"weight,custom"` // thousandths; 1000 is one share
	Host    MemberID `json:"Host" setting:"-"`               // member through which the node is reached; "" if any balancer dials it
	Sleeps  bool     `json:"Sleeps" setting:"-"`             // not listening until woken, so a refused connection is not a failure
	Sources []Source `json:"Sources" setting:"-"`            // the node exists while at least one source lists it
	Holds   []Hold   `json:"Holds" setting:"-"`

	Ports  map[string]uint16 `json:"Ports,omitempty" setting:"ports"`   // additional named ports on the host of Addr
	Public string            `json:"Public,omitempty" setting:"public"` // host for redirected clients; "" for the host of Addr

	Label string `json:"Label,omitempty" setting:"-"` // the source's name for the node, such as a pod's; for display only

	Local *LocalNode `json:"-" setting:"-"` // nil unless the node is a service of this balancer
	// OffLimits holds the addresses at which the node's host name is not dialed. It is nil unless an agent on another machine has listed the name.
	OffLimits BalancerHosts `json:"-" setting:"-"`
}

const (
	// WeightOne is the weight of an ordinary node, in thousandths.
	WeightOne = 1000
	// MaxWeight limits a node's weight to that of a thousand ordinary nodes. No real machine needs
	// more, and the limit keeps the placement's products of weights, slots and logarithms within 64
	// bits.
	MaxWeight = 1000 * WeightOne
)

// MaxName is the maximum length of node, zone and port names, which appear in every log line and
// metric. It equals the limit of a DNS label.
const MaxName = 63

// IsName reports whether s is a valid name for a node, a zone or a port.
func IsName(s string) bool {
	for i := range len(s) {
		c := s[i]
		letter := ('a' <= c && c <= 'z') || ('A' <= c && c <= 'Z') || ('0' <= c && c <= '9')
		if !letter && (i == 0 || (c != '-' && c != '_' && c != '.')) {
			return false
		}
	}
	return s != "" && len(s) <= MaxName
}

// maxHost is the maximum length of a DNS name (RFC 1035, 2.3.4).
const maxHost = 253

// IsHostName reports whether s is a lower-case host name that can be looked up.
func IsHostName(s string) bool {
	odd := func(r rune) bool {
		return r != '-' && r != '_' && r != '.' && (r < '0' || r > '9') && (r < 'a' || r > 'z')
	}
	return s != "" && len(s) <= maxHost && !strings.ContainsFunc(s, odd)
}

// IsPublicHost reports whether s is valid for Node.Public: a host name, or a unicast IP address
// without brackets.
func IsPublicHost(s string) bool {
	ip, err := netip.ParseAddr(s)
	if err != nil {
		return IsHostName(s)
	}
	return ip.Zone() == "" && !ip.IsUnspecified() && !ip.IsMulticast()
}

// Source identifies a source that lists a node. If the source fails, its last result stays in
// effect.
type Source struct {
	Kind string   `json:"Kind"` // flag, file, api, lb_nodes, agent, or the text of a NodeSource
	From MemberID `json:"From"`
	Rev  uint64   `json:"Rev"` // higher in later listings; 0 if unknown
}

// HoldKind is the effect of a hold on its node.
type HoldKind uint8

const (
	Draining HoldKind = iota + 1 // keeps open connections, gets no new traffic
	Down                         // gets no traffic
)

// Hold keeps a node out of service. Each cause lifts only its own hold, so a returning agent never
// lifts an operator's hold.
type Hold struct {
	Kind     HoldKind      `json:"Kind"`
	Cause    string        `json:"Cause"` // operator, configuration, agent, memory, leader
	Since    Stamp         `json:"Since"`
	Deadline time.Duration `json:"Deadline"` // 0 for no deadline
}

// CauseConfiguration is the Hold.Cause of a node with the setting drain. Such a hold has no Since.
const CauseConfiguration = "configuration"

// CutAt returns the hold's deadline in Unix nanoseconds, if it has one. Anything still open at the
// node is closed at that time.
func (h Hold) CutAt() (at int64, ok bool) {
	if h.Deadline <= 0 {
		return 0, false
	}
	return int64(min(h.Since.Wall, uint64(math.MaxInt64-h.Deadline))) + int64(h.Deadline), true
}

// Stamp orders operators' edits when there is no shared store. It is a hybrid logical clock, with
// the writer as the tie-breaker.
type Stamp struct {
	Wall  uint64   `json:"Wall"`  // Unix nanoseconds
	Count uint64   `json:"Count"` // orders stamps with the same Wall
	By    MemberID `json:"By"`
}

// Compare returns -1, 0 or +1 as s is earlier than, the same as, or later than t.
func (s Stamp) Compare(t Stamp) int {
	return cmp.Or(cmp.Compare(s.Wall, t.Wall), cmp.Compare(s.Count, t.Count), cmp.Compare(s.By, t.By))
}

// Health is a node's health state.
type Health uint8

const (
	Checking Health = iota // not checked yet; treated as healthy, so startup need not wait for a check
	Healthy
	Degraded  // gets half its weight
	Unhealthy // gets no new keys, except as a last resort
)

func (h Health) String() string {
	return [...]string{"checking", "healthy", "degraded", "unhealthy"}[h]
}

// AdminState is a node's admin state, as set by operators and the leader. It is derived from the holds
// and the roster, and is never stored.
type AdminState uint8

const (
	AdminUp AdminState = iota
	AdminJoining
	AdminDraining
	AdminDown
)

func (d AdminState) String() string {
	switch d {
	case AdminJoining:
		return "joining"
	case AdminDraining:
		return "draining"
	case AdminDown:
		return "down"
	}
	return "up"
}

// AdminStateOf derives a node's admin state from its holds. The strongest hold wins.
func AdminStateOf(holds []Hold) AdminState {
	d := AdminUp
	for _, h := range holds {
		switch {
		case h.Kind == Down:
			return AdminDown
		case h.Kind == Draining:
			d = AdminDraining
		}
	}
	return d
}

// MaxPorts is the maximum number of named ports per node.
const MaxPorts = 16

// ParsePorts parses named ports in the flag syntax, such as "mqtt=1883,web=8080".
func ParsePorts(text string) (map[string]uint16, error) {
	ports := map[string]uint16{}
	for part := range strings.SplitSeq(text, ",") {
		name, number, _ := strings.Cut(strings.TrimSpace(part), "=")
		port, err := strconv.ParseUint(number, 10, 16)
		if err != nil {
			return nil, fmt.Errorf("%.80q is not a name and a port from 1 to 65535, as in mqtt=1883", part)
		}
		if _, twice := ports[name]; twice {
			return nil, fmt.Errorf("port %.80q is given twice", name)
		}
		ports[name] = uint16(port)
	}
	return ports, CheckPorts(ports)
}

// CheckPorts returns an error if ports is not a valid set of named ports for a node.
func CheckPorts(ports map[string]uint16) error {
	if len(ports) > MaxPorts {
		return fmt.Errorf("there are %d ports; a node has at most %d", len(ports), MaxPorts)
	}
	for _, name := range slices.Sorted(maps.Keys(ports)) {
		if !IsName(name) {
			return fmt.Errorf("port %.80q needs a name of 1 to %d letters and digits, with - _ . allowed after the first", name, MaxName)
		}
		if ports[name] == 0 {
			return fmt.Errorf("port %q is 0; it can be 1 to 65535", name)
		}
	}
	return nil
}

// MainPort returns the port to use for an address given without one. This is the health-checked
// port, or else the first port by name, or 0 if there are no ports.
func MainPort(ports map[string]uint16, probed string) uint16 {
	if port, ok := ports[probed]; ok || len(ports) == 0 {
		return port
	}
	return ports[slices.Min(slices.Collect(maps.Keys(ports)))]
}

// NodePorts holds a node's addresses other than its main one. It is immutable.
type NodePorts struct {
	Public string            // host for redirected clients; "" for the host of the node's address
	Addrs  map[string]string // host:port by port name
}

// PortsOf returns the additional addresses of n, or nil if it has none. pool holds the default
// ports for nodes that do not define their own.
func PortsOf(n *Node, pool map[string]uint16) *NodePorts {
	if n.Public == "" && len(n.Ports)+len(pool) == 0 {
		return nil
	}
	p := &NodePorts{Public: n.Public, Addrs: map[string]string{}}
	colon := strings.LastIndexByte(n.Addr, ':')
	if colon < 0 || strings.HasPrefix(n.Addr, "unix:") {
		return p
	}
	for _, ports := range []map[string]uint16{pool, n.Ports} {
		for name, port := range ports {
			p.Addrs[name] = n.Addr[:colon+1] + strconv.Itoa(int(port))
		}
	}
	return p
}

// AddrOf returns the address of a named port, or "" if the node has no such port. For an empty name
// it returns the node's main address.
func (n *NodeView) AddrOf(port string) string {
	if port == "" {
		return n.Addr
	}
	if n.Ports == nil {
		return ""
	}
	return n.Ports.Addrs[port]
}

// Forbidden reports whether Roost refuses to dial a. This covers link-local addresses (RFC 3927,
// RFC 4291 2.5.6), where clouds put their metadata services, and Amazon's metadata service on a
// unique local address. Permission to add a node must not give access to the credentials of the
// machine that Roost runs on. Loopback and private addresses are allowed, because nodes usually
// have them.
//
// Call Forbidden at dial time, with the resolved address. A name that was harmless when it was
// configured may later resolve to anything (DNS rebinding).
func Forbidden(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return a.IsLinkLocalUnicast() || a == metadataIPv6()
}

// metadataIPv6 returns fd00:ec2::254, the IPv6 address of the instance metadata service.
func metadataIPv6() netip.Addr {
	return netip.AddrFrom16([16]byte{0: 0xfd, 2: 0x0e, 3: 0xc2, 14: 0x02, 15: 0x54})
}

// Target is a node to health-check, with the settings for the check.
type Target struct {
	Pool     PoolID
	Node     NodeID
	Addr     string
	Settings HealthSettings
	// StartedAt is when the node was added or undrained, or 0 if that was before the balancer started.
	// A new value cancels a check that is under way, and begins a new check at once.
	StartedAt mono.Time
	// OtherAddrs are the further ports of an owner with several. They are tried if Addr refuses connections.
	OtherAddrs []string
	// OffLimits is as in Node.
	OffLimits BalancerHosts
	// Urgent is set if requests wait for the result of the first check.
	Urgent bool
}

// ProbeResult is the result of one health check.
type ProbeResult struct {
	Pool            PoolID
	Node            NodeID
	Addr            string // address checked; the result is dropped if the node's address has changed
	OK              bool
	MachineAnswered bool   // the check failed, but the node's machine responded and so is reachable
	Connected       bool   // the check failed with a bad or late response, on a working connection
	Reason          string // why the check failed, for operators
	Failure         CheckFailure
	At              mono.Time
	Memory          float64 // fraction in use, as reported in the response; 0 if not reported

	NotListening  bool // the connection has failed because nothing listens at Addr
	OtherPortOpen bool // Addr has refused the connection, but an address in Target.OtherAddrs has not
	Declined      bool // the node has responded that it cannot serve: with a 5xx, or a gRPC status other than SERVING
}
