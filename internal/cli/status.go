package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost"
	"roost/internal/admin/client"
	"roost/internal/config"
	"roost/internal/format/human"
)

func statusCommand() *cobra.Command {
	var o online
	var quiet bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show health and load, problems first",
		Long: "Status shows a one-line summary and any problems, worst first. Remarks follow on things that are easy to forget, such\n" +
			"as a drained node or an overridden weight, and then listeners, services, pools and nodes.\n" +
			"With --quiet it prints nothing: exit code 0 means ready, 1 not ready, 4 that no balancer answers.",
		Example: "  roost status\n" +
			"  roost status -o json | jq '.pools[].nodes[] | select(.health == \"unhealthy\")'",
		Args: arguments(0, 0),
	}
	o.register(cmd.Flags())
	cmd.Flags().BoolVarP(&quiet, "quiet", "q", false, "print nothing; the exit code shows whether the balancer is ready")
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		s, err := c.Status(cmd.Context())
		switch {
		case quiet && errors.Is(err, client.ErrNobody):
			return &failure{code: exitUnreachable}
		case quiet && (err != nil || !s.Ready):
			return &failure{code: exitFail}
		case err != nil, quiet:
			return err
		case o.output == "json":
			return asJSON(cmd.OutOrStdout(), s)
		}
		return showStatus(cmd.OutOrStdout(), s, time.Now())
	})
	return cmd
}

const (
	maxProblems    = 10 // maximum number of problems or remarks shown
	maxStatusNodes = 20 // with more nodes, status leaves them to 'roost nodes'
)

// showStatus prints a status that fits on one screen.
func showStatus(w io.Writer, s *roost.Status, now time.Time) error {
	var b strings.Builder
	var nodes int
	var inFlight int64
	for i := range s.Pools {
		nodes += len(s.Pools[i].Nodes)
		inFlight += s.Pools[i].InFlight
	}
	sum := balancers(&s.Members)
	if len(s.Pools) > 0 || len(s.Services) == 0 {
		sum += fmt.Sprintf(", %s in %s, %s in flight", human.Count(nodes, "node"), human.Count(len(s.Pools), "pool"), human.Count(inFlight, "request"))
	}
	if len(s.Services) > 0 {
		sum += ", " + human.Count(len(s.Services), "service")
	}
	worstFirst(s.Services)
	wrong, said := problems(s, now), remarks(s, now)
	if len(wrong) == 0 {
		fmt.Fprintf(&b, "All healthy: %s\n", sum)
	} else {
		fmt.Fprintf(&b, "%s, listed below. Total: %s\n", human.Count(len(wrong), "problem"), sum)
	}
	writeFirstLines(&b, wrong)
	if len(said) > 0 {
		fmt.Fprintf(&b, "%s:\n", human.Count(len(said), "remark"))
	}
	writeFirstLines(&b, said)
	fmt.Fprintf(&b, "\nroost %s, up %s%s\nstore %s\n", clean(s.Version), human.DurationTwoUnits(now.Sub(s.Started)),
		clean(tableVersion(", %s", s.Members.Epoch)), strings.TrimSpace(s.Store.Kind+" "+clean(s.Store.Path)))
	if len(s.Members.Members) > 0 {
		fmt.Fprintf(&b, "cluster %s: %s\n", clean(s.Cluster), clean(s.Members.Summary))
	}
	showRendered(&b, s.Render, now)
	if _, err := io.WriteString(w, b.String()); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	if err := showListeners(w, s); err != nil {
		return err
	}
	if len(s.Services) > 0 {
		io.WriteString(w, "\n")
		if err := showServices(w, s.Services, now); err != nil || len(s.Pools) == 0 {
			return err
		}
	}
	io.WriteString(w, "\n")
	if err := showPools(w, s.Pools); err != nil || nodes > maxStatusNodes || nodes == 0 {
		return err
	}
	io.WriteString(w, "\n")
	return showNodes(w, poolNodes(s.Pools))
}

// balancers formats the number of reachable balancers.
func balancers(s *roost.MembersStatus) string {
	n := 0
	for i := range s.Members {
		if m := &s.Members[i]; m.Heard && strings.Contains(m.Roles, roost.Balancer.String()) {
			n++
		}
	}
	return human.Count(max(n, 1), "balancer")
}

// writeFirstLines writes up to maxProblems lines, and the number of lines omitted.
func writeFirstLines(b *strings.Builder, lines []string) {
	for i, line := range lines {
		if i == maxProblems {
			fmt.Fprintf(b, "  and %d more; use -o json to see all\n", len(lines)-i)
			break
		}
		fmt.Fprintf(b, "  %s\n", line)
	}
}

// check looks for one kind of condition in a status. It returns one line per finding, safe to print
// on a terminal.
type check func(s *roost.Status, now time.Time) []string

func all(checks []check, s *roost.Status, now time.Time) (lines []string) {
	for _, c := range checks {
		lines = append(lines, c(s, now)...)
	}
	return lines
}

