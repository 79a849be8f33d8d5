package config

// This file refuses a restricted route whose rewrite leads to paths that an open route serves too. It finds them by
// matching the requests that a stranger would send.

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/traffic/route"
)

// maxEntrances limits the open rewrites of a pool that are tried for each restricted one.
const maxEntrances = 16

// entrance is a way to a pool's paths: requests for the prefix from reach the nodes with the prefix to.
type entrance struct{ host, from, to string }

// checkRewriteTargets must run after deriveFromRoutes.
func (d *decoder) checkRewriteTargets(f *configDraft, cfg *core.Config) {
	left := slices.DeleteFunc(slices.Clone(f.routes), func(r *routeDraft) bool { return !r.hidesTarget() })
	if len(left) == 0 {
		return
	}
	entrances := openEntrances(f.routes)
	for i, draft := range f.listeners {
		l := &cfg.Listeners[i]
		if l.Settings.RedirectPort != 0 {
			continue
		}
		lv := &core.ListenerView{Routes: l.Routes, Settings: l.Settings, ByHost: l.ByHost, ByPath: l.ByPath, ByValue: l.ByValue}
		left = slices.DeleteFunc(left, func(r *routeDraft) bool {
			if !r.onListeners.has(i) {
				return false
			}
			open := findOpenTarget(lv, &r.rt, entrances[r.rt.PoolID])
			if open != nil {
				d.failOpenTarget(r, draft.rules[slices.Index(l.Routes, open)])
			}
			return open != nil
		})
	}
}

func (d *decoder) failOpenTarget(r, open *routeDraft) {
	target := clip(r.rt.Rewrite.Text)
	fix := fmt.Sprintf("put { match: { path: %s }, respond: 403 } after this route and before that one; %s", target, open.howToMarkPublic("that route"))
	d.fail(r.at, CodeBypass, fix, "the restriction does not hold: %s serves %s, the result of this rewrite, to everybody", open.at.path, target)
}

// hidesTarget reports whether r conceals pages that nodes serve under a fixed path or prefix. A route that passes a
// user's identity on may lead to public pages on purpose, and so may one that gives many paths the same page.
func (r *routeDraft) hidesTarget() bool {
	rt := &r.rt
	if rt.Rewrite == nil || !route.Conceals(rt) {
		return false
	}
	if rt.Auth != nil && len(rt.Auth.Copy)+len(rt.Headers.Request) > 0 {
		return false
	}
	if prefix, ok := fixedPrefix(rt.Rewrite.Text); ok {
		return prefix != "/"
	}
	isVariable := func(p core.Pattern) bool { return p.Regexp != nil || !isFixedPath(p.Text) }
	return isFixedPath(rt.Rewrite.Text) && rt.Rewrite.Text != "/" && !slices.ContainsFunc(rt.Match.Paths, isVariable)
}

func isFixedPath(text string) bool { return !strings.ContainsAny(text, "*{(?") }

// fixedPrefix returns /a/ for the pattern or rewrite /a/*.
func fixedPrefix(text string) (prefix string, ok bool) {
	prefix, ok = strings.CutSuffix(text, "*")
	return prefix, ok && strings.HasSuffix(prefix, "/") && isFixedPath(prefix)
}

// openEntrances returns the entrances of the open routes, by pool.
func openEntrances(routes []*routeDraft) map[core.PoolID][]entrance {
	all := map[core.PoolID][]entrance{}
	for _, r := range routes {
		e, ok := entranceOf(&r.rt)
		known := all[r.rt.PoolID]
		if ok && r.answer == "" && r.admitsStrangers() && len(known) < maxEntrances && !slices.Contains(known, e) {
			all[r.rt.PoolID] = append(known, e)
		}
	}
	return all
}

// entranceOf returns the entrance of a route. ok is false if its rewrite does more than replace a prefix.
func entranceOf(rt *core.Route) (e entrance, ok bool) {
	e = entrance{host: sampleHost(rt), from: "/", to: "/"}
	if rt.Rewrite == nil {
		return e, true
	}
	if len(rt.Match.Paths) > 0 {
		e.from, ok = fixedPrefix(rt.Match.Paths[0].Text)
		if !ok {
			return e, false
		}
	}
	e.to, ok = fixedPrefix(rt.Rewrite.Text)
	return e, ok
}

// sampleHost returns a host that rt matches, or "" if it matches all.
func sampleHost(rt *core.Route) string {
	if len(rt.Match.Hosts) == 0 {
		return ""
	}
	return strings.Replace(rt.Match.Hosts[0], "*", "sample", 1)
}

// withEachHost returns the entrances, followed by their copies for the given host, unless that is "".
func withEachHost(entrances []entrance, host string) []entrance {
	all := slices.Clone(entrances)
	for _, e := range entrances {
		if host != "" {
			e.host = host
			all = append(all, e)
		}
	}
	return all
}

// findOpenTarget returns a route that gives a stranger the result of the rewrite of restricted, or nil. A route
// that spells out that result is open on purpose.
func findOpenTarget(lv *core.ListenerView, restricted *core.Route, entrances []entrance) *core.Route {
	text := restricted.Rewrite.Text
	page := strings.Replace(text, "*", "sample", 1)
	for _, e := range withEachHost(entrances, sampleHost(restricted)) {
		rest, isWithin := strings.CutPrefix(page, e.to)
		if !isWithin {
			continue
		}
		r := core.Request{Method: "GET", Host: e.host, Target: e.from + rest, Client: netip.MustParseAddr("192.0.2.1")}
		if len(restricted.Match.Methods) > 0 {
			r.Method = restricted.Match.Methods[0]
		}
		rt := route.Match(lv, &r)
		if rt == nil || route.Conceals(rt) || route.IsMarkedPublic(rt) || rt.PoolID != restricted.PoolID || rt.Port != restricted.Port {
			continue
		}
		served := r.Target
		spellsOut := len(rt.Match.Paths) > 0 && rt.Match.Paths[r.Pattern].Text == text
		if rt.Rewrite != nil {
			served = route.Rewritten(rt, &r).Target
			spellsOut = rt.Rewrite.Text == text
		}
		isCovered := slices.ContainsFunc(route.AppendCovering(nil, lv, &r, false, nil), route.Conceals)
		if served == page && !spellsOut && !isCovered {
			return rt
		}
	}
	return nil
}
