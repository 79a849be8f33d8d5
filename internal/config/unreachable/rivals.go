package unreachable

// This file finds the earlier routes that may take a part of a restricted route's requests.

import (
	"iter"
	"slices"
	"strings"

	"roost/internal/core"
)

// Rival is one pattern of a route.
type Rival struct {
	Route   int
	Pattern *core.Pattern
}

// Rivals is an index of the patterns of routes, by host and path. The zero value is empty.
type Rivals struct {
	byHosts map[string]*pathTrie      // by the route's whole list of hosts, so that long lists are filed once
	byHost  map[string][]*pathTrie    // the same tries, by each host; "" for routes without hosts
	byPool  map[core.PoolID]*pathTrie // the routes with hosts; "" for those of all pools
}

type pathTrie struct {
	ending   []Rival              // patterns that end here
	open     []Rival              // patterns that match anything from here on
	literals map[string]*pathTrie // in lower case
	variable *pathTrie            // after a capture or a choice
	children []*pathTrie          // all of them, in the order of their routes
}

// Patterns returns the patterns of m. For a match of any path, it returns /*.
func Patterns(m *core.Match) []core.Pattern {
	if len(m.Paths) > 0 {
		return m.Paths
	}
	return []core.Pattern{{Text: "/*", Segments: []core.Segment{{Rest: true, Capture: -1}}}}
}

// Add files a route under the given number.
func (x *Rivals) Add(number int, rt *core.Route) {
	if x.byHosts == nil {
		*x = Rivals{map[string]*pathTrie{}, map[string][]*pathTrie{}, map[core.PoolID]*pathTrie{}}
	}
	hosts := strings.Join(rt.Match.Hosts, " ")
	if x.byHosts[hosts] == nil {
		x.byHosts[hosts] = new(pathTrie)
		for host := range strings.SplitSeq(hosts, " ") {
			x.byHost[host] = append(x.byHost[host], x.byHosts[hosts])
		}
	}
	tries := []*pathTrie{x.byHosts[hosts]}
	for _, pool := range [...]core.PoolID{rt.PoolID, ""} {
		if x.byPool[pool] == nil {
			x.byPool[pool] = new(pathTrie)
		}
		if hosts != "" {
			tries = append(tries, x.byPool[pool])
		}
	}
	patterns := Patterns(&rt.Match)
	for i := range patterns {
		for _, t := range tries {
			t.add(Rival{number, &patterns[i]})
		}
	}
}

func (t *pathTrie) add(r Rival) {
	for _, seg := range outline(r.Pattern) {
		if seg.Rest {
			t.open = append(t.open, r)
			return
		}
		t = t.child(&seg)
	}
	t.ending = append(t.ending, r)
}

func (t *pathTrie) child(seg *core.Segment) *pathTrie {
	isVariable := seg.Choice || seg.Capture >= 0
	name := strings.ToLower(seg.Literal)
	child := t.variable
	if !isVariable {
		child = t.literals[name]
	}
	if child != nil {
		return child
	}
	child = new(pathTrie)
	t.children = append(t.children, child)
	switch {
	case isVariable:
		t.variable = child
	case t.literals == nil:
		t.literals = map[string]*pathTrie{name: child}
	default:
		t.literals[name] = child
	}
	return child
}

// Of yields candidates for the patterns whose relation to p, a pattern of m, is Same, Wider or Crossing. Their
// routes match all hosts or one that m names, or else they lead to pool. If pool is "", all pools count.
func (x *Rivals) Of(m *core.Match, p *core.Pattern, pool core.PoolID) iter.Seq[Rival] {
	return x.find(m, p, pool, p.Regexp != nil)
}

// Overlapping is like Of, but also yields the patterns whose relation to p is Narrower.
func (x *Rivals) Overlapping(m *core.Match, p *core.Pattern, pool core.PoolID) iter.Seq[Rival] {
	return x.find(m, p, pool, true)
}

// find implements Of and Overlapping. searchesBelow is set if the patterns below a final star of p count.
func (x *Rivals) find(m *core.Match, p *core.Pattern, pool core.PoolID, searchesBelow bool) iter.Seq[Rival] {
	tries := slices.Clone(x.byHost[""])
	for _, host := range m.Hosts {
		for _, covering := range CoveringHosts(host) {
			tries = append(tries, x.byHost[covering]...)
		}
	}
	isWildcard := func(host string) bool { return host[0] == '*' }
	if t := x.byPool[pool]; t != nil && (len(m.Hosts) == 0 || slices.ContainsFunc(m.Hosts, isWildcard)) {
		tries = append(tries, t)
	}
	pattern := p.Covered()
	if p.Regexp != nil {
		pattern = p.Regexp.Outline
	}
	return func(yield func(Rival) bool) {
		seen := map[*pathTrie]bool{}
		for _, t := range tries {
			if !seen[t] && !t.walk(pattern, searchesBelow, yield) {
				return
			}
			seen[t] = true
		}
	}
}

// walk yields the patterns at and below t that may overlap the rest of a pattern. mayLeave is set if they may also
// match other paths. It returns false if yield has.
func (t *pathTrie) walk(rest []core.Segment, mayLeave bool, yield func(Rival) bool) bool {
	isOpen := len(rest) > 0 && rest[0].Rest
	found := t.open
	if len(rest) == 0 || isOpen {
		found = slices.Concat(t.open, t.ending)
	}
	if slices.ContainsFunc(found, func(r Rival) bool { return !yield(r) }) {
		return false
	}
	if len(rest) == 0 || (isOpen && !mayLeave) {
		return true
	}
	next := t.children
	if seg := &rest[0]; !isOpen && !seg.Choice && seg.Capture < 0 {
		next = []*pathTrie{t.literals[strings.ToLower(seg.Literal)], t.variable}
	}
	if !isOpen {
		rest = rest[1:]
	}
	for _, child := range next {
		if child != nil && !child.walk(rest, mayLeave || child == t.variable, yield) {
			return false
		}
	}
	return true
}
