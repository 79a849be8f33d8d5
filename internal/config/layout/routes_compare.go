package layout

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"

	"roost/internal/config/unreachable"
	"roost/internal/core"
)

// Two lists of routes are compared part by part. A part of the old list that takes tenants is safe if the new list has a
// part that covers it and leads to the same node, and if each part that overlaps it before that one either leads to the
// same node too, or has only requests that an earlier part of the old list took. In doubt, a part is not safe.

// part is a route for one of its hosts and one of its paths.
type part struct {
	index int    // of the route in its list
	route *Route // nil in a list of the configuration
	host  string // "" for all
	match core.Match
}

// list holds the parts of a listener's routes, in their order. Its maps hold indexes of parts.
type list struct {
	parts []part
	// byHost has the parts by their exact host, and all others under "".
	byHost map[string][]int
	// byPrefix has the parts by the last of their prefixes, and below by each of the others.
	byPrefix, below map[string][]int
}

func newList() *list {
	return &list{byHost: map[string][]int{}, byPrefix: map[string][]int{}, below: map[string][]int{}}
}

func listOf(routes []Route) *list {
	l := newList()
	for i := range routes {
		l.add(i, &routes[i], routes[i].match())
	}
	return l
}

func listOfListener(listener *core.Listener) *list {
	l := newList()
	for i, r := range listener.Routes {
		if r.Reply == nil {
			l.add(i, nil, r.Match)
		}
	}
	return l
}

func (l *list) add(index int, r *Route, m core.Match) {
	for i := range max(len(m.Hosts), 1) {
		for j := range max(len(m.Paths), 1) {
			p := part{index: index, route: r, match: m}
			if len(m.Hosts) > 0 {
				p.host = m.Hosts[i]
				p.match.Hosts = m.Hosts[i : i+1]
			}
			if len(m.Paths) > 0 {
				p.match.Paths = m.Paths[j : j+1]
			}
			l.addPart(p)
		}
	}
}

func (l *list) addPart(p part) {
	i := len(l.parts)
	l.parts = append(l.parts, p)
	l.byHost[p.exactHost()] = append(l.byHost[p.exactHost()], i)
	prefixes := p.prefixes()
	last := len(prefixes) - 1
	l.byPrefix[prefixes[last]] = append(l.byPrefix[prefixes[last]], i)
	for _, prefix := range prefixes[:last] {
		l.below[prefix] = append(l.below[prefix], i)
	}
}

// exactHost returns the host of p, or "" if it has several.
func (p *part) exactHost() string {
	if strings.HasPrefix(p.host, "*") {
		return ""
	}
	return p.host
}

// prefixes returns the fixed beginnings of the paths of p, from "" to the longest, each with one more segment.
func (p *part) prefixes() []string {
	all := []string{""}
	for _, pattern := range p.match.Paths {
		for _, s := range pattern.Segments {
			if s.Rest || s.Choice || s.Capture >= 0 {
				break
			}
			all = append(all, all[len(all)-1]+"/"+s.Literal)
		}
	}
	return all
}

// near returns the parts in their order, without most of those whose host or path rules out an overlap with p.
func (l *list) near(p *part) iter.Seq[*part] {
	prefixes := p.prefixes()
	groups := [][]int{l.below[prefixes[len(prefixes)-1]]}
	count := len(groups[0])
	for _, prefix := range prefixes {
		groups = append(groups, l.byPrefix[prefix])
		count += len(l.byPrefix[prefix])
	}
	if host := p.exactHost(); host != "" && len(l.byHost[host])+len(l.byHost[""]) < count {
		groups = [][]int{l.byHost[host], l.byHost[""]}
	}
	return func(yield func(*part) bool) {
		for { // merges the groups lazily, because most callers stop early
			groups = slices.DeleteFunc(groups, func(g []int) bool { return len(g) == 0 })
			if len(groups) == 0 {
				return
			}
			first := 0
			for i := range groups {
				if groups[i][0] < groups[first][0] {
					first = i
				}
			}
			if !yield(&l.parts[groups[first][0]]) {
				return
			}
			groups[first] = groups[first][1:]
		}
	}
}

func (p *part) coversHostOf(other *part) bool {
	return p.host == "" || (other.host != "" && unreachable.CoversHost(p.host, other.host))
}