// problems lists all problems, worst first: those that fail requests, block changes, reduce
// capacity, or cause a setting to be ignored. See remarks for conditions that are not problems.
func problems(s *roost.Status, now time.Time) []string {
	return all([]check{notReady, minorityProblems, renderProblems, emptyPools, unresponsiveSources, badServices, announcedProblems, unknownPools,
		storeFault, clusterDifferences, seedProblems, failedReload, fileProblems, fullListeners, nodeProblems, moveProblems, expiringCertificates, unappliedChanges}, s, now)
}

func line(format string, args ...any) string { return clean(fmt.Sprintf(format, args...)) }

func notReady(s *roost.Status, _ time.Time) []string {
	switch {
	case s.Draining:
		return []string{"the balancer is shutting down; clients should use another"}
	case !s.Ready:
		return []string{"the balancer is not ready"}
	}
	return nil
}

func emptyPools(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		if p := &s.Pools[i]; p.Panic {
			lines = append(lines, line("pool %s has no healthy node; requests are tried anyway", p.ID))
		} else if len(p.Nodes) == 0 && !isAnnounced(s, p.ID) {
			lines = append(lines, line("pool %s has no nodes: requests get a 503; add one with 'roost nodes add'", p.ID))
		}
	}
	return lines
}

func badServices(s *roost.Status, _ time.Time) []string {
	return serviceProblems(s.Services, "service ")
}

func storeFault(s *roost.Status, _ time.Time) []string {
	if s.Store.Fault == "" {
		return nil
	}
	return []string{line("store: %s; nothing can be changed", s.Store.Fault)}
}

func clusterDifferences(s *roost.Status, _ time.Time) (lines []string) {
	for _, difference := range s.Members.Differences() {
		lines = append(lines, line("cluster: %s", difference))
	}
	return lines
}

func failedReload(s *roost.Status, now time.Time) []string {
	if s.Reload.OK {
		return nil
	}
	text := line("the reload triggered by %s %s ago failed; the previous configuration is in use", s.Reload.By, human.DurationTwoUnits(now.Sub(s.Reload.At)))
	for i := range s.Reload.Errors {
		text += "\n    " + clean(config.FormatMistake(&s.Reload.Errors[i]))
	}
	return []string{text}
}

func expiringCertificates(s *roost.Status, now time.Time) (lines []string) {
	for i := range s.Listeners {
		for _, c := range s.Listeners[i].Certificates {
			if left := c.NotAfter.Sub(now); left < 0 {
				lines = append(lines, line("listener %s: the certificate %s expired %s ago", s.Listeners[i].Name, c.File, human.DurationTwoUnits(-left)))
			} else if left < expirySoon {
				lines = append(lines, line("listener %s: the certificate %s expires in %s", s.Listeners[i].Name, c.File, human.DurationTwoUnits(left)))
			}
		}
	}
	return lines
}

// unappliedChanges reports edits and node source entries that could not be applied.
func unappliedChanges(s *roost.Status, _ time.Time) (lines []string) {
	for i := range s.Pools {
		for _, n := range s.Pools[i].Notes {
			lines = append(lines, line("pool %s: %s", s.Pools[i].ID, n))
		}
	}
	return lines
}

// expirySoon is how long before its expiry a certificate becomes a problem. Automatic renewal
// typically happens a month before.
const expirySoon = 14 * 24 * time.Hour

// nodeProblems reports unhealthy nodes, then degraded nodes.
func nodeProblems(s *roost.Status, now time.Time) (lines []string) {
	for _, verdict := range []roost.Verdict{roost.Dead, roost.Ailing} {
		for i := range s.Pools {
			for j := range s.Pools[i].Nodes {
				n := &s.Pools[i].Nodes[j]
				if n.Verdict != verdict.String() {
					continue
				}
				line := fmt.Sprintf("node %s in pool %s has been %s for %s", n.ID, s.Pools[i].ID, verdict.Health(), human.DurationTwoUnits(now.Sub(n.Since)))
				if n.Reason != "" {
					line += ": " + n.Reason
				}
				if n.Via != "" {
					line += fmt.Sprintf("; traffic is relayed through %s", n.Via)
				}
				lines = append(lines, clean(line))
			}
		}
	}
	return lines
}

func showListeners(w io.Writer, s *roost.Status) error {
	if len(s.Listeners) == 0 {
		return nil
	}
	var rows [][]string
	for i := range s.Listeners {
		l := &s.Listeners[i]
		tls, state := "", "open"
		if l.TLS {
			tls = "tls"
		}
		if l.StreamLimitReached > 0 {
			state = "open; requests at the HTTP/2 limit (limits.streams): " + human.Thousands(int64(l.StreamLimitReached))
		}
		if l.ServedBy != "" {
			state = "served by " + l.ServedBy
		}
		if l.Retired {
			state = "removed: closes with its last connection"
		}
		rows = append(rows, []string{l.Name, l.Address, tls, human.Thousands(l.Connections), state})
	}
	fmt.Fprintln(w)
	return table(w, []string{"LISTENER", "ADDRESS", "TLS", "CONNECTIONS", "STATE"}, rows)
}
