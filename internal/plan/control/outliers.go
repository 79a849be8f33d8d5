package control

import (
	"log/slog"

	"roost/internal/core"
	"roost/internal/plan/outlier"
)

// judgeOutliers compares how the nodes of a pool serve their keys, and updates their shares.
func (w *World) judgeOutliers(now int64, p *pool) {
	for _, n := range p.nodes {
		if n.listed && (len(p.nodes) > 1 || n.outlier.Evidence != "") {
			p.outliers.Collect(&n.outlier, n.live, now)
		}
	}
	if !p.outliers.Due(now) {
		return
	}
	inService := make([]*outlier.Node, 0, len(p.nodes))
	before := make([]string, len(p.nodes))
	for i, n := range p.nodes {
		before[i] = n.outlier.Evidence
		if n.listed && n.health.State != core.Unhealthy {
			inService = append(inService, &n.outlier)
		} else {
			n.outlier = outlier.Node{} // it returns with a slow start
		}
	}
	p.outliers.IgnoreSlow = p.view.RemembersKeys()
	p.outliers.Review(inService, now)
	for i, n := range p.nodes {
		p.checkView(now, n)
		if n.outlier.Evidence == before[i] {
			continue
		}
		p.facts = nil
		if n.outlier.Evidence != "" {
			w.log(slog.LevelWarn, "node is suspect and gets fewer keys", append(n.logAttrs(p), slog.String("evidence", n.outlier.Evidence))...)
		} else if n.listed && n.health.State != core.Unhealthy {
			w.log(slog.LevelInfo, "node is no longer suspect", n.logAttrs(p)...)
		}
	}
}
