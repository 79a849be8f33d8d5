package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// tenants describes the tenants of a pool, and adds each node's part to v.Nodes. It returns nil unless the pool keeps data.
func (s *scene) tenants(v *api.View, p *core.PoolStatus) *api.Tenants {
	d := p.Data
	if d == nil {
		return nil
	}
	pins := map[core.NodeID]int{}
	for _, page := range s.pool.Table.Pages {
		for _, ex := range page.Exceptions {
			pins[s.pool.Table.Roster[ex.Homes[0]].ID]++
		}
	}
	refused := map[core.NodeID]bool{}
	for _, problem := range s.status.Problems {
		if s.isOwn(&problem) && strings.HasPrefix(problem.Code, "shard_") {
			refused[problem.Subject.Node] = true
		}
	}
	for i := range v.Nodes {
		n := &v.Nodes[i]
		n.Tenants = describeTenantsOn(d, n.ID, pins[n.ID])
		switch {
		case refused[n.ID]:
			n.Reason = strings.TrimSuffix("its tenants are refused; "+n.Reason, "; ")
		case slices.Contains(d.Tried, n.ID):
			n.Reason = strings.TrimSuffix("its tenants are still sent to it; "+n.Reason, "; ")
		}
	}
	t := &api.Tenants{Placement: describePlacement(d), Listed: listedTenants(d), Held: []core.HeldTenant{}}
	if d.Tenants != nil {
		t.HeldCount = d.Tenants.Held
		hides := s.hider(p.ID)
		for _, held := range d.Tenants.HeldTenants {
			if hides(held.Name) {
				held.Name = maskedName(s.pool.Table.Hash.Sum([]byte(held.Name)))
			}
			t.Held = append(t.Held, held)
		}
	}
	return t
}

// listedTenants returns the number of tenants in the tenants file, or 0 if there is none.
func listedTenants(d *core.DataStatus) int {
	if d.Tenants == nil {
		return 0
	}
	n := 0
	for _, onNode := range d.Tenants.ByNode {
		n += onNode
	}
	return n
}

func describeTenantsOn(d *core.DataStatus, id core.NodeID, pins int) string {
	var parts []string
	if listed := d.TenantsOn(id); listed > 0 {
		parts = append(parts, human.Thousands(listed)+" listed")
	}
	if pins > 0 {
		parts = append(parts, human.Thousands(pins)+" pinned")
	}
	switch _, isShard := slices.BinarySearch(d.Shards, id); {
	case isShard && d.Frozen:
		parts = append(parts, "some by the table")
	case isShard:
		parts = append(parts, human.PercentClamped(1/float64(len(d.Shards)), 0)+" by hash")
	}
	return cmp.Or(strings.Join(parts, ", "), "none")
}

func describePlacement(d *core.DataStatus) string {
	others := "a hash spreads %s over " + human.Count(len(d.Shards), "shard")
	switch {
	case d.Frozen:
		others = "the stored table places %s"
	case d.Unhashed:
		others = "%s are refused"
	}
	if d.Tenants == nil || d.Tenants.File == "" {
		return capital(fmt.Sprintf(others, "the tenants that are not pinned")) + "."
	}
	return "The tenants file lists " + human.Count(listedTenants(d), "tenant") + ", and " + fmt.Sprintf(others, "all others") + "."
}

// tenantsHeadline returns the headline for a pool that keeps data, and has no problem.
func tenantsHeadline(v *api.View) api.Headline {
	if t := v.Tenants; t.HeldCount > 0 {
		what := human.Plural(t.HeldCount, "tenant is held, so its", "tenants are held, so their") + " requests wait"
		return followedBy(newHeadline(api.LevelInfo, what, ""), healthText(v.Nodes))
	}
	return followedBy(newHeadline(api.LevelInfo, "Each tenant is served by its own node", ""), healthText(v.Nodes))
}
