package config

import (
	"slices"

	"roost/internal/core"
	"roost/internal/traffic/auth/forwardauth"
	"roost/internal/traffic/route"
)

// reserveCopiedFields sets Route.Reserved. A node cannot tell which route a request came by, so a field
// that it trusts from one route must be removed on all others.
func (d *decoder) reserveCopiedFields(f *configDraft) {
	fallbacks := map[core.PoolID]core.PoolID{}
	for _, p := range f.pools {
		if fallback := p.conf.Settings.Fallback; fallback != "" {
			fallbacks[p.conf.ID] = fallback
		}
	}
	copied := map[core.PoolID][]string{} // has an entry for each pool with auth
	for _, r := range f.routes {
		if r.rt.Auth != nil && r.answer == "" {
			names := slices.Concat(copied[r.rt.PoolID], r.rt.Auth.Copy)
			slices.Sort(names)
			copied[r.rt.PoolID] = slices.Compact(names)
		}
	}
	trusted := map[core.PoolID][]string{}
	for _, r := range f.routes {
		names := verifiedFields(r.rt.Headers.Request)
		for _, l := range f.listeners {
			if len(r.listeners) == 0 || slices.ContainsFunc(r.listeners, func(ref reference) bool { return ref.name == l.conf.Name }) {
				names = append(names, verifiedFields(l.conf.Settings.Headers.Request)...)
			}
		}
		sources, hasAuth := copied[r.rt.PoolID]
		if hasAuth { // an open route may be covered by another's auth
			names = append(names, derivedFields(r.rt.Headers.Request, sources)...)
		}
		if hasAuth && r.rt.Auth != nil {
			names = slices.Concat(withSiblings(r.rt.Auth.Copy), names)
			for _, l := range f.listeners {
				names = append(names, derivedFields(l.conf.Settings.Headers.Request, sources)...)
			}
		}
		for _, pool := range [...]core.PoolID{r.rt.PoolID, fallbacks[r.rt.PoolID]} {
			if pool != "" {
				trusted[pool] = addReserved(trusted[pool], names)
			}
		}
	}
	for _, r := range f.routes {
		for _, name := range addReserved(slices.Clip(trusted[r.rt.PoolID]), trusted[fallbacks[r.rt.PoolID]]) {
			d.checkReservedUse(r, name)
			if !route.Copies(r.rt.Auth, name) {
				r.rt.Reserved = append(r.rt.Reserved, name)
			}
		}
	}
}

// identityFields returns the fields in which oauth2-proxy, Authelia and authentik describe a user.
func identityFields() [][]string {
	return [][]string{
		{"X-Auth-Request-User", "X-Auth-Request-Email", "X-Auth-Request-Groups", "X-Auth-Request-Preferred-Username"},
		{"Remote-User", "Remote-Email", "Remote-Groups", "Remote-Name"},
		{"X-Authentik-Username", "X-Authentik-Email", "X-Authentik-Groups", "X-Authentik-Name", "X-Authentik-Uid", "X-Authentik-Entitlements"},
	}
}

// withSiblings returns the copied fields, and the other identityFields of their service. An application that
// reads one of those fields may prefer another if it is present.
func withSiblings(copied []string) []string {
	names := slices.Clip(copied)
	for _, family := range identityFields() {
		if slices.ContainsFunc(family, func(name string) bool { return forwardauth.Lists(copied, name) }) {
			names = addReserved(names, family)
		}
	}
	return names
}

// addReserved appends the names that list lacks, except for the fields that clients log in with.
func addReserved(list, names []string) []string {
	for _, name := range names {
		if !forwardauth.IsCredential(name) && !forwardauth.Lists(list, name) {
			list = append(list, name)
		}
	}
	return list
}

// derivedFields returns the fields to which rules give a value with {user}, or with a copied field.
func derivedFields(rules []core.HeaderRule, copied []string) []string {
	return fieldsWith(rules, func(op core.KeyOp) bool { return op.From == core.FromUser || forwardauth.Lists(copied, op.Field) })
}

// verifiedFields returns the fields to which rules give a value from a client certificate or a verified token.
func verifiedFields(rules []core.HeaderRule) []string {
	return fieldsWith(rules, func(op core.KeyOp) bool {
		return op.From == core.FromCert || (op.From == core.FromJWT && op.Verify != nil)
	})
}

func fieldsWith(rules []core.HeaderRule, isVerified func(core.KeyOp) bool) (names []string) {
	isDerived := func(t core.Template) bool { return slices.ContainsFunc(t.Ops, isVerified) }
	for _, rule := range rules {
		if !isWrittenByRoost(rule.Name) && slices.ContainsFunc(rule.Values, isDerived) {
			names = append(names, rule.Name)
		}
	}
	return names
}

// checkReservedUse reports a route that depends on the client's value of a field that its pool gets from
// authentication. On a route for some addresses, a proxy in front may have verified that value.
func (d *decoder) checkReservedUse(r *routeDraft, name string) {
	inMatch := slices.ContainsFunc(r.rt.Match.Fields, func(m core.FieldMatch) bool { return route.SameField(m.Name, name) })
	if inMatch && !route.IsMarkedPublic(&r.rt) {
		fix := "let the service or the node decide by this header"
		report := d.warn
		if r.rt.Allow == nil && r.rt.Match.Clients == nil {
			fix += "; if any client may choose this route, give it " + publicMark
			report = d.fail
		}
		report(r.at, CodeBypass, fix,
			"routes are matched before authentication, so this route matches the client's own %s, not the verified one", name)
	}
	reads := func(op core.KeyOp) bool { return route.SameField(op.Field, name) }
	inKey := slices.ContainsFunc(r.rt.Keys, func(k core.KeyProgram) bool { return slices.ContainsFunc(k.Ops, reads) })
	if inKey && !route.Copies(r.rt.Auth, name) {
		d.warn(r.at, CodeConflict, "give this route the same auth, or use another key",
			"the key never has %s: pool %s gets it from authentication, so the client's own is removed", name, quoted(string(r.rt.PoolID)))
	}
}
