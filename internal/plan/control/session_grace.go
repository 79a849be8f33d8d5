package control

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
)

// sessionGrace is how long a node that accepts connections may fail before its sessions move, which
// logs their users out. It equals the default of moves.grace. graceAlone applies instead while the other
// nodes serve their requests, because another node then helps.
const (
	sessionGrace = 30 * time.Second
	graceAlone   = 5 * time.Second
)

// fault is a run of failed checks or requests. It is measured apart from the node's health, because
// an ejection may outlast its cause, or end while the cause remains.
type fault struct {
	first, last mono.Time // times of failures; 0 if there are none
	failsChecks bool
	unreachable bool // the latest attempt to connect failed
}

func (f *fault) extend(now mono.Time, before core.Health) {
	if f.first == 0 || before != core.Unhealthy && now.Sub(f.last) > sessionGrace {
		f.first = now
	}
	f.last = now
}

func (f *fault) noteProbe(now mono.Time, r *core.ProbeResult, before core.Health) {
	if !r.OK {
		f.extend(now, before)
	} else if f.failsChecks {
		*f = fault{}
	}
	f.failsChecks = !r.OK
	f.unreachable = !r.OK && !r.Connected
}

func (f *fault) noteRequests(now mono.Time, p *health.Passive, before core.Health) {
	switch {
	case p.ConnectFail > 0:
		f.unreachable = true
	case p.Good > 0 && !f.failsChecks:
		*f = fault{}
	case p.Errors+p.Broken > 0:
		f.extend(now, before)
	}
}

// inGrace returns core.NodeView.InGrace for n.
func (p *pool) inGrace(n *node) bool {
	grace := sessionGrace
	if n.outlier.FailsAlone() {
		grace = graceAlone
	}
	return p.conf.Settings.Keeps == core.KeepsSessions && (n.health.State == core.Unhealthy || n.dead) &&
		!n.fault.unreachable && n.fault.last.Sub(n.fault.first) < grace
}
