package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/format/human"
)

func membersCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "members",
		Short: "Show the members of the cluster, and how they differ",
		Long: "Members shows the cluster as one balancer sees it: a summary with differences first, then each member with its table\n" +
			"version, and whether its routes and pools match this balancer's. After a change, all should agree within a second.\n" +
			"Another balancer may see it differently: query it with --admin-url.",
		Example: "  roost members\n" +
			"  roost members join 10.0.0.2\n" +
			"  roost members forget lb3",
		Args: verbs,
	}
	o.register(cmd.PersistentFlags())
	cmd.RunE = o.run(o.listMembers)
	cmd.AddCommand(&cobra.Command{Use: "ls", Short: "Show members", Args: arguments(0, 0), RunE: o.run(o.listMembers)}, joinMembers(&o), forgetMember(&o))
	return cmd
}

func (o *online) listMembers(cmd *cobra.Command, c *client.Client, _ []string) error {
	s, err := c.Members(cmd.Context())
	if err != nil {
		return err
	}
	if o.output == "json" {
		return asJSON(cmd.OutOrStdout(), s)
	}
	return showMembers(cmd.OutOrStdout(), s, reportTime(cmd.Context()))
}

func showMembers(w io.Writer, s *core.MembersStatus, now time.Time) error {
	if len(s.Members) == 0 {
		_, err := fmt.Fprintln(w, "this balancer is not in a cluster; see --join in 'roost serve --help'")
		return err
	}
	text := clean(s.Summary) + "\n"
	if lines := s.Differences(); len(lines) > 1 {
		for _, line := range lines {
			text += "  " + clean(line) + "\n"
		}
	}
	if slices.ContainsFunc(s.Members, func(m core.MemberStatus) bool { return m.Blocked != "" }) {
		text += "Open the gossip port between all members, for UDP and TCP in both directions.\n"
	}
	if len(s.Missing) > 0 {
		text += "No tenant can move while balancers are missing that have not left. If they are gone for good, run:\n"
		text += "  roost members forget " + clean(strings.Join(memberNames(s.Missing), " ")) + "\n"
	}
	if _, err := fmt.Fprintln(w, text); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	own := ""
	for i := range s.Members {
		if s.Members[i].ID == s.Self {
			own = s.Members[i].Config
		}
	}
	var rows [][]string
	for i := range s.Members {
		m := &s.Members[i]
		config := ""
		if m.Config != "" {
			config = "differs"
			if m.Config == own {
				config = "same"
			}
		}
		rows = append(rows, []string{string(m.ID), m.Address, memberState(s, m), human.DurationTwoUnits(now.Sub(m.Since)), m.Epoch, config, m.Version})
	}
	return table(w, []string{"MEMBER", "ADDRESS", "STATE", "FOR", "TABLE VERSION", "CONFIG", "ROOST"}, rows)
}

func memberNames(ids []core.MemberID) (names []string) {
	for _, id := range ids {
		names = append(names, string(id))
	}
	return names
}

// memberState describes a member's reachability and roles in a few words.
func memberState(s *core.MembersStatus, m *core.MemberStatus) string {
	words := []string{"unreachable"}
	if m.Heard {
		words[0] = "reachable"
	}
	if m.Blocked != "" {
		words[0] = "reachable only " + m.Blocked.Reach()
	}
	if m.ID == s.Self {
		words[0] = "this balancer"
	}
	if m.ID == s.Leader {
		words = append(words, "leader")
	}
	if m.BreaksTie {
		words = append(words, "breaks ties")
	}
	if m.Roles != "" && m.Roles != core.Balancer.String() {
		words = append(words, m.Roles)
	}
	return strings.Join(words, ", ")
}

// joinCommand returns the shorthand for 'members join'.
func joinCommand() *cobra.Command {
	var o online
	cmd := joinMembers(&o)
	o.register(cmd.Flags())
	return cmd
}

func joinMembers(o *online) *cobra.Command {
	var addresses []string
	cmd := &cobra.Command{
		Use:   "join ADDRESS...",
		Short: "Form a cluster with other balancers",
		Long: "Join connects to other balancers, given as host or host:port; one member is enough to find the whole cluster. They\n" +
			"need the same cluster name and a shared key. When two clusters merge, the one with the newer tables wins, and keys of\n" +
			"the other move. The join lasts as long as any member runs; to survive a restart of all, use --join or gossip.join.",
		Example:           "  roost join 10.0.0.2\n  roost join lb2.internal lb3.internal:7000",
		Args:              arguments(1, -1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.PreRunE = func(_ *cobra.Command, args []string) error {
		for _, text := range args {
			a, err := config.Member(text)
			if err != nil {
				return usage("%w", err)
			}
			addresses = append(addresses, a)
		}
		return nil
	}
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		done, err := c.Join(cmd.Context(), addresses)
		if err != nil {
			return explainStandalone(err)
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), done)
		}
		if done.Missed != "" {
			fmt.Fprintln(cmd.ErrOrStderr(), clean(done.Missed))
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s found; 'roost members' shows all\n", human.Count(done.Members, "member"))
		return err
	})
	return cmd
}

func forgetMember(o *online) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "forget MEMBER...",
		Short: "Remove members that will not return",
		Long: "Forget removes unreachable members at once. Otherwise each counts towards the majority for ten minutes, and while over\n" +
			"half of the members are unreachable the cluster can decide nothing. No tenant can move until a missing balancer\n" +
			"returns or is forgotten, however long that takes. Only forget a member that is gone for good: one that is merely\n" +
			"cut off would keep making its own decisions.",
		Example:           "  roost members forget lb3",
		Args:              arguments(1, -1),
		ValidArgsFunction: o.completeUnreachable,
	}
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, args []string) (err error) {
		var s *core.MembersStatus
		for _, name := range args {
			if s, err = c.Forget(cmd.Context(), core.MemberID(name)); err != nil {
				return explainStandalone(err)
			}
			if o.output != "json" {
				fmt.Fprintf(cmd.OutOrStdout(), "%s is removed from the cluster: %s\n", clean(name), clean(s.Summary))
			}
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), s)
		}
		return nil
	})
	return cmd
}

func leaveCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:   "leave",
		Short: "Drain and stop this balancer, and remove it from the cluster",
		Long: "Leave stops the balancer as SIGTERM does: it drains, and requests in flight finish. The other members then do not\n" +
			"wait the usual ten minutes for its return. It has to stop, because outside the cluster it would route by outdated\n" +
			"tables. To restart a balancer, use 'roost stop' or your service manager instead.",
		Example: "  roost leave",
		Args:    arguments(0, 0),
	}
	o.register(cmd.Flags())
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, _ []string) error {
		s, err := c.Leave(cmd.Context())
		if err != nil {
			return err
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), s)
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s is draining, and exits after its last request\n", cmp.Or(clean(string(s.Self)), "the balancer"))
		return err
	})
	return cmd
}

// explainStandalone replaces the error of a standalone balancer with a hint on how to form a cluster.
func explainStandalone(err error) error {
	if p := (*client.Problem)(nil); errors.As(err, &p) && p.Problem.Code == api.CodeNotOffered {
		return errors.New("gossip is off on this balancer: start it with --join or --gossip, or add a gossip block to its configuration")
	}
	return err
}
