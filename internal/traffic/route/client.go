package route

// This file matches routes by the client's address.

import (
	"net/netip"
	"slices"

	"roost/internal/core"
)

// plainAddress returns a client's address in the form that lists of networks use.
func plainAddress(client netip.Addr) netip.Addr { return client.Unmap().WithZone("") }

// MatchesClient reports whether the client meets m's condition on its address. A client on a unix socket
// has no address, and is in no network.
func MatchesClient(m *core.Match, client netip.Addr) bool {
	return m.Clients == nil || m.Clients.Contains(plainAddress(client))
}

// noteExemption records rt if it exempts the client from later restrictions of the same patterns. rt must
// match the request, or a spelling of its path.
func (s *matcher) noteExemption(rt *core.Route, r *core.Request) {
	forwardsUnchanged := rt.Match.JSON == nil && rt.Reply == nil && rt.Rewrite == nil
	if rt.Match.Clients != nil && forwardsUnchanged && !RelaysStranger(rt, r) {
		s.exemption = rt
	}
}

// isExempt reports whether an earlier route forwards this client's requests for all patterns of rt that
// the path resembles, and does so to the same pool. The client may then use any spelling of those paths.
func (s *matcher) isExempt(lv *core.ListenerView, rt *core.Route, c candidate, r *core.Request) bool {
	earlier := s.exemption
	if earlier == nil || len(rt.Match.Paths) == 0 {
		return false
	}
	patterns := c.patterns(&rt.Match)
	for i := range patterns {
		isSame := func(p core.Pattern) bool { return p.Text == patterns[i].Text }
		if resemblesAny(patterns[i:i+1], r.Path, s.formOf(r)) && !slices.ContainsFunc(earlier.Match.Paths, isSame) {
			return false
		}
	}
	if rt.Reply != nil {
		return !s.closesOtherPool(lv, c.place, r, earlier.PoolID)
	}
	return rt.PoolID == earlier.PoolID && rt.Port == earlier.Port
}
