package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/core"
)

var (
	tenantsDesc     = newDesc("tenants", "Tenants that the pool's tenants file gives to the node, including those that it had before their hold.", "pool", "node")
	heldTenantsDesc = newDesc("held_tenants", "Tenants whose last line in the pool's tenants file is a hold.", "pool")
	tenantLinesDesc = newDesc("tenant_lines", "Valid lines that this balancer has accepted from the pool's tenants file.", "pool")
)

func collectTenants(ch chan<- prometheus.Metric, p *core.PoolStatus) {
	if p.Data == nil || p.Data.Tenants == nil {
		return
	}
	d := p.Data.Tenants
	gauge(ch, heldTenantsDesc, float64(d.Held), string(p.ID))
	gauge(ch, tenantLinesDesc, float64(d.Entries), string(p.ID))
	for _, n := range p.Nodes { // not for each name in the file, which may have many by mistake
		gauge(ch, tenantsDesc, float64(d.ByNode[n.ID]), string(p.ID), string(n.ID))
	}
}
