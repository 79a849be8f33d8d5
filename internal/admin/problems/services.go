package problems

import (
	"roost/internal/admin/api"
	"roost/internal/core"
)

func (f *finder) services() {
	for i := range f.status.Services {
		if s := &f.status.Services[i]; s.Problem != "" {
			effect := "has a problem"
			if s.Refusing {
				effect = "refuses clients"
			}
			f.warnf("service_failing", core.Subject{Kind: api.KindService, Name: string(s.ID)}, "Service %s %s: %s", s.ID, effect, s.Problem).
				errorIf(s.Refusing).fix("Read its output with 'roost services logs %s'.", s.ID)
		} else if s.Killed != "" {
			f.warnf("service_failing", core.Subject{Kind: api.KindService, Name: string(s.ID)}, "Service %s %s", s.ID, s.Killed).
				fix("It may have lost data. Read its output with 'roost services logs %s'.", s.ID)
		}
	}
	for i := range f.status.Announced {
		f.announced(&f.status.Announced[i])
	}
}

// announced reports the problems of an announced service. Its subject is the pool of the same name.
func (f *finder) announced(a *core.AnnouncedStatus) {
	pool := core.PoolID(a.ID)
	if a.State == "down" {
		f.errorf("announced_service_down", poolSubject(pool, ""), "Service %s has no node that is up, so its clients are refused", a.ID).
			fix("Run 'roost services' to see its machines, and start the program there.")
	}
	for _, n := range a.Nodes {
		if n.State == "down" {
			f.warnf("announced_node_down", poolSubject(pool, core.NodeID(n.Address)), "Service %s is down on %s%s", a.ID, n.From, because(n.Reason)).
				fix("Check the program at %s.", n.Address)
		}
	}
	for _, warning := range a.Warnings {
		f.warnf("announced_service_warning", poolSubject(pool, ""), "Service %s has a warning: %s", a.ID, warning).fix("Add a certificate for that name, or limit the rule's listeners.")
	}
	for _, l := range a.LeftOut {
		f.warnf("announcement_rejected", member(l.From), "The announcement of %s from %s was rejected: %s", l.Name, l.From, l.Reason).
			fix("Correct the agent's file, or the rules in announced.")
	}
}
