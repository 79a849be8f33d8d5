package roost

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
)

// Node is a place traffic can be sent to, as an operator, a file, the API or an agent listed it.
type Node struct {
	ID      NodeID   `json:"ID"`
	Addr    string   `json:"Addr"` // host:port, [v6]:port, or unix:/path
	Zone    string   `json:"Zone"`
	Weight  uint32   `json:"Weight"`  // thousandths; 1000 is one share
	Host    MemberID `json:"Host"`    // "": any balancer dials it; else it is reached through this member
	Sleeps  bool     `json:"Sleeps"`  // nothing listens until woken: a refusal is not death
	Sources []Source `json:"Sources"` // the node exists while at least one source lists it
	Holds   []Hold   `json:"Holds"`

	Ports  map[string]uint16 `json:"Ports,omitempty"`  // more ports on the host of Addr, by the names that routes and probes use
	Public string            `json:"Public,omitempty"` // host at which clients reach it when they are redirected; "": that of Addr
}

const (
	// WeightOne is the weight of an ordinary node, in thousandths.
	WeightOne = 1000
	// MaxWeight bounds a node's weight at a thousand ordinary nodes: no machine is more, and placement's products of
	// weights, slots and logarithms stay within 64 bits.
	MaxWeight = 1000 * WeightOne
)

// MaxName bounds names of nodes, zones and ports: they stand in every log line and metric. It is also the limit of a DNS label.
const MaxName = 63

// IsName reports whether s can name a node, a zone or a port.
func IsName(s string) bool {
	for i := range len(s) {
		c := s[i]
		letter := 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z' || '0' <= c && c <= '9'
		if !letter && (i == 0 || c != '-' && c != '_' && c != '.') {
			return false
		}
	}
	return s != "" && len(s) <= MaxName
}

// maxHost is the longest name that DNS can hold (RFC 1035, 2.3.4).
const maxHost = 253

// IsHostName reports whether s is a name that can be looked up, in lower case.
func IsHostName(s string) bool {
	odd := func(r rune) bool {
		return r != '-' && r != '_' && r != '.' && (r < '0' || r > '9') && (r < 'a' || r > 'z')
	}
	return s != "" && len(s) <= maxHost && !strings.ContainsFunc(s, odd)
}

// IsPublicHost reports whether s can be Node.Public: a host name, or the IP address of one machine without brackets.
func IsPublicHost(s string) bool {
	ip, err := netip.ParseAddr(s)
	if err != nil {
		return IsHostName(s)
	}
	return ip.Zone() == "" && !ip.IsUnspecified() && !ip.IsMulticast()
}

// Source says who lists a node. A source that fails keeps its last answer.
type Source struct {
	Kind string   `json:"Kind"` // flag, file, api, lb_nodes, agent, or the text of a NodeSource
	From MemberID `json:"From"`
	Rev  uint64   `json:"Rev"` // the later of two listings has the higher one; 0: nobody knows
}

// HoldKind is what a hold does to its node.
type HoldKind uint8

const (
	Draining HoldKind = iota + 1 // keeps what it has, gets nothing new
	Down                         // gets nothing
)

// Hold is a cause that keeps a node out; each cause lifts only its own, so an agent's return never lifts an operator's.
type Hold struct {
	Kind     HoldKind      `json:"Kind"`
	Cause    string        `json:"Cause"` // operator, agent, memory, leader
	Since    Stamp         `json:"Since"`
	Deadline time.Duration `json:"Deadline"` // 0: none
}

// CutAt is when the hold's deadline passes, in Unix nanoseconds: what is still open at the node then is ended.
func (h Hold) CutAt() (at int64, ok bool) {
	if h.Deadline <= 0 {
		return 0, false
	}
	return int64(min(h.Since.Wall, uint64(math.MaxInt64-h.Deadline))) + int64(h.Deadline), true
}

// Stamp orders operators' intents where no shared store does: a hybrid logical clock, then the writer.
type Stamp struct {
	Wall  uint64   `json:"Wall"`  // Unix nanoseconds
	Count uint64   `json:"Count"` // of stamps at one Wall
	By    MemberID `json:"By"`
}

// Compare returns -1, 0 or +1 as s is earlier than, the same as, or later than t.
func (s Stamp) Compare(t Stamp) int {
	return cmp.Or(cmp.Compare(s.Wall, t.Wall), cmp.Compare(s.Count, t.Count), cmp.Compare(s.By, t.By))
}

// Verdict is what health says of a node.
type Verdict uint8

const (
	Unproven Verdict = iota // never probed yet: served like Well, so that a start does not wait for the first probe
	Well
	Ailing // half weight
	Dead   // no traffic, except in panic
)

