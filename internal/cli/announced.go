package cli

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"roost/internal/core"
	"roost/internal/format/human"
)

// showAnnounced returns up to three sections: a table of the announced services, the nodes that are
// down, and the rejected announcements. Any section may be empty.
func showAnnounced(all []core.AnnouncedStatus) []string {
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
			rows = append(rows, []string{string(s.ID), s.Protocol, human.FirstFew(s.Domains), fmt.Sprintf("%d of %d", up, len(nodes)), human.FirstFew(nodes)})
		}
	}
	if len(rows) > 0 {
		table(&served, []string{"ANNOUNCED", "PROTOCOL", "DOMAINS", "UP", "NODES"}, rows)
	}
	parts := []string{served.String(), down.String()}
	columns.Flush()
	if leftOut.Len() > 0 {
		parts = append(parts, "Rejected:\n"+leftOut.String())
	}
	return parts
}

func serviceFaults(s *core.AnnouncedStatus) (lines []string) {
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
