package control

import (
	"log/slog"

	"roost/internal/core"
)

// noteCheckFailure logs an error when all nodes in service have come to fail their checks in the same way. It is called after
// a check that has changed the health of n or its kind of failure.
func (w *World) noteCheckFailure(p *pool, n *node) {
	p.facts = nil
	common := p.commonCheckFailure()
	if common != "" && common != p.loggedFailure {
		problem, fix := common.Explain()
		w.log(slog.LevelError, problem, slog.String("pool", string(p.conf.ID)), slog.String("reason", n.health.Reason), slog.String("fix", fix))
	}
	p.loggedFailure = common
}

// commonCheckFailure returns the failure that has made all nodes in service unhealthy, or "". Such
// a failure more likely comes from a setting, or this balancer's network or resolver, than from the nodes.
func (p *pool) commonCheckFailure() (common core.CheckFailure) {
	for _, n := range p.nodes {
		switch {
		case !n.listed || n.hold != nil:
		case n.health.State != core.Unhealthy || n.checkFailure == "" || (common != "" && n.checkFailure != common):
			return ""
		default:
			common = n.checkFailure
		}
	}
	return common
}
