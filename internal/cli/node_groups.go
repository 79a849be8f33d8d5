package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

func nodeGroupsCommand(o *online) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "groups NODE",
		Short: "List the groups of a node",
		Long: "Groups lists the groups that a node owns in a pool that keeps rooms, largest first, with their connections on all\n" +
			"balancers. A sleeping group has no connection, but stays on its node for the pool's moves.remember.\n\n" +
			"Small groups that share a slot are counted together, so their connections are estimates (~). A key that is unknown,\n" +
			"or that admin.show_keys hides, appears as # and a hash. Scripts should use -o json, where such keys are \"masked\".",
		Example: "  roost nodes groups b1\n  roost nodes groups b1 --limit 20\n" +
			"  roost nodes groups b1 -o json | jq -r '.groups[] | select(.masked | not) | .key'",
		Args:              arguments(1, 1),
		ValidArgsFunction: o.completeNodes(0, 1),
	}
	limit := cmd.Flags().Int("limit", 0, "list only this many groups (default: all)")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if *limit < 0 {
			return usage("--limit: %d is not a number of groups; use for example 20", *limit)
		}
		return nil
	}
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
		node := core.NodeID(args[0])
		pool, err := o.poolOfNode(cmd.Context(), c, node)
		if err != nil {
			return err
		}
		list, err := c.NodeGroups(cmd.Context(), pool, node, *limit)
		if err != nil {
			return err
		}
		if o.output == "json" {
			return asJSON(cmd.OutOrStdout(), list)
		}
		return showNodeGroups(cmd.OutOrStdout(), list)
	})
	return cmd
}

func showNodeGroups(w io.Writer, list *api.NodeGroups) error {
	if len(list.Groups) == 0 {
		_, err := fmt.Fprintln(w, line("%s in pool %s has no groups", list.Node, list.Pool))
		return err
	}
	fmt.Fprintln(w, line("%s in pool %s has %s: %s connected, with %s, and %s sleeping", list.Node, list.Pool, human.Count(list.GroupCount.Groups(), "group"),
		human.Thousands(list.Connected), human.Count(list.Connections, "connection"), human.Thousands(list.Sleeping)))
	rows := make([][]string, 0, len(list.Groups))
	masked := 0
	for _, g := range list.Groups {
		state := "connected"
		if g.Sleeping {
			state = "sleeping"
		}
		conns := human.Thousands(g.Connections)
		if g.About {
			conns = "~" + conns
		}
		if g.Masked {
			masked++
		}
		rows = append(rows, []string{state, conns, g.Key})
	}
	// The key comes last, because table truncates the other columns.
	if err := table(w, []string{"STATE", "CONNS", "KEY"}, rows); err != nil {
		return err
	}
	if list.More > 0 {
		fmt.Fprintf(w, "and %s more\n", human.Thousands(list.More))
	}
	if masked > 0 {
		fmt.Fprintf(w, "%s not shown in full: hidden by admin.show_keys, unknown or too long\n", human.Plural(masked, "key is", "keys are"))
	}
	return nil
}
