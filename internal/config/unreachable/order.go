// Package unreachable finds routes that earlier routes make unreachable, in whole (Order) or in part (Rivals).
//
// A route covers another only if the other has all of its features, such as a host, a literal segment
// or a required header. Order therefore files each route in a trie under its features, and compares a
// route only with those that are filed under a subset of its own.
package unreachable

import (
	"cmp"
	"slices"
	"strings"

	"roost/internal/core"
)

// maxCombinations limits the trie nodes under which a route with several lists is filed.
const maxCombinations = 16

// Order finds routes that are shadowed by earlier ones. It is built from an ordered list of routes
// of one or more listeners.
type Order struct {
	routes []*core.Route
	kinds  []int
	ids    map[feature]featureID
	uses   []int // by featureID: how often the routes have the feature
	nodes  []orderNode
	edges  map[orderEdge]int32

	pathFeatures [][]featureID     // by route: the result of offeredByPaths
	hosts        []map[string]bool // by route: its hosts, if it is not filed under them

	networkLengths [129]bool // the prefix lengths that the routes' networks have
}

type orderNode struct {
	lists    [][]int // the routes that are filed here, ascending, in one list for each kind
	children int
}

type orderEdge struct {
	parent  int32
	feature featureID
}

// NewOrder returns the Order of routes. kinds has a number for each route, which is equal for routes that
// the caller treats alike. A search may then stop at the first of thousands of duplicates. If kinds is
// nil, all routes are of one kind.
func NewOrder(routes []*core.Route, kinds []int) *Order {
	o := &Order{routes: routes, kinds: kinds, ids: map[feature]featureID{}, uses: []int{0}, nodes: make([]orderNode, 1), edges: map[orderEdge]int32{},
		pathFeatures: make([][]featureID, len(routes)), hosts: make([]map[string]bool, len(routes))}
	for _, rt := range routes {
		o.countFeatures(&rt.Match)
	}
	for i, rt := range routes {
		o.pathFeatures[i] = o.offeredByPaths(&rt.Match)
		o.file(i)
	}
	return o
}

// file adds route i to the trie, once for each combination of the items in its lists, such as its hosts
// and paths. Beyond maxCombinations, only the rarest lists count.
func (o *Order) file(i int) {
	m := &o.routes[i].Match
	var common int32
	var lists []requirement
	for _, r := range o.requirements(m) {
		if len(r.alternatives) == 1 {
			common = o.extend(common, r.alternatives[0])
		} else {
			lists = append(lists, r)
		}
	}
	slices.SortStableFunc(lists, func(a, b requirement) int { return cmp.Compare(a.uses, b.uses) })
	nodes := []int32{common}
	for k, r := range lists {
		if k > 0 && len(nodes)*len(r.alternatives) > maxCombinations {
			if r.isHosts {
				o.hosts[i] = setOf(m.Hosts)
			}
			continue
		}
		var next []int32
		for _, node := range nodes {
			for _, features := range r.alternatives {
				next = append(next, o.extend(node, features))
			}
		}
		nodes = next
	}
	for _, node := range nodes {
		o.addToList(&o.nodes[node], i)
	}
}

func setOf(hosts []string) map[string]bool {
	set := make(map[string]bool, len(hosts))
	for _, host := range hosts {
		set[host] = true
	}
	return set
}

func (o *Order) addToList(node *orderNode, i int) {
	for k, list := range node.lists {
		if o.kinds == nil || o.kinds[list[0]] == o.kinds[i] {
			node.lists[k] = append(list, i)
			return
		}
	}
	node.lists = append(node.lists, []int{i})
}

// extend follows or adds one edge for each feature, and returns the last node.
func (o *Order) extend(node int32, features []featureID) int32 {
	for _, f := range features {
		edge := orderEdge{node, f}
		if o.edges[edge] == 0 {
			o.edges[edge] = int32(len(o.nodes))
			o.nodes = append(o.nodes, orderNode{})
			o.nodes[node].children++
		}
		node = o.edges[edge]
	}
	return node
}

// Before returns, in their order, earlier routes that match all of route i's requests if they are for
// host. The result includes the first such route of each kind. If host is "", it has routes that match
// any host. Otherwise it has routes that name host or a wildcard that covers it.
func (o *Order) Before(i int, host string) []int {
	return o.BeforePart(i, host, &o.routes[i].Match)
}

// BeforePart is like Before, for the part of route i's requests that m matches. m must have the
// route's paths.
func (o *Order) BeforePart(i int, host string, m *core.Match) []int {
	return o.covering(0, i, host, m, o.pathFeatures[i])
}

// From is like Before, for the requests of m and all routes from the index from on.
func (o *Order) From(from int, host string, m *core.Match) []int {
	return o.covering(from, len(o.routes), host, m, o.offeredByPaths(m))
}

// First returns the first route that matches all requests that m matches, or nil. If m has several
// hosts, only the first is considered.
func (o *Order) First(m *core.Match) *core.Route {
	pathFeatures := o.offeredByPaths(m)
	found := o.covering(0, len(o.routes), "", m, pathFeatures)
	if len(m.Hosts) > 0 {
		found = append(found, o.covering(0, len(o.routes), m.Hosts[0], m, pathFeatures)...)
	}
	if len(found) == 0 {
		return nil
	}
	return o.routes[slices.Min(found)]
}

// covering is like BeforePart, for the routes with an index of at least from and less than limit.
func (o *Order) covering(from, limit int, host string, m *core.Match, pathFeatures []featureID) (found []int) {
	if from >= limit {
		return nil
	}
	hosts := CoveringHosts(host)
	for _, list := range o.appendLists(nil, 0, o.offered(hosts, m, pathFeatures)) {
		skip, _ := slices.BinarySearch(list, from)
		for _, j := range list[skip:] {
			if j >= limit {
				break
			}
			hasHost := o.hosts[j] == nil || slices.ContainsFunc(hosts, func(host string) bool { return o.hosts[j][host] })
			if hasHost && Covers(&o.routes[j].Match, m) {
				found = append(found, j)
				break
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// CoveringHosts returns host and the wildcards that cover it.
func CoveringHosts(host string) (hosts []string) {
	for more := true; more; {
		hosts = append(hosts, host)
		_, host, more = strings.Cut(strings.TrimPrefix(host, "*."), ".")
		host = "*." + host
	}
	return hosts
}

// appendLists appends the lists of node, and of the nodes below it to which the features lead.
func (o *Order) appendLists(lists [][]int, node int32, features []featureID) [][]int {
	lists = append(lists, o.nodes[node].lists...)
	for i, left := 0, o.nodes[node].children; left > 0 && i < len(features); i++ {
		if child := o.edges[orderEdge{node, features[i]}]; child != 0 {
			lists = o.appendLists(lists, child, features)
			left--
		}
	}
	return lists
}
