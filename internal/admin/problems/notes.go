package problems

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"roost/internal/core"
	"roost/internal/format/human"
)

// staleHoldAge is how long a node may be drained or down before status remarks on it. It is longer
// than a typical deployment.
const staleHoldAge = 10 * time.Minute

// staleDrainAge is how long a drain without a deadline may take before status remarks on it.
const staleDrainAge = 24 * time.Hour

// Notes lists conditions that are not problems but are easy to forget, such as manual changes
// still in effect and pending settings.
func Notes(s *core.Status, now time.Time) (lines []string) {
	for _, check := range []func(*core.Status, time.Time) []string{
		proxiedServices, forgottenHolds, sessionsLeft, oneNodeLeft, movesUnderWay, overriddenSettings, pendingSettings, unsavedChanges, versions,
	} {
		lines = append(lines, check(s, now)...)
	}
	return lines
}

// proxiedServices reports local services whose connections are relayed, which adds overhead.
func proxiedServices(s *core.Status, _ time.Time) []string {
	return RelayedServices(s.Services, "service ")
}

// forgottenHolds reports nodes that have been down, drained or draining for a long time, or since
// before the configuration was last read.
func forgottenHolds(s *core.Status, now time.Time) (lines []string) {
	for i := range s.Pools {
		for j := range s.Pools[i].Nodes {
			n := &s.Pools[i].Nodes[j]
			hasSessions := n.Sessions > 0 || (n.Proxies != nil && n.Proxies.Sessions != nil)
			if n.Held == nil || hasSessions || (now.Sub(n.Held.Since) < staleHoldAge && n.Held.Since.After(s.Reload.At)) {
				continue
			}
			state := "drained"
			lift := ""
			switch open := n.InFlight + max(n.Connections, clusterConnections(s.Pools[i].LoadOf(n.ID))); {
			case n.AdminState == core.AdminDown.String() && n.Held.Deadline != nil:
				state = "down, because its drain deadline has passed"
			case n.AdminState == core.AdminDown.String():
				state = "down"
			case open > 0 && (n.Held.Deadline != nil || now.Sub(n.Held.Since) < staleDrainAge):
				continue
			case open > 0:
				state = "draining without a deadline, with " + human.Count(open, "connection") + " still open"
			}
			if n.Held.Cause == "operator" {
				lift = fmt.Sprintf("; undo with 'roost nodes undrain%s %s'", PoolFlag(s, s.Pools[i].ID), n.ID)
			}
			lines = append(lines, fmt.Sprintf("node %s in pool %s is %s: set by the %s %s ago%s", n.ID, s.Pools[i].ID, state, n.Held.Cause, human.DurationTwoUnits(now.Sub(n.Held.Since)), lift))
		}
	}
	return lines
}

// oneNodeLeft reports pools in which only one of several nodes takes traffic.
func oneNodeLeft(s *core.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		p := &s.Pools[i]
		var takes []core.NodeID
		for j := range p.Nodes {
			if p.Nodes[j].Effective > 0 {
				takes = append(takes, p.Nodes[j].ID)
			}
		}
		if len(takes) == 1 && len(p.Nodes) > 1 {
			lines = append(lines, fmt.Sprintf("pool %s: only 1 of %d nodes takes traffic: %s", p.ID, len(p.Nodes), takes[0]))
		}
	}
	return lines
}

// Override describes a setting from the configuration or a node source that a command has
// overridden, and how to undo that.
type Override struct{ What, Undo string }

// FindOverrides returns the settings that commands override.
func FindOverrides(s *core.Status) (found []Override) {
	for i := range s.Pools {
		p := &s.Pools[i]
		flag := PoolFlag(s, p.ID)
		if p.ListedHomes > 0 {
			found = append(found, Override{fmt.Sprintf("pool %s: a command set %s per key, overriding %d from the configuration", p.ID, human.Count(p.Homes, "home"), p.ListedHomes),
				fmt.Sprintf("undo with 'roost pools homes%s default'", flag)})
		}
		for j := range p.Nodes {
			if n := &p.Nodes[j]; n.ListedWeight > 0 {
				back := "default"
				if slices.Contains(n.Sources, "api") && ListedWeightSource(n) != "api" { // "default" would restore the weight given to 'nodes add'
					back = weight(n.ListedWeight)
				}
				found = append(found, Override{fmt.Sprintf("node %s in pool %s: a command set weight %s, overriding %s (%s)", n.ID, p.ID, weight(n.Weight), weight(n.ListedWeight),
					ListedWeightSource(n)), fmt.Sprintf("undo with 'roost nodes weight%s %s %s'", flag, n.ID, back)})
			}
		}
		if p.BeatenPins > 0 {
			found = append(found, Override{fmt.Sprintf("pool %s: commands override %s of the configuration", p.ID, human.Count(p.BeatenPins, "pin")), fmt.Sprintf("'roost keys%s' shows both", flag)})
		}
	}
	return found
}

