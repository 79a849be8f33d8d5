// Package nodelist makes nodes of what the outside lists, and decides when a list is believed.
//
// Guarantee: the same answer gives the same nodes in the same order, however the source sorts it.
//
// Trap: addresses come from others. Whether a pool takes them is checked where they are merged (package intent), and again when
// they are dialled.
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

	"roost"
)

// Answer is all that a source knows of now.
type Answer struct {
	Entries []Entry
	Expires time.Duration // until then, asking again brings the same answer from a cache
	Notes   []string      // what people should know, such as entries that can't be used and why
	// Ended are addresses that the source knows to be given up, unlike one that is only missing. Another program may get them at once.
	Ended []string
}

// Entry is one node as a source has it.
type Entry struct {
	Address string // as Address makes it
	Name    string // that lasts when the address changes; "": there is none. One that several addresses have is not used
	Zone    string
	Weight  int  // compared with those of the others; if all are equal, all nodes are ordinary
	Unready bool // the source says that it should get no traffic
}

// Address returns the address of a node in the form that nodes have.
func Address(host string, port int) string {
	if ip, err := netip.ParseAddr(host); err == nil {
		return netip.AddrPortFrom(ip.Unmap(), uint16(port)).String()
	}
	return strings.ToLower(strings.TrimSuffix(host, ".")) + ":" + strconv.Itoa(port)
}

// maxName is how long a node's name can be (package intent).
const maxName = 63

// Name returns a host name as the name of a node, or "" if it can't be one. Then the address is. The end of a long name is replaced by
// a checksum.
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

// Nodes returns the nodes of an answer, by name. Those that are not ready are left out. If none is ready, all are there and probes
// decide: a source that calls every node bad is more often wrong than right.
func Nodes(a Answer) []roost.Node {
	entries := slices.Clone(a.Entries)
	if slices.ContainsFunc(entries, func(e Entry) bool { return !e.Unready }) {
		entries = slices.DeleteFunc(entries, func(e Entry) bool { return e.Unready })
	}
	heaviest, lightest := 0, math.MaxInt
	for _, e := range entries {
		heaviest, lightest = max(heaviest, e.Weight), min(lightest, e.Weight)
	}
	named, shared := map[string]string{}, map[string]bool{} // addresses by name, and names that several have
	for _, e := range entries {
		if other, known := named[e.Name]; known && other != e.Address {
			shared[e.Name] = true
		}
		named[e.Name] = e.Address
	}
	nodes := []roost.Node{}
	for _, e := range entries {
		if shared[e.Name] {
			e.Name = ""
		}
		n := roost.Node{ID: roost.NodeID(cmp.Or(e.Name, e.Address)), Addr: e.Address, Zone: e.Zone, Weight: roost.WeightOne}
		if lightest != heaviest { // limits count for nodes of weight 1, so the heaviest gets all of them
			n.Weight = uint32(max(1, float64(max(e.Weight, 0))/float64(heaviest)*roost.WeightOne+0.5))
		}
		nodes = append(nodes, n)
	}
	slices.SortFunc(nodes, func(a, b roost.Node) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(a.Addr, b.Addr), cmp.Compare(b.Weight, a.Weight), cmp.Compare(a.Zone, b.Zone))
	})
	return slices.CompactFunc(nodes, func(a, b roost.Node) bool { return a.ID == b.ID })
}

// Union adds to nodes those of more that are not there.
func Union(nodes, more []roost.Node) []roost.Node {
	all := slices.Concat(nodes, more)
	slices.SortStableFunc(all, func(a, b roost.Node) int { return cmp.Compare(a.ID, b.ID) })
	return slices.CompactFunc(all, func(a, b roost.Node) bool { return a.ID == b.ID })
}

// IDs returns the names of nodes.
func IDs(nodes []roost.Node) []string {
	ids := make([]string, len(nodes))
	for i := range nodes {
		ids[i] = string(nodes[i].ID)
	}
	return ids
}
