package announced

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/format/pki"
)

// Describe adds the announced services to status, taking into account the health check results and
// listener certificates in it.
func (s *Services) Describe(status *core.Status) {
	served := s.served.Load()
	if len(served.Status) == 0 {
		return
	}
	pools := map[core.ServiceID]*core.PoolStatus{}
	for i := range status.Pools {
		pools[core.ServiceID(status.Pools[i].ID)] = &status.Pools[i]
	}
	warnings := missingCertWarnings(served.cfg, status.Listeners)
	status.Announced = slices.Clone(served.Status)
	for i := range status.Announced {
		a := &status.Announced[i]
		a.Warnings = warnings[a.ID]
		if pool := pools[a.ID]; pool != nil && a.State == "served" {
			markUnhealthy(a, pool)
		}
	}
}

func markUnhealthy(a *core.AnnouncedStatus, pool *core.PoolStatus) {
	reasons := map[string]string{}
	for i := range pool.Nodes {
		if n := &pool.Nodes[i]; n.Health == core.Unhealthy.String() {
			reasons[n.Address] = cmp.Or(n.Reason, "it fails the balancer's health checks")
		}
	}
	if len(reasons) == 0 {
		return
	}
	a.Nodes = slices.Clone(a.Nodes)
	a.State = "down"
	for i := range a.Nodes {
		n := &a.Nodes[i]
		if reason := reasons[n.Address]; reason != "" && n.State != "down" {
			n.State = "down"
			n.Reason = reason
		}
		if n.State != "down" {
			a.State = "served"
		}
	}
}

// maxWarnings limits the warnings per service.
const maxWarnings = 10

// missingCertWarnings returns a warning for each announced name that a TLS listener serves without
// a matching certificate.
func missingCertWarnings(cfg *core.Config, listeners []core.ListenerStatus) map[core.ServiceID][]string {
	warnings := map[core.ServiceID][]string{}
	for _, l := range listeners {
		at := slices.IndexFunc(cfg.Listeners, func(c core.Listener) bool { return c.Name == l.Name })
		if at < 0 || l.Retired {
			continue
		}
		automatic := cfg.Listeners[at].TLS != nil && cfg.Listeners[at].TLS.ACME != nil
		if len(l.Certificates) == 0 && !automatic {
			continue
		}
		names := map[string]bool{}
		for _, c := range l.Certificates {
			for _, name := range c.Names {
				names[strings.ToLower(name)] = true
			}
		}
		for _, r := range cfg.Listeners[at].Routes {
			id := core.ServiceID(r.PoolID)
			for _, host := range r.Match.Hosts {
				if automatic && !strings.HasPrefix(host, "*") && pki.CanIssue(cfg.Listeners[at].TLS.ACME.Directory, host) {
					continue
				}
				_, parent, _ := strings.Cut(host, ".")
				if r.Reply == nil && cfg.Pools[r.Pool].Announced && !names[host] && !names["*."+parent] && len(warnings[id]) < maxWarnings {
					warnings[id] = append(warnings[id], fmt.Sprintf("listener %s has no certificate for %s", l.Name, host))
				}
			}
		}
	}
	return warnings
}
