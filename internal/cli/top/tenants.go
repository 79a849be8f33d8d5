package top

import (
	"strings"

	"roost/internal/admin/api"
	"roost/internal/format/human"
)

// tenantTotals renders the held tenants of a pool that keeps data, or else what places its tenants.
func (s *state) tenantTotals() line {
	t := s.view.Tenants
	if t.HeldCount == 0 {
		return plain.of(" " + t.Placement)
	}
	var held []string
	for _, h := range t.Held {
		held = append(held, short(h.Name)+" on "+string(h.Node)+s.duration(h.Since))
	}
	return warn.of(" " + human.Thousands(t.HeldCount) + " held: " + strings.Join(held, ", "))
}

// tenantColumns shows each node's tenants and requests in width columns.
func (s *state) tenantColumns(width int) nodeColumns {
	const least = 16
	row := func(tenants, rate, errors, p99 line) line {
		figures := joinFitting(width-least, rate.right(8), errors.right(9), p99.right(8))
		return join(tenants.left(width-figures.width()), figures)
	}
	return nodeColumns{
		head: row(dim.of("TENANTS"), s.heading("REQ/S", byRate), s.heading("ERRORS", byErrors), s.heading("P99", byLatency)),
		row: func(n api.ViewNode) line {
			return row(plain.of(n.Tenants), plain.of(human.Rate(n.Rate)), errorShare(n.Errors, n.Rate), plain.of(latency(n.P99)))
		},
	}
}