func (v Verdict) String() string {
	switch v {
	case Well:
		return "well"
	case Ailing:
		return "ailing"
	case Dead:
		return "dead"
	}
	return "unproven"
}

// Health is the word that operators read: checking, healthy, degraded or unhealthy. String is the older word, which JSON keeps as
// "verdict".
func (v Verdict) Health() string {
	switch v {
	case Well:
		return "healthy"
	case Ailing:
		return "degraded"
	case Dead:
		return "unhealthy"
	}
	return "checking"
}

// HealthOf translates what Verdict.String returns to what Verdict.Health does. It leaves other words as they are.
func HealthOf(verdict string) string {
	for v := Unproven; v <= Dead; v++ {
		if v.String() == verdict {
			return v.Health()
		}
	}
	return verdict
}

// Duty is what operators and the leader say of a node. It is derived from holds and the roster, never stored.
type Duty uint8

const (
	Up Duty = iota
	Joining
	DutyDraining
	DutyDown
)

func (d Duty) String() string {
	switch d {
	case Joining:
		return "joining"
	case DutyDraining:
		return "draining"
	case DutyDown:
		return "down"
	}
	return "up"
}

// DutyOf derives a node's duty from its holds: the strongest one wins.
func DutyOf(holds []Hold) Duty {
	d := Up
	for _, h := range holds {
		switch {
		case h.Kind == Down:
			return DutyDown
		case h.Kind == Draining:
			d = DutyDraining
		}
	}
	return d
}

// MaxPorts is how many named ports a node may have.
const MaxPorts = 16

// ParsePorts reads ports as flags have them: mqtt=1883,web=8080.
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

// CheckPorts says why a node cannot have these ports.
func CheckPorts(ports map[string]uint16) error {
	if len(ports) > MaxPorts {
		return fmt.Errorf("there are %d ports; a node has at most %d", len(ports), MaxPorts)
	}
	for _, name := range slices.Sorted(maps.Keys(ports)) {
		if !IsName(name) {
			return fmt.Errorf("port %.80q needs a name of 1 to %d letters and digits, and - _ . behind the first", name, MaxName)
		}
		if ports[name] == 0 {
			return fmt.Errorf("port %q is 0; it can be 1 to 65535", name)
		}
	}
	return nil
}

// MainPort returns the port for an address that was given without one: the probed one, else the first by name; 0 if there is none.
func MainPort(ports map[string]uint16, probed string) uint16 {
	if port, ok := ports[probed]; ok || len(ports) == 0 {
		return port
	}
	return ports[slices.Min(slices.Collect(maps.Keys(ports)))]
}

// NodePorts are the addresses of a node beside its own. They are immutable.
type NodePorts struct {
	Public string            // as Node.Public
	Addrs  map[string]string // host:port by the name of the port
}

// PortsOf returns nil for a node with one address. pool has the ports of nodes that do not name their own.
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

// AddrOf returns the address of a named port, or "" if the node has none of that name. Without a name it is the node's own.
func (n *NodeView) AddrOf(port string) string {
	if port == "" {
		return n.Addr
	}
	if n.Ports == nil {
		return ""
	}
	return n.Ports.Addrs[port]
}

// Forbidden reports whether Roost refuses to dial a: link-local addresses (RFC 3927, RFC 4291 2.5.6) and the metadata
// services that clouds put there, and the one that Amazon serves on a unique local address. Whoever can name a node
// must not thereby read the credentials of the machine that Roost runs on. Loopback and private addresses are fine:
// that is where nodes live.
//
// Trap: ask when dialling, of the resolved address. A name that was harmless when it was configured may resolve to
// anything later (DNS rebinding).
func Forbidden(a netip.Addr) bool {
	a = a.Unmap().WithZone("")
	return a.IsLinkLocalUnicast() || a == metadataIPv6()
}

// metadataIPv6 is fd00:ec2::254, the instance metadata service over IPv6.
func metadataIPv6() netip.Addr {
	return netip.AddrFrom16([16]byte{0: 0xfd, 2: 0x0e, 3: 0xc2, 14: 0x02, 15: 0x54})
}

// Target is a node to probe, and how.
type Target struct {
	Pool     PoolID
	Node     NodeID
	Addr     string
	Settings HealthSettings
}

// ProbeResult is what one probe found.
type ProbeResult struct {
	Pool    PoolID
	Node    NodeID
	Addr    string // that was probed: a result for an address that the node no longer has is dropped
	OK      bool
	Refused bool    // the node's machine answered, though not well: the way there works
	Reason  string  // why not, in words for operators
	At      int64   // Unix nanoseconds
	Memory  float64 // in use, up to 1, as its answer said; 0: it did not
}
