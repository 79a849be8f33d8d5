package changes

import (
	"cmp"
	"crypto/sha256"
	"slices"
	"strconv"
	"strings"

	"roost/internal/core"
)

// releasedSettings returns the settings of a kind of part that are in the digest of release 0.3.0,
// in its order, or "" if the digest does not cover that kind. A value after = is left out.
//
// These lists are frozen, as are the texts of these settings' values. Otherwise balancers of
// different releases would report different configurations for the same file.
func releasedSettings(kind string) string {
	const pool = `service=none homes spread=true remember=0s fallback=try owner hold_for walk_floor allow_link_local protocol tls
		health.probe health.host health.expect health.min_version health.interval health.timeout health.rise health.fall
		health.slow_start health.burst health.eject limits.in_flight limits.connect_timeout limits.head_timeout limits.body_timeout
		limits.idle_connections limits.idle_timeout queue.length queue.timeout retry.tries retry.body retry.on_503
		retry.on_timeout=false relay send_proxy ports=none health.port=none moves=default`
	switch kind {
	case "cluster":
		return "name"
	case "route":
		return `match.host match.path match.methods match.headers key on_missing_key pool port=none key.look_up=none
			redirect_to_node=none match.query=none allow=none rate=none respond=none redirect=none rewrite=none
			request_headers=none response_headers=none`
	case "pool":
		return pool
	case "pin":
		return "nodes homes"
	case "announced":
		return "token " + pool
	}
	return ""
}

// releasedText returns the value of a setting as the first release wrote it.
func releasedText(s *setting) string {
	switch {
	case s.name == "retry.on_503" && s.value == "idempotent": // the default was called true, so both have one digest
		return "true"
	case s.name == "owner" && s.value == "none":
		return "0"
	case s.name == "owner" && s.value == "available":
		return "1"
	}
	return s.value
}

// digestEntry is a setting that the digest covers.
type digestEntry struct {
	index   int    // in part.settings
	name    []byte // quoted
	later   bool   // it is newer than the frozen lists
	omitted string // a value that is left out
}

// digestOrder returns the released settings of a part, and then the later ones by name.
func digestOrder(p *part) (order []digestEntry) {
	released := map[string]bool{}
	for entry := range strings.FieldsSeq(releasedSettings(p.kind)) {
		name, omitted, _ := strings.Cut(entry, "=")
		released[name] = true
		order = append(order, digestEntry{index: slices.IndexFunc(p.settings, func(s setting) bool { return s.name == name }), omitted: omitted})
	}
	for i, s := range p.settings {
		if len(released) > 0 && !released[s.name] && !s.local {
			order = append(order, digestEntry{index: i, later: true})
		}
	}
	slices.SortFunc(order[len(released):], func(a, b digestEntry) int {
		return cmp.Compare(p.settings[a.index].name, p.settings[b.index].name)
	})
	for i, e := range order {
		order[i].name = appendQuoted(nil, p.settings[e.index].name, ' ')
	}
	return order
}

// ClusterDigest returns a digest of the settings that all balancers of a cluster should have in
// common: the cluster's name, routes, pools without their nodes, and rules for announcements.
func ClusterDigest(c *core.Config) core.Digest {
	written := *c
	written.Pools = slices.Clone(c.Pools)
	written.Announced = slices.Clone(c.Announced)
	for i := range written.Pools {
		removeImplied(&written.Pools[i])
	}
	for i := range written.Announced {
		removeImplied(&written.Announced[i].Pool)
	}
	written.Routes = slices.Clone(c.Routes)
	for i, r := range c.Routes {
		if r.BeforeImplied != nil {
			written.Routes[i] = new(*r)
			written.Routes[i].Keys = r.BeforeImplied
		}
	}
	return digestOf(func(visit func(part)) { eachPart(&written, false, visit) })
}

// removeImplied gives a pool the settings that releases without keeps read from the same file.
func removeImplied(p *core.Pool) {
	if basis := p.BeforeImplied; basis != nil {
		p.Settings = basis.Settings
		p.Health = basis.Health
	}
	if p.Settings.Keeps == core.KeepsRooms && p.Intent.Policy.Owner != core.Shared {
		p.Settings.Keeps = core.KeepsCache
	}
}

func digestOf(each func(visit func(part))) core.Digest {
	h := sha256.New()
	orders := map[string][]digestEntry{}
	var name, lines []byte
	each(func(p part) {
		if strings.Contains(p.name, ": node ") {
			return // a pin with such a key, which releases omit too
		}
		order, ok := orders[p.kind]
		if !ok {
			order = digestOrder(&p)
			orders[p.kind] = order
		}
		name = appendQuoted(name[:0], p.name, ' ')
		lines = lines[:0]
		for _, e := range order {
			if s := &p.settings[e.index]; s.value != e.omitted && !(e.later && s.zero) {
				lines = appendQuoted(append(append(lines, name...), e.name...), releasedText(s), '\n')
			}
		}
		h.Write(lines)
	})
	return core.Digest(h.Sum(nil))
}

// appendQuoted appends s as formatted by %q, and then end.
func appendQuoted(b []byte, s string, end byte) []byte {
	for i := range len(s) {
		if c := s[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			return append(strconv.AppendQuote(b, s), end)
		}
	}
	return append(append(append(b, '"'), s...), '"', end)
}
