package config

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// guessesCache returns core.Pool.GuessedCache, given the routes that write a key.
func (p *poolDraft) guessesCache(routes []*routeDraft) bool {
	s := &p.conf.Settings
	if !p.isCacheByDefault() {
		return false
	}
	mayNameAUser := func(k core.KeyProgram) bool {
		stays := s.KeepsClients && route.IsClientIP(&k)
		return !stays && slices.ContainsFunc(k.Ops, func(op core.KeyOp) bool { return !namesAnObject(op.From) })
	}
	return slices.ContainsFunc(routes, func(r *routeDraft) bool { return r.key.isExplicit() && slices.ContainsFunc(r.rt.Keys, mayNameAUser) })
}

// isCacheByDefault reports whether the pool keeps a cache, and the user has not decided when its keys move.
func (p *poolDraft) isCacheByDefault() bool {
	s := &p.conf.Settings
	return s.Keeps == core.KeepsCache && !p.keeps.written() && !p.spread.isExplicit() && s.Remember <= 0
}

// writesKeyForNodes reports whether a route writes a key that no rate limit needs.
func writesKeyForNodes(r *routeDraft) bool {
	return r.key.isExplicit() && len(r.rt.Keys) > 0 && !slices.ContainsFunc(r.rt.Rates, func(limit core.Rate) bool { return limit.ByKey })
}

// namesAnObject reports whether a part of a key is one by which caches find their objects.
func namesAnObject(from core.KeySource) bool {
	switch from {
	case core.FromPath, core.FromURL, core.FromHost, core.FromSNI, core.FromMethod, core.FromLiteral:
		return true
	}
	return false
}

// GuessNote returns one line about the pools with GuessedCache, or "" if there are none.
func GuessNote(cfg *core.Config) string {
	var names []string
	for i := range cfg.Pools {
		if cfg.Pools[i].GuessedCache {
			names = append(names, string(cfg.Pools[i].ID))
		}
	}
	const maxNames = 5
	var subject string
	switch {
	case len(names) == 0:
		return ""
	case len(names) == 1:
		subject = "pool " + names[0] + " keeps"
	case len(names) <= maxNames:
		subject = "pools " + strings.Join(names, ", ") + " keep"
	default:
		subject = fmt.Sprintf("pools %s and %d more keep", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
	}
	return subject + " a cache only by default, so a busy key will use several nodes; " + GuessAdvice
}

// GuessAdvice says what to write in a pool with GuessedCache.
const GuessAdvice = "write keeps: cache to confirm that, keeps: sessions for logins, or keeps: data for stored data"
