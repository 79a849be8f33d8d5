package explain

import (
	"cmp"
	"fmt"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/core/mono"
)

// describeTenant completes the placement of a key in a pool that keeps data.
func describeTenant(a *api.Key, p *core.PoolView, hash core.KeyHash) {
	d := p.Live.Tenants.Load()
	t := p.FindTenant(d, []byte(a.Key), hash)
	a.Spread, _ = Spread(p, hash, mono.Now())
	a.Warning = whyTenantIsRefused(p, d, a.Key, t)
	a.Homes = []core.NodeID{}
	a.Next = []core.NodeID{}
	if home := cmp.Or(t.Name, p.NodeBeforeHold(d, []byte(a.Key))); home != "" && (d == nil || !d.IsUnread) {
		a.Homes = append(a.Homes, home)
	}
	a.Listing = listingOf(d, t)
	if t.IsListed {
		a.Exception = ""
	}
}

// describeTenant completes the report on a request to a pool that keeps data, and returns its tenant's node.
func (s *report) describeTenant() core.NodeRef {
	p := s.x.Pool
	d := p.Live.Tenants.Load()
	t := p.FindTenant(d, s.x.Key.Bytes, s.x.Key.Hash)
	if why := whyTenantIsRefused(p, d, string(s.x.Key.Bytes), t); why != "" {
		s.note("%s", why)
	}
	s.a.Listing = listingOf(d, t)
	if t.IsListed {
		s.a.Exception = ""
	}
	return t.Node
}

// listingOf returns the value for api.Key.Listing.
func listingOf(d *core.TenantList, t core.Tenant) string {
	switch {
	case d == nil || d.IsUnread:
		return ""
	case !t.IsListed:
		return "unlisted"
	case t.Obstacle == core.TenantUnknown:
		return "removed"
	case t.Name == "":
		return "held"
	}
	return "listed"
}

// PlacedBy returns the rows that show what gives a key its homes. A tab separates their columns.
func PlacedBy(listing string, slot uint32, exception string, hasHome bool) string {
	row := fmt.Sprintf("slot\t%d", slot)
	if exception != "" {
		row += ", but the key has an exception: " + exception
	}
	switch {
	case listing == "":
		return row
	case listing == "unlisted" && hasHome:
		return "tenant\tunlisted\n" + row
	}
	return "tenant\t" + listing
}

// whyTenantIsRefused returns why the requests of a tenant are not served now, or "".
func whyTenantIsRefused(p *core.PoolView, d *core.TenantList, key string, t core.Tenant) string {
	switch {
	case d != nil && d.Obstacle != core.NoObstacle:
		return "the pool's tenants file is unreadable or incomplete, so no tenant is served; see 'roost status'"
	case d.NodeOf(key) == core.HeldNode:
		return fmt.Sprintf("the tenant is held, so its requests wait until a line gives it a node; it was on node %s", p.NodeBeforeHold(d, []byte(key)))
	case t.Obstacle == core.TenantHeld:
		return "another balancer has lines for the tenant that this one lacks, so its requests wait; see 'roost status'"
	case t.Obstacle == core.TenantUnknown && t.IsListed:
		return "the tenant is removed, so it is refused until it signs up again"
	case t.Obstacle == core.TenantUnknown:
		return "the tenants file does not list it, so it is refused"
	case t.Obstacle == core.LayoutsDiffer, p.IsDisputed([]byte(key), t):
		return "another balancer may give the key another node, so it is refused; see 'roost status'"
	}
	if state := p.RefusingState(t.Node); state != "" {
		return fmt.Sprintf("node %s is %s, and no other node takes its keys", t.Name, state)
	}
	return ""
}