func (p *part) covers(other *part) bool {
	return p.coversHostOf(other) && unreachable.Covers(&p.match, &other.match)
}

func (p *part) overlaps(other *part) bool {
	return (p.coversHostOf(other) || other.coversHostOf(p)) && unreachable.Overlap(&p.match, &other.match)
}

func (p *part) path() string {
	if len(p.match.Paths) == 0 {
		return ""
	}
	return p.match.Paths[0].Text
}

// String names the host and the path of p.
func (p *part) String() string {
	return "the route for " + cmp.Or(p.host+p.path(), "all paths")
}

// keeps reports whether p gives each request that it has in common with old the same key and port. p may have further keys.
func (p *part) keeps(old *part) bool {
	now, was := p.route, old.route
	sameKeys := len(now.Keys) >= len(was.Keys) && slices.Equal(now.Keys[:len(was.Keys)], was.Keys)
	return sameKeys && now.Port == was.Port && (!was.Captures || p.path() == old.path())
}

// tookEarlier reports whether a part of l before old matches all requests of p.
func (l *list) tookEarlier(p, old *part) bool {
	for earlier := range l.near(p) {
		if earlier == old || earlier.index > old.index {
			break
		}
		if earlier.covers(p) {
			return true
		}
	}
	return false
}

// follow reports whether old, a part of l that takes tenants, is safe in next. If not, it also returns the first part of
// next that takes some of its requests elsewhere, or nil if there is none.
func (l *list) follow(old *part, next *list) (taker *part, isSafe bool) {
	for p := range next.near(old) {
		switch {
		case !p.overlaps(old):
		case p.keeps(old):
			if p.covers(old) {
				return nil, true
			}
		case !l.tookEarlier(p, old):
			return p, false
		}
	}
	return nil, false
}

// changeTo describes the first change by which next may give a tenant of l another node, or returns "".
func (l *list) changeTo(next *list) string {
	for i := range l.parts {
		old := &l.parts[i]
		if len(old.route.Keys) == 0 {
			continue
		}
		if taker, isSafe := l.follow(old, next); !isSafe {
			return describeChange(old, taker)
		}
	}
	return ""
}

// conflictWith is like changeTo, but ignores the requests that no route of next takes.
func (l *list) conflictWith(next *list) string {
	for i := range l.parts {
		if old := &l.parts[i]; len(old.route.Keys) > 0 {
			if taker, _ := l.follow(old, next); taker != nil {
				return describeChange(old, taker)
			}
		}
	}
	return ""
}

func describeChange(old, taker *part) string {
	if taker == nil {
		return fmt.Sprintf("%v is removed, matches fewer requests, or has another pool or no key", old)
	}
	was, now := old.route, taker.route
	switch {
	case now.Pool != was.Pool:
		return fmt.Sprintf("%v takes them to pool %s", taker, now.Pool)
	case len(now.Keys) == 0:
		return fmt.Sprintf("%v takes them without a key", taker)
	case now.Port != was.Port:
		return fmt.Sprintf("%v takes them to %s instead of %s", taker, portText(now.Port), portText(was.Port))
	case slices.Equal(now.Keys, was.Keys):
		return fmt.Sprintf("%v takes their key from another pattern than %s", taker, old.path())
	}
	return fmt.Sprintf("%v gives them the key %s instead of %s", taker, strings.Join(now.Keys, " or "), strings.Join(was.Keys, " or "))
}

func portText(port string) string {
	if port == "" {
		return "the node's own port"
	}
	return "port " + port
}

// changeTo applies compare to the lists of all listeners. listeners has the addresses that exist beside those in next. If
// an address is gone, any listener may take its place.
func (r Routes) changeTo(next Routes, listeners []string, compare func(was, next *list) string) string {
	for _, address := range slices.Sorted(maps.Keys(r)) {
		successors := []string{address}
		if next[address] == nil && len(next) > 0 && !slices.Contains(listeners, address) {
			successors = slices.Sorted(maps.Keys(next))
		}
		var change string
		isSafeAt := func(successor string) bool {
			if reflect.DeepEqual(r[address], next[successor]) {
				return true
			}
			change = compare(listOf(r[address]), listOf(next[successor]))
			return change == ""
		}
		if !slices.ContainsFunc(successors, isSafeAt) {
			return fmt.Sprintf("on %s, %s", address, change)
		}
	}
	return ""
}