func overriddenSettings(s *core.Status, _ time.Time) (lines []string) {
	for _, b := range FindOverrides(s) {
		lines = append(lines, b.What+"; "+b.Undo)
	}
	return lines
}

// pendingSettings reports the warnings of the last reload, including settings that take effect only
// after a restart.
func pendingSettings(s *core.Status, _ time.Time) (lines []string) {
	for i := range s.Reload.Warnings {
		w := &s.Reload.Warnings[i]
		text := w.Message
		if w.Fix != "" {
			text += "; " + w.Fix
		}
		lines = append(lines, fmt.Sprintf("configuration: %s", text))
	}
	return lines
}

// unsavedChanges reports changes that would be lost at a restart.
func unsavedChanges(s *core.Status, _ time.Time) []string {
	if s.Store.Kind != "memory" || s.Revision == 0 || len(s.Members.Members) > 1 {
		return nil
	}
	return []string{"changes made by commands will be lost at a restart: no store is configured"}
}

// versions reports a member that runs a different version, which suggests an unfinished upgrade.
func versions(s *core.Status, _ time.Time) []string {
	for i := range s.Members.Members {
		if m := &s.Members.Members[i]; m.Heard && m.Version != "" && m.Version != s.Version && s.Version != "" {
			return []string{fmt.Sprintf("%s runs version %s, and this balancer %s", m.ID, m.Version, s.Version)}
		}
	}
	return nil
}

func weight(w float64) string { return strconv.FormatFloat(w, 'f', -1, 64) }

// ListedWeightSource returns the node source that ListedWeight comes from: the highest-priority
// source other than the API.
func ListedWeightSource(n *core.NodeStatus) string {
	for _, s := range n.Sources {
		if s != "api" {
			return s
		}
	}
	return "api"
}

// RelayedServices lists the local services whose connections are relayed through the balancer, and
// those that this limits to one instance. Each line starts with begin.
func RelayedServices(all []core.ServiceStatus, begin string) (lines []string) {
	for i := range all {
		s := &all[i]
		if s.Relayed != "" {
			lines = append(lines, fmt.Sprintf("%s%s: %s; its connections go through the balancer, so it does not see the clients' addresses", begin, s.ID, s.Relayed))
		}
		if s.InstanceLimit != "" {
			lines = append(lines, fmt.Sprintf("%s%s: %s", begin, s.ID, s.InstanceLimit))
		}
	}
	return lines
}

// sessionsLeft reports the draining nodes that still have sessions.
func sessionsLeft(s *core.Status, now time.Time) (lines []string) {
	for i := range s.Pools {
		for j := range s.Pools[i].Nodes {
			n := &s.Pools[i].Nodes[j]
			var sessions string
			switch use := n.Proxies; {
			case n.Sessions > 0:
				sessions = human.Count(n.Sessions, "session")
			case use != nil && use.Sessions != nil:
				sessions = "the sessions in HAProxy, for at least another " + human.DurationTwoUnits(max(fromSeconds(use.Sessions.SecondsLeft), time.Second))
			default:
				continue
			}
			limit := "it has no deadline"
			if n.Held != nil && n.Held.Deadline != nil {
				limit = "its deadline is in " + human.DurationTwoUnits(max(n.Held.Deadline.Sub(now), 0))
			}
			lines = append(lines, fmt.Sprintf("the drain of node %s in pool %s waits for %s; %s", n.ID, s.Pools[i].ID, sessions, limit))
		}
	}
	return lines
}

func movesUnderWay(s *core.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		pool := s.Pools[i].ID
		m := s.Pools[i].Moves
		if m == nil {
			continue
		}
		if m.Rebalance == "running" {
			lines = append(lines, fmt.Sprintf("pool %s: a rebalance is running; 'roost rebalance' shows it", pool))
		}
		if groups := m.ReturningGroups(); groups > 0 {
			lines = append(lines, fmt.Sprintf("pool %s: %s returning after a failure or drain", pool, human.Plural(groups, "group is", "groups are")))
		}
		if m.Waiting > 0 {
			lines = append(lines, fmt.Sprintf("pool %s: moves.rate is delaying %s", pool, human.Count(m.Waiting, "new connection")))
		}
	}
	return lines
}
