// Package nodelist converts the entries of external node sources to nodes, and decides when to
// accept a list that shrank.
//
// The same answer always yields the same nodes in the same order, however the source sorts it.
//
// The addresses are untrusted. Whether a pool allows them is checked when they are merged (package
// intent), and again when they are dialed.
package nodelist

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"roost/internal/core"
)

// Answer is the complete current state of a node source.
type Answer struct {
	Entries []Entry
	Expires time.Duration // how long a repeated query would return the same cached answer
	Notes   []string      // messages for operators, such as why entries are unusable
	// Ended lists addresses that the source reports as released, not merely missing. Another
	// program may reuse them immediately.
	Ended []string
}

// Entry is one node as listed by a source.
type Entry struct {
	Address string // in the format returned by Address
	Name    string // stable name, or ""; ignored if several addresses share it
	Zone    string
	Weight  int  // relative weight; if all are equal, all nodes get weight 1
	Unready bool // the source reports that the node should get no traffic
}

// Address returns host and port in the canonical form of a node's address.
func Address(host string, port int) string {
	if ip, err := netip.ParseAddr(host); err == nil {
		return netip.AddrPortFrom(ip.Unmap(), uint16(port)).String()
	}
	return strings.ToLower(strings.TrimSuffix(host, ".")) + ":" + strconv.Itoa(port)
}

// maxName is the maximum length of a node's name (see package intent).
const maxName = 63

// Name converts a host name to a node name. It returns "" if that is not possible, in which case
// the address serves as the name. The end of an overlong name is replaced with a checksum.
func Name(host string) string {
	name := strings.ToLower(strings.TrimSuffix(host, "."))
	isWord := func(r rune) bool { return 'a' <= r && r <= 'z' || '0' <= r && r <= '9' }
	other := strings.ContainsFunc(name, func(r rune) bool { return !isWord(r) && !strings.ContainsRune("-_.", r) })
	if name == "" || other || !isWord(rune(name[0])) {
		return ""
	}
	if len(name) > maxName {
		return fmt.Sprintf("%s-%08x", name[:maxName-9], crc32.ChecksumIEEE([]byte(name)))
	}
	return name
}

// Nodes returns the nodes of an answer, sorted by name. Unready entries are omitted, unless all are
// unready. Then all are kept and health checks decide, because a source that marks every node as
// bad is more often wrong than right.
func Nodes(a Answer) []core.Node {
	entries := slices.Clone(a.Entries)
	if slices.ContainsFunc(entries, func(e Entry) bool { return !e.Unready }) {
		entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Unready })
	}
	heaviest, lightest := 0, math.MaxInt
	for _, e := range entries {
		heaviest, lightest = max(heaviest, e.Weight), min(lightest, e.Weight)
	}
	// named maps names to addresses; shared holds the names that several addresses use.
	named, shared := map[string]string{}, map[string]bool{}
	for _, e := range entries {
		if other, known := named[e.Name]; known && other != e.Address {
			shared[e.Name] = true
		}
		named[e.Name] = e.Address
	}
	nodes := []core.Node{}
	for _, e := range entries {
		if shared[e.Name] {
			e.Name = ""
		}
		n := core.Node{ID: core.NodeID(cmp.Or(e.Name, e.Address)), Addr: e.Address, Zone: e.Zone, Weight: core.WeightOne}
		// Limits are defined for weight 1, so scale the heaviest node to 1 and give it the full
		// limits.
		if lightest != heaviest {
			n.Weight = uint32(max(1, float64(max(e.Weight, 0))/float64(heaviest)*core.WeightOne+0.5))
		}
		nodes = append(nodes, n)
	}
	slices.SortFunc(nodes, func(a, b core.Node) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Addr, b.Addr), cmp.Compare(b.Weight, a.Weight), cmp.Compare(a.Zone, b.Zone))
	})
	return slices.CompactFunc(nodes, func(a, b core.Node) bool { return a.ID == b.ID })
}

// Union returns nodes plus those in more that have other IDs, sorted by ID.
func Union(nodes, more []core.Node) []core.Node {
	all := slices.Concat(nodes, more)
	slices.SortStableFunc(all, func(a, b core.Node) int { return cmp.Compare(a.ID, b.ID) })
	return slices.CompactFunc(all, func(a, b core.Node) bool { return a.ID == b.ID })
}

// IDs returns the IDs of nodes.
func IDs(nodes []core.Node) []string {
	ids := make([]string, len(nodes))
	for i := range nodes {
		ids[i] = string(nodes[i].ID)
	}
	return ids
}
