package announced

import (
	"slices"
	"time"

	"roost/internal/core"
)

const (
	// keepNodes is how long a service's last nodes are kept after their agents have exited, so that
	// an agent can restart without disruption.
	keepNodes = 30 * time.Second
	// keepNames is how long such a service's domains are kept, so that clients get a 503 while a
	// machine reboots, rather than a 404 or another site.
	keepNames = 5 * time.Minute
)

// announcers holds the current announcements, and those of agents that exited recently.
type announcers struct {
	current  []core.Announcer
	departed []departure
}

type departure struct {
	core.Announcer
	at time.Time
}

// next returns the state after a change of the current announcements.
func (a *announcers) next(current []core.Announcer, now time.Time) *announcers {
	members := map[core.MemberID]bool{}
	services := map[core.ServiceID]bool{}
	for _, c := range current {
		members[c.Member.ID] = true
		for i := range c.Services {
			if s := &c.Services[i]; s.Draining == 0 {
				services[s.Service] = true
			}
		}
	}
	all := slices.Clone(a.departed)
	for _, c := range a.current {
		all = append(all, departure{c, now})
	}
	next := &announcers{current: current}
	for _, d := range all {
		if members[d.Member.ID] || now.Sub(d.at) >= keepNames {
			continue
		}
		// Keep only draining services, which indicate a graceful shutdown. The others timed out
		// after their agent was long unreachable, or were removed on request.
		d.Services = slices.DeleteFunc(slices.Clone(d.Services), func(s core.Announcement) bool { return s.Draining == 0 || services[s.Service] })
		d.Reachable = false
		if len(d.Services) > 0 {
			next.departed = append(next.departed, d)
		}
	}
	return next
}

// at returns the announcements in effect at now, and the time when they next change, or zero if
// they do not.
func (a *announcers) at(now time.Time) (all []core.Announcer, change time.Time) {
	all = slices.Clip(a.current)
	for _, d := range a.departed {
		next := d.at.Add(keepNodes)
		down := !now.Before(next)
		if down {
			next = d.at.Add(keepNames)
		}
		if !now.Before(next) {
			continue
		}
		if change.IsZero() || next.Before(change) {
			change = next
		}
		d.Services = slices.Clone(d.Services)
		for i := range d.Services {
			if s := &d.Services[i]; s.Down == "" && (down || s.Sleeps) { // a program that may sleep stops with its agent
				s.Down = "its agent has exited"
			}
		}
		all = append(all, d.Announcer)
	}
	return all, change
}

// withoutOldRejections removes the rejected announcements of agents that have exited, since they no
// longer need attention.
func (a *announcers) withoutOldRejections(all []core.AnnouncedStatus) []core.AnnouncedStatus {
	ended := map[core.MemberID]bool{}
	for _, d := range a.departed {
		ended[d.Member.ID] = true
	}
	for i := range all {
		all[i].LeftOut = slices.DeleteFunc(all[i].LeftOut, func(l core.LeftOut) bool { return ended[l.From] })
	}
	return slices.DeleteFunc(all, func(s core.AnnouncedStatus) bool { return len(s.Nodes)+len(s.LeftOut) == 0 })
}
