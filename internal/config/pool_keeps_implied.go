package config

// Some keys imply what a pool keeps: a path names an object in a cache, and a cookie names a session. A header, a parameter
// or a client's address can name either. Sessions that are treated as a cache are split under load, and a cache that is treated as
// sessions ends up on one node after a rolling restart. A pool with such a key must therefore have the setting keeps.

import (
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// implied is what the keys of a pool's routes imply.
type implied struct {
	keeps core.Keeps
	// keepsConnections is set for a cache whose written key may also name a room.
	keepsConnections bool
}

// impliedBy returns what a pool keeps, given the routes that write a key. written lists the pool's own settings. ok is false if
// they do not imply a kind.
func impliedBy(routes []*core.Route, s *core.PoolSettings, written []string) (_ implied, ok bool) {
	routes = slices.DeleteFunc(slices.Clone(routes), func(rt *core.Route) bool { return !hasKey(rt) })
	readsConversation := func(rt *core.Route) bool { return rt.Reads(core.FromConversation) }
	// With spread: false, or a limit beside a cookie, the user may well mean sessions.
	spreads := slices.Contains(written, "spread") && !s.NoSpread
	limitsKeys := s.Concurrency != 0 || s.MaxNodes > 0
	switch {
	case len(routes) == 0:
		return implied{keeps: core.KeepsCache}, true
	case all(routes, readsConversation) && s.MaxNodes == 0:
		return implied{keeps: core.KeepsConversations}, true
	case spreads || (limitsKeys && !slices.ContainsFunc(routes, hasCookieKey)):
		return implied{keeps: core.KeepsCache}, true
	case all(routes, namesObjects):
		return implied{keeps: core.KeepsCache, keepsConnections: true}, true
	case all(routes, hasCookieKey):
		return implied{keeps: core.KeepsSessions}, true
	}
	return implied{}, false
}

// implyKeeps decides what a pool without keeps does keep. If its routes imply no kind, it reports an error, and ok is false.
func (p *poolDraft) implyKeeps(d *decoder, keyed []*routeDraft) (_ implied, ok bool) {
	routes := make([]*core.Route, len(keyed))
	for i, r := range keyed {
		routes[i] = &r.rt
	}
	kind, ok := impliedBy(routes, &p.conf.Settings, p.written)
	p.conf.Settings.Keeps = kind.keeps
	if !ok {
		p.requireKeeps(d, keyed)
	}
	return kind, ok
}

// requireKeeps reports that a pool needs the setting keeps. It offers the usual choices, unless another setting rules them out.
func (p *poolDraft) requireKeeps(d *decoder, keyed []*routeDraft) {
	const (
		ofFile = "write keeps: cache if any node can serve any key; keeps: sessions if a key must stay on the node that has its state; " +
			"or keeps: sessions and remember: off for a plain hash as in nginx, with which a key returns to its node after a failure"
		ofFlags = "add --keeps cache if any node can serve any key, or --keeps sessions if a key must stay on the node that has its state; " +
			"for a plain hash as in nginx, with which a key returns to its node after a failure, use a file with keeps: sessions and remember: off"
	)
	for _, s := range kindSettings() {
		isUsual := slices.Contains(s.kinds, core.KeepsCache) || slices.Contains(s.kinds, core.KeepsSessions)
		if at := s.at(p); at.isExplicit() && !isUsual {
			d.fail(at, CodeConflict, "leave it out, or write "+kindsText("keeps: ", s.kinds), "%s does not apply to a pool without keeps", s.name)
			return
		}
	}
	if slices.ContainsFunc(keyed, func(r *routeDraft) bool { return r.broken || d.hasErrorIn(r.key) }) {
		return // the corrected key may imply a kind
	}
	isUnclear := func(r *routeDraft) bool {
		_, ok := impliedBy([]*core.Route{&r.rt}, &p.conf.Settings, p.written)
		return !ok
	}
	switch i := slices.IndexFunc(keyed, isUnclear); {
	case d.flags != nil:
		d.add(Diagnostic{Severity: Error, Code: CodeKeeps, Path: "--keeps", Message: "is missing, and this key does not imply what the nodes keep", Fix: ofFlags})
	case i < 0:
		d.fail(p.block, CodeKeeps, ofFile, "the pool needs keeps, because the keys of its routes imply different kinds")
	default:
		d.fail(p.block, CodeKeeps, ofFile, "the pool needs keeps, because the key of %s does not imply what its nodes keep", keyed[i].at.path)
	}
}

// showImplied writes the effective configuration so that it implies the same.
func (p *poolDraft) showImplied(kind implied) {
	if !kind.keepsConnections {
		return
	}
	// Written out, these defaults would let the connections spread.
	p.keeps.clearEffective()
	if !p.spread.isExplicit() {
		p.block.detachEffective("spread").clearEffective()
	}
}

// implyForService decides what the pool of an announced service keeps, and drops the rule's settings that this kind does not take.
// An agent cannot announce keeps, so a key that implies no kind is taken for a session, which begins on its home as in a cache.
func implyForService(p *core.Pool, rule *core.AnnounceRule, routes []announcedRoute) {
	var keyed []*core.Route
	if !routes[0].DefaultKey { // all routes of a service have the same key
		keyed = append(keyed, &routes[0].Route)
	}
	kind, ok := impliedBy(keyed, &p.Settings, rule.Written)
	if !ok {
		kind.keeps = core.KeepsSessions
		if !slices.Contains(rule.Written, "new_keys") {
			p.Settings.NewKeys = core.NewKeysByTable
		}
	}
	p.Settings.Keeps = kind.keeps
	setKeepsDefaults(p, rule.Written)
	if kind.keeps == core.KeepsCache {
		p.Settings.Remember = 0
	} else {
		p.Settings.MaxNodes = 0
	}
	if kind.keeps == core.KeepsSessions {
		p.Settings.Concurrency = 0
	} else {
		p.Settings.NewKeys = core.NewKeysAuto
	}
	for i := range routes {
		routes[i].KeepsConnections = kind.keepsConnections
	}
}

// hasKey reports whether any request of a route gets a key.
func hasKey(rt *core.Route) bool { return len(rt.Keys) > 0 || rt.OnMissing == core.MissingClientIP }

// hasCookieKey reports whether a route's first key is a cookie, or Roost sets one.
func hasCookieKey(rt *core.Route) bool {
	return rt.OnMissing == core.MissingSetCookie || (len(rt.Keys) > 0 && route.CookieOf(&rt.Keys[0]) != "")
}

// namesObjects reports whether all keys of a route are ones by which caches find their objects.
func namesObjects(rt *core.Route) bool {
	isAddress := func(op core.KeyOp) bool {
		return slices.Contains([]core.KeySource{core.FromPath, core.FromURL, core.FromHost, core.FromSNI, core.FromMethod, core.FromLiteral}, op.From)
	}
	isWhole := func(k core.KeyProgram) bool { return k.Regexp == nil && k.Lookup == nil && all(k.Ops, isAddress) }
	return len(rt.Keys) > 0 && all(rt.Keys, isWhole)
}

// all reports whether each element satisfies f.
func all[T any](elements []T, f func(T) bool) bool {
	return !slices.ContainsFunc(elements, func(e T) bool { return !f(e) })
}
