package control

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Announcements holds the services that an agent announces. Package control keeps them as long as
// the member's Lists, but does not interpret them. The services that package announcements accepts come
// back as pools in the configuration, with listings.
type Announcements struct {
	Services []core.Announcement `json:"Services"`
}

// announceTimeout is how long a restarted member has to announce its services again.
const announceTimeout = time.Minute

// reportAnnouncers emits an Announced action if the announcements have changed.
func (w *World) reportAnnouncers(now mono.Time) {
	all := w.cluster.announcers(now)
	if len(all) > 0 {
		w.updateOwnHosts()
		w.cluster.markBalancerAddresses(all)
	}
	same := func(a, b core.Announcer) bool {
		return a.Member == b.Member && a.Reachable == b.Reachable && len(a.Services) == len(b.Services) && &a.Services[0] == &b.Services[0] &&
			slices.Equal(a.OfBalancers, b.OfBalancers)
	}
	if !slices.EqualFunc(all, w.announcers, same) {
		w.announcers = all
		w.do(Announced{all})
	}
}

// announcers returns the members that announce services. It drops the announcements that a restarted member has not repeated in time.
func (c *clusterState) announcers(now mono.Time) (all []core.Announcer) {
	for _, id := range c.knownMembers() {
		p := c.peers[id]
		// A member with a duplicate name that is unreachable has exited or been renamed.
		if len(p.announced) == 0 || (!p.reachable && id != id.Name()) {
			continue
		}
		if deadline := p.since.Add(announceTimeout); p.reachable && p.announcedBy != p.member.Incarnation {
			if now >= deadline {
				p.announced = nil
				continue
			}
			c.setTimer(deadline)
		}
		all = append(all, core.Announcer{Member: p.member, Reachable: p.reachable, Services: p.announced})
	}
	return all
}

// noteIsolation updates isolatedAt if no other member is reachable.
func (c *clusterState) noteIsolation(now mono.Time) {
	for id, p := range c.peers {
		if p.reachable && id != c.self.ID {
			return
		}
	}
	c.isolatedAt = now
}

// givenUpAt returns the time at which an unreachable member is dropped. A balancer that reaches no
// member may itself be cut off, and would lose all announced services at once, so time spent in
// isolation does not count against agents that announce services.
func (c *clusterState) givenUpAt(id core.MemberID) mono.Time {
	p := c.peers[id]
	if len(p.announced) > 0 && !c.willNotReturn(id) {
		return max(p.since, c.isolatedAt).Add(voterSilence)
	}
	return p.since.Add(voterSilence)
}

// unknownPools returns, for each agent, the pools in which it lists nodes but that no balancer has
// configured. all holds the pools of all balancers.
func (c *clusterState) unknownPools(all *core.Config) (unknown map[core.MemberID][]core.PoolID) {
	var configured map[core.PoolID]bool
	for id, p := range c.peers {
		if p.lists == nil || p.member.Roles&core.Balancer != 0 {
			continue
		}
		if configured == nil {
			configured = make(map[core.PoolID]bool, len(all.Pools))
			for i := range all.Pools {
				configured[all.Pools[i].ID] = !all.Pools[i].Announced
			}
		}
		for _, l := range p.lists.Listings {
			if !configured[l.Pool] {
				if unknown == nil {
					unknown = map[core.MemberID][]core.PoolID{}
				}
				unknown[id] = append(unknown[id], l.Pool)
			}
		}
	}
	return unknown
}
