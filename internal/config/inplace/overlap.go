package inplace

// This file decides whether two routes may have requests in common. A restriction also covers other spellings of its
// paths, so paths count as different only if they differ in more than their spelling.

import (
	"slices"
	"strings"

	"roost/internal/config/unreachable"
	"roost/internal/core"
)

// mayOverlap reports whether rt may take or produce a request that the restrictions of old cover.
func mayOverlap(rt, old *core.Route) bool {
	a, b := rt.Match, old.Match
	a.Paths = nil
	b.Paths = nil
	mayRewriteTo := rt.Rewrite != nil && (old.Reply != nil || old.PoolID == rt.PoolID)
	return unreachable.Overlap(&a, &b) && (mayRewriteTo || pathsMayOverlap(&rt.Match, &old.Match)) && hostsOverlap(a.Hosts, b.Hosts)
}

func hostsOverlap(a, b []string) bool {
	coversSome := func(wider, hosts []string) bool {
		has := make(map[string]bool, len(wider))
		for _, host := range wider {
			has[host] = true
		}
		return slices.ContainsFunc(hosts, func(host string) bool {
			return slices.ContainsFunc(unreachable.CoveringHosts(host), func(pattern string) bool { return has[pattern] })
		})
	}
	return len(a) == 0 || len(b) == 0 || coversSome(a, b) || coversSome(b, a)
}

func pathsMayOverlap(a, b *core.Match) bool {
	var others []outline
	for _, p := range unreachable.Patterns(b) {
		others = append(others, outlineOf(&p))
	}
	return slices.ContainsFunc(unreachable.Patterns(a), func(p core.Pattern) bool { return slices.ContainsFunc(others, outlineOf(&p).overlaps) })
}

// outline describes a pattern and its spellings.
type outline struct {
	stems  []string // of its first segments, in lower case and without an extension; "" for any text
	isOpen bool     // more segments may follow
}

func outlineOf(p *core.Pattern) (o outline) {
	segments := p.Covered()
	if p.Regexp != nil {
		segments = p.Regexp.Prefix
		o.isOpen = true
	}
	for i, seg := range segments {
		isEmpty := seg.Capture < 0 && seg.Literal == ""
		switch {
		case !seg.Rest && isEmpty && i == len(segments)-1: // a final slash
		case seg.Rest || isEmpty || strings.ContainsAny(seg.Literal, `%;\`):
			o.isOpen = true
			return o
		case seg.Capture >= 0 || seg.Choice:
			o.stems = append(o.stems, "")
		default:
			name, _, _ := strings.Cut(seg.Literal[1:], ".") // the dot of .git begins no extension
			o.stems = append(o.stems, strings.ToLower(seg.Literal[:1]+name))
		}
	}
	return o
}

func (a outline) overlaps(b outline) bool {
	if len(a.stems) > len(b.stems) {
		a, b = b, a
	}
	for i, stem := range a.stems {
		if stem != "" && b.stems[i] != "" && stem != b.stems[i] {
			return false
		}
	}
	return a.isOpen || len(a.stems) == len(b.stems)
}
