package preview

import (
	"fmt"

	"roost/internal/core"
	"roost/internal/format/human"
)

// holdsKeys reports whether a node serves the keys that the pool remembers for it. A draining node
// still serves its sessions.
func holdsKeys(p *core.PoolView, ref core.NodeRef) bool {
	if n := &p.Nodes[ref]; n.AdminState == core.AdminDraining && p.KeepsSessions() {
		return p.Table.Roster[ref].Weight > 0 && !unhealthy(p, ref)
	}
	return p.Nodes[ref].TakesKeys
}

// drainsSessions reports whether the change drains a node that keeps its sessions meanwhile.
func (c *comparison) drainsSessions() bool {
	hold, held := c.Change.(core.SetHold)
	return held && hold.Hold.Kind == core.Draining && c.After.KeepsSessions() && c.node != core.NoNode && holdsKeys(&c.After, c.node)
}

// describeSessions replaces the sentences about moved keys in a pool that keeps sessions. It names no
// destinations, because a session with Roost's cookie goes to the node that is least busy by then.
func (c *comparison) describeSessions() []string {
	var lines []string
	switch {
	case c.endsSessions() && c.hasSessions(c.keys.moved):
		lines = append(lines, c.countSessionsOfNode(c.keys.moved, "loses its node", "lose their node")+".")
	case !c.endsSessions() && c.keys.moved > 0:
		lines = append(lines, c.countSessions(c.keys.moved, "loses its node", "lose their node")+".")
	case c.endsSessions():
		lines = append(lines, fmt.Sprintf("Any sessions on %s lose their node.", c.name(c.node)))
	default:
		lines = append(lines, "No session moves.")
	}
	switch {
	case c.drainsSessions():
		lines = append(lines, c.describeSessionDrain())
	case c.node != core.NoNode && c.After.Nodes[c.node].EffectiveWeight > 0 && !c.tookRequests():
		lines = append(lines, fmt.Sprintf("%s gets its share of the new sessions.", c.name(c.node)))
	}
	return append(lines, c.describeStranded(), c.describePins())
}

func (c *comparison) tookRequests() bool {
	return int(c.node) < len(c.Before.Nodes) && c.Before.Nodes[c.node].EffectiveWeight > 0
}

// endsSessions reports whether the node of the change stops serving its sessions.
func (c *comparison) endsSessions() bool {
	return c.node != core.NoNode && int(c.node) < len(c.Before.Nodes) && holdsKeys(&c.Before, c.node) && !holdsKeys(&c.After, c.node)
}

func (c *comparison) describeSessionDrain() string {
	subject := "Its sessions stay"
	if c.hasSessions(c.keys.later) {
		subject = c.countSessionsOfNode(c.keys.later, "in use stays there", "in use stay there")
	}
	if idle := c.After.Settings.Remember; idle > 0 {
		subject += " until unused for " + human.DurationExact(idle)
	}
	if deadline := c.Change.(core.SetHold).Hold.Deadline; deadline > 0 {
		subject += ", and for at most " + human.DurationExact(deadline)
	}
	return fmt.Sprintf("%s gets no new sessions. %s.", c.name(c.node), subject)
}

// hasSessions reports whether the node of the change has sessions in use. sampled is their number among the recent keys.
func (c *comparison) hasSessions(sampled float64) bool {
	if c.Sessions == nil {
		return sampled > 0
	}
	return c.Sessions[c.name(c.node)] > 0
}

// countSessionsOfNode is like countSessions, for the node of the change. It prefers the number that a drain waits for,
// because the recent keys include idle sessions, and lack those of other balancers.
func (c *comparison) countSessionsOfNode(sampled float64, one, many string) string {
	if c.Sessions == nil {
		return c.countSessions(sampled, one, many)
	}
	all := 0
	for _, n := range c.Sessions {
		all += n
	}
	n := c.Sessions[c.name(c.node)]
	share := " (" + human.PercentNonzero(float64(n)/float64(all)) + ") "
	return human.Plural(n, "session"+share+one, "sessions"+share+many)
}

// countSessions returns the start of a sentence about n sessions, followed by the phrase one or many. n must be positive.
func (c *comparison) countSessions(n float64, one, many string) string {
	share := " (" + human.PercentNonzero(n/c.keys.all) + ") "
	text := human.Plural(c.round(n), "session"+share+one, "sessions"+share+many)
	if c.About {
		return "About " + text
	}
	return text
}
