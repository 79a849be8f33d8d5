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
	"maps"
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

	// These fields are as in core.Listing. An exact answer is accepted however much it has shrunk.
	Exact   bool
	Scope   string
	Version uint64
}

// Entry is one node as listed by a source.
type Entry struct {
	Address string // in the format returned by Address
	Name    string // stable name, or ""; ignored if several addresses share it
	Label   string // name for display, which does not affect keys; or ""
	Zone    string
	Weight  int  // relative weight; if all are equal, all nodes get weight 1
	Unready bool // the source reports that the node should get no traffic
	// Terminating means that the node is being stopped. It still serves, unless Unready is set too.
	Terminating bool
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
	isWord := func(r rune) bool { return ('a' <= r && r <= 'z') || ('0' <= r && r <= '9') }
	other := strings.ContainsFunc(name, func(r rune) bool { return !isWord(r) && !strings.ContainsRune("-_.", r) })
	if name == "" || other || !isWord(rune(name[0])) {
		return ""
	}
	if len(name) > maxName {
		return fmt.Sprintf("%s-%08x", name[:maxName-9], crc32.ChecksumIEEE([]byte(name)))
	}
	return name
}

// Nodes returns the ready nodes of an answer, sorted by name. If there are none, it returns the
// terminating nodes that still serve, as kube-proxy does.
func Nodes(a Answer) []core.Node {
	entries := slices.DeleteFunc(slices.Clone(a.Entries), func(e Entry) bool { return e.Unready })
	if slices.ContainsFunc(entries, Entry.isReady) {
		entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Terminating })
	}
	return toNodes(entries)
}

func (e Entry) isReady() bool { return !e.Unready && !e.Terminating }

// Unready returns the nodes of an answer that are not ready, sorted by name. A node whose state is
// the same in before keeps its Since; the others get now.
func Unready(a Answer, before []core.UnreadyNode, now time.Time) (unready []core.UnreadyNode) {
	best := map[string]Entry{} // an address may be listed twice, as when a pod moves to another slice
	for _, e := range a.Entries {
		if other, ok := best[e.Address]; !ok || e.rank() < other.rank() {
			best[e.Address] = e
		}
	}
	earlier := map[string]core.UnreadyNode{}
	for _, u := range before {
		earlier[u.Node.Addr] = u
	}
	for _, n := range toNodes(slices.Collect(maps.Values(best))) {
		e := best[n.Addr]
		if e.isReady() {
			continue
		}
		u := core.UnreadyNode{Node: n, Terminating: e.Terminating, Serving: !e.Unready, Since: now.UnixNano()}
		if old, ok := earlier[n.Addr]; ok && old.Terminating == u.Terminating {
			u.Since = old.Since
		}
		unready = append(unready, u)
	}
	return unready
}

// rank orders entries for the same address. The lowest describes the program that has it now.
func (e Entry) rank() int {
	switch {
	case e.isReady():
		return 0
	case !e.Terminating:
		return 1
	case !e.Unready:
		return 2
	}
	return 3
}

// toNodes converts entries to nodes, sorted by name.
func toNodes(entries []Entry) []core.Node {
	heaviest := 0
	lightest := math.MaxInt
	for _, e := range entries {
		heaviest = max(heaviest, e.Weight)
		lightest = min(lightest, e.Weight)
	}
	// named maps names to addresses; shared holds the names that several addresses use.
	named := map[string]string{}
	shared := map[string]bool{}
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
		if e.Label != string(n.ID) {
			n.Label = e.Label
		}
		// Limits are defined for weight 1, so scale the heaviest node to 1 and give it the full
		// limits.
		if lightest != heaviest {
			n.Weight = uint32(max(1, float64(max(e.Weight, 0))/float64(heaviest)*core.WeightOne+0.5))
		}
		nodes = append(nodes, n)
	}
	slices.SortFunc(nodes, func(a, b core.Node) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Addr, b.Addr), cmp.Compare(b.Weight, a.Weight), cmp.Compare(a.Zone, b.Zone),
			cmp.Compare(a.Label, b.Label))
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
