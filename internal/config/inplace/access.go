package inplace

import (
	"net/netip"
	"slices"

	"roost/internal/core"
)

// access holds the settings by which a route, or a rule for announced services, keeps clients out. Rate limits keep nobody out.
type access struct {
	refuses  bool          // it responds with an error
	allow    core.Networks // nil for all clients
	clients  core.Networks // the allow list, or else the clients that the route matches; nil for all
	auth     *core.Auth
	verifies bool // it rejects requests without a verified token or certificate
}

func accessOf(rt *core.Route) access {
	a := access{refuses: rt.Reply != nil && rt.Reply.Status >= 400, allow: rt.Allow, clients: rt.Allow, auth: rt.Auth}
	if rt.Allow == nil {
		a.clients = rt.Match.Clients
	}
	if isEverybody(a.clients) {
		a.allow = nil
		a.clients = nil
	}
	isVerified := func(op core.KeyOp) bool { return op.Verify != nil || op.From == core.FromCert }
	isUnverified := func(k core.KeyProgram) bool { return !slices.ContainsFunc(k.Ops, isVerified) }
	a.verifies = rt.OnMissing == core.MissingReject && len(rt.Keys) > 0 && !slices.ContainsFunc(rt.Keys, isUnverified)
	return a
}

func accessOfRule(r *core.AnnounceRule) access {
	return accessOf(&core.Route{Allow: r.Allow, Auth: r.Auth})
}

func isEverybody(n core.Networks) bool {
	return len(n) == 2 && !slices.ContainsFunc(n, func(p netip.Prefix) bool { return p.Bits() > 0 })
}

// restricts reports whether a refuses some of the requests that its route matches.
func (a access) restricts() bool { return a.liftedBy(access{}) != "" }

// liftedBy names a restriction of a that b lacks, or returns "" if b is at least as strict.
func (a access) liftedBy(b access) string {
	switch {
	case b.refuses:
		return ""
	case a.refuses:
		return "the refusal"
	case a.allow != nil && (b.clients == nil || !a.allow.Covers(b.clients)):
		return "the allow list"
	case a.auth != nil && (b.auth == nil || !a.auth.SameCheck(b.auth)):
		return "the auth"
	case a.verifies && !b.verifies:
		return "the verified key"
	}
	return ""
}
