package cli

import (
	"fmt"
	"slices"
	"time"

	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/format/human"
)

// staleHoldAge is how long a node may be drained or down before status remarks on it. It is longer
// than a typical deployment.
const staleHoldAge = 10 * time.Minute

// staleDrainAge is how long a drain without a deadline may take before status remarks on it.
const staleDrainAge = 24 * time.Hour

// statusNotes lists conditions that are not problems but are easy to forget, such as manual changes
// still in effect and pending settings.
func statusNotes(s *core.Status, now time.Time) (lines []string) {
	for _, check := range []func(*core.Status, time.Time) []string{
		proxiedServices, forgottenHolds, sessionsLeft, oneNodeLeft, movesUnderWay, overriddenSettings, pendingSettings, unsavedChanges, versions,
	} {
		lines = append(lines, check(s, now)...)
	}
	return lines
}

// proxiedServices reports local services whose connections are relayed, which adds overhead.
func proxiedServices(s *core.Status, _ time.Time) []string {
	return relayedServices(s.Services, "service ")
}

// forgottenHolds reports nodes that have been down, drained or draining for a long time, or since
// before the configuration was last read.
func forgottenHolds(s *core.Status, now time.Time) (lines []string) {
	for i := range s.Pools {
		for j := range s.Pools[i].Nodes {
			n := &s.Pools[i].Nodes[j]
			if n.Held == nil || n.Sessions > 0 || (now.Sub(n.Held.Since) < staleHoldAge && n.Held.Since.After(s.Reload.At)) {
				continue
			}
			state := "drained"
			lift := ""
			switch open := n.InFlight + max(n.Connections, clusterConnections(&s.Pools[i], n.ID)); {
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
				lift = fmt.Sprintf("; undo with 'roost nodes undrain%s %s'", problems.PoolFlag(s, s.Pools[i].ID), n.ID)
			}
			lines = append(lines, line("node %s in pool %s is %s: set by the %s %s ago%s", n.ID, s.Pools[i].ID, state, n.Held.Cause, human.DurationTwoUnits(now.Sub(n.Held.Since)), lift))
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
			lines = append(lines, line("pool %s: only 1 of %d nodes takes traffic: %s", p.ID, len(p.Nodes), takes[0]))
		}
	}
	return lines
}

// overridden describes a setting from the configuration or a node source that a command has
// overridden, and how to undo that.
type overridden struct{ what, lift string }

func findOverridden(s *core.Status) (found []overridden) {
	for i := range s.Pools {
		p := &s.Pools[i]
		flag := problems.PoolFlag(s, p.ID)
		if p.ListedHomes > 0 {
			found = append(found, overridden{line("pool %s: a command set %s per key, overriding %d from the configuration", p.ID, human.Count(p.Homes, "home"), p.ListedHomes),
				line("undo with 'roost pools homes%s default'", flag)})
		}
		for j := range p.Nodes {
			if n := &p.Nodes[j]; n.ListedWeight > 0 {
				back := "default"
				if slices.Contains(n.Sources, "api") && listedWeightSource(n) != "api" { // "default" would restore the weight given to 'nodes add'
					back = weight(n.ListedWeight)
				}
				found = append(found, overridden{line("node %s in pool %s: a command set weight %s, overriding %s (%s)", n.ID, p.ID, weight(n.Weight), weight(n.ListedWeight),
					listedWeightSource(n)), line("undo with 'roost nodes weight%s %s %s'", flag, n.ID, back)})
			}
		}
		if p.BeatenPins > 0 {
			found = append(found, overridden{line("pool %s: commands override %s of the configuration", p.ID, human.Count(p.BeatenPins, "pin")), line("'roost keys%s' shows both", flag)})
		}
	}
	return found
}

func overriddenSettings(s *core.Status, _ time.Time) (lines []string) {
	for _, b := range findOverridden(s) {
		lines = append(lines, b.what+"; "+b.lift)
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
		lines = append(lines, line("configuration: %s", text))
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
			return []string{line("%s runs version %s, and this balancer %s", m.ID, m.Version, s.Version)}
		}
	}
	return nil
}
