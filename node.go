package roost

import (
	"cmp"
	"math"
	"net/netip"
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
