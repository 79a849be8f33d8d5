package inplace

// This file finds routes that cover or overlap another, without comparing all pairs.

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"roost/internal/config/unreachable"
	"roost/internal/core"
)

// table is an ordered list of routes. Unchanged routes are found by their signatures. The other indexes are built on demand.
type table struct {
	routes     []*core.Route
	signatures []string
	places     map[string][]int // by signature

	matching, covering *unreachable.Order // the latter includes the paths below a restriction
	byHost, byPath     *prefixIndex
}

func newTable(routes []*core.Route) *table {
	t := &table{routes: routes, places: make(map[string][]int, len(routes))}
	for i, rt := range routes {
		s := signature(&rt.Match)
		t.signatures = append(t.signatures, s)
		t.places[s] = append(t.places[s], i)
	}
	return t
}

// signature returns a text that is equal only for matches of the same requests.
func signature(m *core.Match) string {
	text := fmt.Appendf(nil, "%q %q %v %#v", m.Hosts, m.Methods, m.Clients, m.JSON)
	for _, p := range m.Paths {
		text = fmt.Appendf(text, " %q", p.Text)
	}
	for kind, fields := range [][]core.FieldMatch{m.Fields, m.Query} {
		for _, f := range fields {
			text = fmt.Appendf(text, " %d %q %q %t", kind, f.Name, f.Exact, f.Absent)
		}
	}
	return string(text)
}

// findMatching returns the place by which accepted routes have matched all requests of route i of from, or len(t.routes).
func (t *table) findMatching(from *table, i int, accept func(*core.Route) bool) int {
	if place := t.findSame(from, i, accept); place < len(t.routes) {
		return place
	}
	if t.matching == nil {
		t.matching = unreachable.NewOrder(t.routes, nil)
	}
	return t.search(t.matching, &from.routes[i].Match, accept)
}

// findCovering is like findMatching, for all the requests that the restrictions of the routes cover.
func (t *table) findCovering(from *table, i int, accept func(*core.Route) bool) int {
	old := from.routes[i]
	if place := t.findSame(from, i, func(rt *core.Route) bool { return accept(rt) && hasPatternsOf(rt, old) }); place < len(t.routes) {
		return place
	}
	if t.covering == nil {
		var routes []*core.Route
		for _, rt := range t.routes {
			routes = append(routes, &core.Route{Match: withSubtrees(rt.Match)})
		}
		t.covering = unreachable.NewOrder(routes, nil)
	}
	m := withSubtrees(old.Match)
	return t.search(t.covering, &m, func(rt *core.Route) bool {
		return accept(rt) && (!old.Match.HasRegexps() || len(rt.Match.Paths) == 0 || hasPatternsOf(rt, old))
	})
}

func (t *table) findSame(from *table, i int, accept func(*core.Route) bool) int {
	return t.first(t.places[from.signatures[i]], accept)
}

func (t *table) first(places []int, accept func(*core.Route) bool) int {
	for _, place := range places {
		if accept(t.routes[place]) {
			return place
		}
	}
	return len(t.routes)
}

// search finds an accepted route for each host of m, and returns the last of their places.
func (t *table) search(order *unreachable.Order, m *core.Match, accept func(*core.Route) bool) (last int) {
	forAnyHost := t.first(order.From(0, "", m), accept)
	if len(m.Hosts) == 0 {
		return forAnyHost
	}
	for i := 0; i < len(m.Hosts) && last < forAnyHost; i++ {
		last = max(last, min(forAnyHost, t.first(order.From(0, m.Hosts[i], m), accept)))
	}
	return last
}

// lackOf names the restriction of route i of was for which t has no heir.
func (t *table) lackOf(was *table, i int) string {
	a := accessOf(was.routes[i])
	for _, place := range t.places[was.signatures[i]] {
		if lifted := a.liftedBy(accessOf(t.routes[place])); lifted != "" {
			return lifted
		}
	}
	return a.liftedBy(access{})
}

// hasPatternsOf reports whether rt has each pattern of old, and covers the paths below it if old does.
func hasPatternsOf(rt, old *core.Route) bool {
	hasSubtree := map[string]bool{}
	for _, p := range rt.Match.Paths {
		hasSubtree[p.Text] = p.Subtree != nil
	}
	return !slices.ContainsFunc(old.Match.Paths, func(p core.Pattern) bool {
		below, ok := hasSubtree[p.Text]
		return !ok || (p.Subtree != nil && !below)
	})
}

func withSubtrees(m core.Match) core.Match {
	m.Paths = slices.Clone(m.Paths)
	for i := range m.Paths {
		m.Paths[i].Segments = m.Paths[i].Covered()
	}
	return m
}

// candidates yields the places of at least those routes that rt may overlap. A place may be repeated.
func (t *table) candidates(rt *core.Route) iter.Seq[int] {
	if t.byHost == nil {
		t.byHost = newPrefixIndex(t.routes, hostKeys)
		t.byPath = newPrefixIndex(t.routes, pathKeys)
	}
	lists, count := t.byHost.find(hostKeys(rt))
	if byPath, fewer := t.byPath.find(pathKeys(rt)); fewer < count && rt.Rewrite == nil {
		lists = byPath
	}
	return func(yield func(int) bool) {
		for _, list := range lists {
			if slices.ContainsFunc(list, func(place int) bool { return !yield(place) }) {
				return
			}
		}
	}
}

// prefixIndex files routes under keys such as "/", "/a/" and "/a/b/". Two routes can overlap only if a key of one begins
// with a key of the other.
type prefixIndex struct{ at, below map[string][]int }

func newPrefixIndex(routes []*core.Route, keysOf func(*core.Route) []string) *prefixIndex {
	x := &prefixIndex{map[string][]int{}, map[string][]int{}}
	for place, rt := range routes {
		for _, key := range keysOf(rt) {
			x.at[key] = append(x.at[key], place)
			for prefix := range prefixesOf(key) {
				if list := x.below[prefix]; prefix != key && (list == nil || list[len(list)-1] != place) {
					x.below[prefix] = append(list, place)
				}
			}
		}
	}
	return x
}

func (x *prefixIndex) find(keys []string) (lists [][]int, count int) {
	isListed := map[string]bool{}
	for _, key := range keys {
		lists = append(lists, x.below[key])
		for prefix := range prefixesOf(key) {
			if !isListed[prefix] {
				lists = append(lists, x.at[prefix])
			}
			isListed[prefix] = true
		}
	}
	for _, list := range lists {
		count += len(list)
	}
	return lists, count
}

func prefixesOf(key string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for i := range len(key) {
			if key[i] == '/' && !yield(key[:i+1]) {
				return
			}
		}
	}
}

// hostKeys returns "/com/example/" for example.com and *.example.com.
func hostKeys(rt *core.Route) (keys []string) {
	if len(rt.Match.Hosts) == 0 {
		return []string{"/"}
	}
	for _, host := range rt.Match.Hosts {
		labels := strings.Split(strings.TrimPrefix(host, "*."), ".")
		slices.Reverse(labels)
		keys = append(keys, "/"+strings.Join(labels, "/")+"/")
	}
	return keys
}

// pathKeys returns the stems that precede the first variable part of each pattern.
func pathKeys(rt *core.Route) (keys []string) {
	for _, p := range unreachable.Patterns(&rt.Match) {
		key := "/"
		for _, stem := range outlineOf(&p).stems {
			if stem == "" {
				break
			}
			key += stem + "/"
		}
		keys = append(keys, key)
	}
	return keys
}
