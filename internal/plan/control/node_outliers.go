package control

import (
	"log/slog"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health/outage"
	"roost/internal/plan/health/outlier"
)

// judgeOutliers compares the responses of a pool's nodes, and updates their shares.
func (w *World) judgeOutliers(now mono.Time, p *pool) {
	p.outliers.Burst = p.conf.Health.Burst
	p.outliers.Rest = p.conf.Health.Eject
	if p.conf.Health.Burst == 0 { // errors never take a node out of service
		p.outliers.Rest = 0
	}
	p.outliers.IgnoreSlow = p.view.KeepsConversations()
	p.outliers.KeysStay = placesSessions(&p.conf)
	p.outliers.Limited = p.view.Settings.MaxInFlight > 0
	w.judged = w.judged[:0]
	for _, n := range p.nodes {
		if n.listed {
			up := p.view.Nodes[n.ref].AdminState == core.AdminUp
			n.outlier.Out = n.health.State == core.Unhealthy || !up
			n.outlier.Ejected = n.isEjectedForErrors() && up
			n.outlier.LateChecks = n.outage.Fitness() == outage.Connects
			p.outliers.Collect(&n.outlier, n.live, now)
			w.judged = append(w.judged, &n.outlier)
		} else {
			n.outlier = outlier.Node{} // a peer's table may still have the node, and an unjudged node would rest forever
			n.live.Samples.Take(func(core.Sample) bool { return true })
		}
	}
	p.outliers.Judge(w.judged, now)
	clear(w.judged)
	for _, n := range p.nodes {
		if n.outlier.Steady() && n.verdict == (verdict{}) {
			continue
		}
		was := n.verdict
		n.verdict = verdict{evidence: n.outlier.Evidence, suspect: n.outlier.Suspect(), reduced: !n.outlier.Steady()}
		p.checkView(now, n)
		if n.outlier.Evidence != was.evidence {
			p.facts = nil
		}
		if n.verdict.suspect == was.suspect {
			continue
		}
		if n.verdict.suspect {
			w.log(slog.LevelWarn, "node is suspect and gets fewer keys", append(n.logAttrs(p), slog.String("evidence", n.outlier.Evidence))...)
		} else if n.listed && !n.outlier.Out {
			w.log(slog.LevelInfo, "node is no longer suspect", n.logAttrs(p)...)
		}
	}
}

// verdict is the result of package outlier that judgeOutliers last applied to a node. It serves to detect changes.
type verdict struct {
	evidence string
	suspect  bool
	reduced  bool
}
