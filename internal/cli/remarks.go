package cli

import (
	"fmt"
	"slices"
	"time"

	"roost"
	"roost/internal/format/human"
)

// heldFor is how long a node may be held without a remark: longer than it takes to change what runs there.
const heldFor = 10 * time.Minute

// drainsFor is how long a drain may take without one, when nobody gave it a deadline.
const drainsFor = 24 * time.Hour

// remarks says what is not wrong, and may be forgotten: what was done by hand and holds on, and what waits.
func remarks(s *roost.Status, now time.Time) []string {
	return all([]check{dearServices, forgottenHolds, oneNodeLeft, movesUnderWay, beatenSettings, waitingSettings, fleetingChanges, versions}, s, now)
}

// dearServices are those whose connections cost more than they need to.
func dearServices(s *roost.Status, _ time.Time) []string {
	return relayedServices(s.Services, "service ")
}

// inPool is the flag that a command needs to find a pool.
func inPool(s *roost.Status, pool roost.PoolID) string {
	if len(s.Pools) < 2 {
		return ""
	}
	return " --pool " + string(pool)
}

// forgottenHolds are nodes that are kept out though nothing is open there any more.
func forgottenHolds(s *roost.Status, now time.Time) (lines []string) {
	for i := range s.Pools {
		for j := range s.Pools[i].Nodes {
			n := &s.Pools[i].Nodes[j]
			if n.Held == nil || now.Sub(n.Held.Since) < heldFor {
				continue
			}
			state, lift := "drained", ""
			switch open := n.InFlight + max(n.Connections, clusterConnections(&s.Pools[i], n.ID)); {
			case n.Duty == roost.DutyDown.String() && n.Held.Deadline != nil:
				state = "down, because its drain deadline has passed"
			case n.Duty == roost.DutyDown.String():
				state = "down"
			case open > 0 && (n.Held.Deadline != nil || now.Sub(n.Held.Since) < drainsFor):
				continue
			case open > 0:
				state = "draining without a deadline, with " + human.Count(open, "connection") + " still open"
			}
			if n.Held.Cause == "operator" {
				lift = fmt.Sprintf("; undo with 'roost nodes undrain%s %s'", inPool(s, s.Pools[i].ID), n.ID)
			}
			lines = append(lines, line("node %s in pool %s is %s: set by the %s %s ago%s", n.ID, s.Pools[i].ID, state, n.Held.Cause, human.DurationTwoUnits(now.Sub(n.Held.Since)), lift))
		}
	}
	return lines
}

// oneNodeLeft are pools in which the next failure is the last.
func oneNodeLeft(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		p := &s.Pools[i]
		var takes []roost.NodeID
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

// beaten is a setting of the configuration, or of another source, that a command beats.
type beaten struct{ what, lift string }

func findBeaten(s *roost.Status) (found []beaten) {
	for i := range s.Pools {
		p := &s.Pools[i]
		flag := inPool(s, p.ID)
		if p.ListedHomes > 0 {
			found = append(found, beaten{line("pool %s: a command set %s per key, overriding %d from the configuration", p.ID, human.Count(p.Homes, "home"), p.ListedHomes),
				line("undo with 'roost pools homes%s default'", flag)})
		}
		for j := range p.Nodes {
			if n := &p.Nodes[j]; n.ListedWeight > 0 {
				back := "default"
				if slices.Contains(n.Sources, "api") && lister(n) != "api" { // the default is that of the command by which it was added
					back = weight(n.ListedWeight)
				}
				found = append(found, beaten{line("node %s in pool %s: a command set weight %s, overriding %s (%s)", n.ID, p.ID, weight(n.Weight), weight(n.ListedWeight),
					lister(n)), line("undo with 'roost nodes weight%s %s %s'", flag, n.ID, back)})
			}
		}
		if p.BeatenPins > 0 {
			found = append(found, beaten{line("pool %s: commands override %s of the configuration", p.ID, human.Count(p.BeatenPins, "pin")), line("'roost keys%s' shows both", flag)})
		}
	}
	return found
}

func beatenSettings(s *roost.Status, _ time.Time) (lines []string) {
	for _, b := range findBeaten(s) {
		lines = append(lines, b.what+"; "+b.lift)
	}
	return lines
}

// waitingSettings are what the last reload warned of: also what takes effect with the next start.
func waitingSettings(s *roost.Status, _ time.Time) (lines []string) {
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

// fleetingChanges are those that a restart undoes.
func fleetingChanges(s *roost.Status, _ time.Time) []string {
	if s.Store.Kind != "memory" || s.Revision == 0 || len(s.Members.Members) > 1 {
		return nil
	}
	return []string{"changes made by commands will be lost at a restart: no store is configured"}
}

// versions are told while they differ: an upgrade that somebody did not finish.
func versions(s *roost.Status, _ time.Time) []string {
	for i := range s.Members.Members {
		if m := &s.Members.Members[i]; m.Heard && m.Version != "" && m.Version != s.Version && s.Version != "" {
			return []string{line("%s runs version %s, and this balancer %s", m.ID, m.Version, s.Version)}
		}
	}
	return nil
}
