package cli

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"roost"
)

// showAnnounced returns up to three sections: a table of the announced services, the nodes that are
// down, and the rejected announcements. Any section may be empty.
func showAnnounced(all []roost.AnnouncedStatus) []string {
	var served, down, leftOut strings.Builder
	var rows [][]string
	columns := tabwriter.NewWriter(&leftOut, 0, 0, 2, ' ', 0)
	for i := range all {
		s := &all[i]
		for _, l := range s.LeftOut {
			fmt.Fprintf(columns, "%s\t%s\n", clean(l.Name), line("from %s: %s", l.From, l.Reason))
		}
		for _, text := range serviceFaults(s) {
			fmt.Fprintln(&down, text)
		}
		var nodes []string
		up := 0
		for _, n := range s.Nodes {
			if nodes = append(nodes, fmt.Sprintf("%s (%s)", n.Address, n.From)); n.State == "up" {
				up++
			}
		}
		if len(nodes) > 0 {
			rows = append(rows, []string{string(s.ID), s.Protocol, firstFew(s.Domains), fmt.Sprintf("%d of %d", up, len(nodes)), firstFew(nodes)})
		}
	}
	if len(rows) > 0 {
		table(&served, []string{"ANNOUNCED", "PROTOCOL", "DOMAINS", "UP", "NODES"}, rows)
	}
	parts := []string{served.String(), down.String()}
	if columns.Flush(); leftOut.Len() > 0 {
		parts = append(parts, "Rejected:\n"+leftOut.String())
	}
	return parts
}

// firstFew joins the first few items, to keep a table cell short.
func firstFew(all []string) string {
	const most = 3
	if len(all) <= most {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:most-1], ", "), len(all)-most+1)
}

func serviceFaults(s *roost.AnnouncedStatus) (lines []string) {
	for _, n := range s.Nodes {
		if n.State == "down" {
			lines = append(lines, line("service %s is down on %s: %s", s.ID, n.From, n.Reason))
		}
	}
	for _, warning := range s.Warnings {
		lines = append(lines, line("service %s: %s", s.ID, warning))
	}
	return lines
}

func announcedProblems(s *roost.Status, _ time.Time) (lines []string) {
	var leftOut []string
	for i := range s.Announced {
		a := &s.Announced[i]
		if a.State == "down" {
			lines = append(lines, line("service %s has no node that is up: its clients are refused", a.ID))
		}
		lines = append(lines, serviceFaults(a)...)
		for _, l := range a.LeftOut {
			leftOut = append(leftOut, line("%s from %s was rejected: %s", l.Name, l.From, l.Reason))
		}
	}
	return append(lines, leftOut...)
}

// unknownPools reports pools that agents announce nodes for, but that no balancer has configured.
func unknownPools(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Members.Members {
		for _, pool := range s.Members.Members[i].UnknownPools {
			lines = append(lines, line("the nodes of agent %s are ignored: no balancer's configuration has a pool %q; check the agent's --pool", s.Members.Members[i].ID, pool))
		}
	}
	return lines
}

func isAnnounced(s *roost.Status, pool roost.PoolID) bool {
	return slices.ContainsFunc(s.Announced, func(a roost.AnnouncedStatus) bool { return string(a.ID) == string(pool) && len(a.Nodes) > 0 })
}
