package peers

import (
	"context"

	"roost/internal/cluster/messages"
	"roost/internal/core"
	"roost/internal/plan/control"
	"roost/internal/plan/loads"
)

// ReportLoad sends a load report to the other balancers without blocking.
func (p *Peers) ReportLoad(r loads.Report) {
	cluster := p.Cluster()
	if cluster == nil {
		return
	}
	if err := cluster.Broadcast(messages.LoadsTopic, messages.EncodeLoads(r)); err != nil {
		p.o.Log.Error("failed to send a load report", "error", err)
	}
}

func (p *Peers) receiveLoad(ctx context.Context, from core.Incarnation, body []byte) {
	r, err := messages.DecodeLoads(body)
	if err != nil {
		p.o.Log.Warn("failed to read a load report", "incarnation", from.String(), "error", err)
		return
	}
	p.handle(ctx, control.LoadReported{From: from, Report: r})
}
