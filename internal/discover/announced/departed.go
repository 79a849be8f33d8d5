package announced

import (
	"slices"
	"time"

	"roost"
)

const (
	// keepNodes is how long the last nodes of a service stay after their agents have ended, so that an agent can restart unnoticed.
	keepNodes = 30 * time.Second
	// keepNames is how long its names stay, so that clients get a 503 while a machine restarts, and not a 404 or another site.
	keepNames = 5 * time.Minute
)

// announcers are the current announcements, and those of agents that have ended lately.
type announcers struct {
	current  []roost.Announcer
	departed []departure
}

type departure struct {
	roost.Announcer
	at time.Time
}

// next returns the state after a change of the current announcements.
func (a *announcers) next(current []roost.Announcer, now time.Time) *announcers {
	members, services := map[roost.MemberID]bool{}, map[roost.ServiceID]bool{}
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
		// An agent that ends in order drains its services first. The others were given up after a long silence, or forgotten on request.
		d.Services = slices.DeleteFunc(slices.Clone(d.Services), func(s roost.Announcement) bool { return s.Draining == 0 || services[s.Service] })
		if d.Heard = false; len(d.Services) > 0 {
			next.departed = append(next.departed, d)
		}
	}
	return next
}

// at returns the announcements that count at a time, and when they change next. That time is zero if they do not.
func (a *announcers) at(now time.Time) (all []roost.Announcer, change time.Time) {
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
			if s := &d.Services[i]; s.Down == "" && (down || s.Sleeps) { // a program that sleeps has ended with its agent
				s.Down = "its agent has ended"
			}
		}
		all = append(all, d.Announcer)
	}
	return all, change
}

// withoutOldRejections removes the rejected announcements of agents that have ended, which need no attention any more.
func (a *announcers) withoutOldRejections(all []roost.AnnouncedStatus) []roost.AnnouncedStatus {
	ended := map[roost.MemberID]bool{}
	for _, d := range a.departed {
		ended[d.Member.ID] = true
	}
	for i := range all {
		all[i].LeftOut = slices.DeleteFunc(all[i].LeftOut, func(l roost.LeftOut) bool { return ended[l.From] })
	}
	return slices.DeleteFunc(all, func(s roost.AnnouncedStatus) bool { return len(s.Nodes)+len(s.LeftOut) == 0 })
}
