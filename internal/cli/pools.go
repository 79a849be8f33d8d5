package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

func poolsCommand() *cobra.Command {
	var o online
	cmd := &cobra.Command{
		Use:     "pools",
		Short:   "Show pools; set how many homes a key has",
		Long:    "Pools shows all pools. A pool is a set of nodes that share one table and one policy.",
		Example: "  roost pools\n  roost pools show fn\n  roost pools homes 2 --pool fn",
		Args:    verbs,
	}
	o.register(cmd.PersistentFlags())
	cmd.RunE = o.run(o.listPools)
	ls := &cobra.Command{Use: "ls", Short: "Show pools", Args: arguments(0, 0), RunE: o.run(o.listPools)}
	show := &cobra.Command{
		Use:   "show [POOL]",
		Short: "Show one pool and its nodes",
		Long: "Show prints one pool with its table, its nodes, and any changes that could not be applied. POOL is needed only when\n" +
			"there are several.",
		Args:              arguments(0, 1),
		ValidArgsFunction: o.completePool,
		RunE:              o.run(o.showPool),
	}
	cmd.AddCommand(ls, show, homes(&o))
	return cmd
}

func (o *online) listPools(cmd *cobra.Command, c *client.Client, _ []string) error {
	ps, err := c.Pools(cmd.Context())
	if err != nil {
		return err
	}
	if o.output == "json" {
		return asJSON(cmd.OutOrStdout(), ps)
	}
	return showPools(cmd.OutOrStdout(), ps)
}

func showPools(w io.Writer, ps []core.PoolStatus) error {
	var rows [][]string
	for i := range ps {
		p := &ps[i]
		active := 0
		for j := range p.Nodes {
			if p.Nodes[j].Effective > 0 {
				active++
			}
		}
		rows = append(rows, []string{string(p.ID), fmt.Sprintf("%s of %s", human.Thousands(active), human.Thousands(len(p.Nodes))), homesOf(p),
			human.Thousands(p.Pins), human.Thousands(p.InFlight), human.Thousands(p.Waiting), human.Thousands(p.Spills), human.Thousands(p.Retries), cameHomeOf(p), p.Keeps})
	}
	return table(w, []string{"POOL", "NODES UP", "HOMES", "PINS", "IN FLIGHT", "WAITING", "OVERFLOW", "RETRIES", "CAME HOME", "KEEPS"}, rows)
}

func (o *online) showPool(cmd *cobra.Command, c *client.Client, args []string) error {
	pool, err := o.one(cmd.Context(), c, first(args))
	if err != nil {
		return err
	}
	p, err := c.Pool(cmd.Context(), pool)
	if err != nil {
		return err
	}
	w := cmd.OutOrStdout()
	if o.output == "json" {
		return asJSON(w, p)
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(tw, "pool\t%s\n", p.ID)
	fmt.Fprintf(tw, "keeps\t%s\n", clean(p.Keeps))
	fmt.Fprintf(tw, "table\tversion %s, %s\n", p.Epoch, human.Count(p.Slots, "slot"))
	fmt.Fprintf(tw, "homes\t%s\n", homesOf(p))
	fmt.Fprintf(tw, "pins\t%s\n", human.Thousands(p.Pins))
	fmt.Fprintf(tw, "requests\t%s in flight, %s queued\n", human.Thousands(p.InFlight), human.Thousands(p.Waiting))
	if c := p.CameHome; c != nil {
		fmt.Fprintf(tw, "came home\t%s in the last ten seconds; home was busy %.1f %%, home was gone %.1f %%, key moved %.1f %%\n",
			cameHomeOf(p), 100*c.Busy, 100*c.Gone, 100*c.Moved)
	}
	fmt.Fprintf(tw, "total\t%s overflowed, %s retried, %s sent with no healthy node\n", human.Thousands(p.Spills), human.Thousands(p.Retries), human.Thousands(p.Panics))
	for _, n := range p.Notes {
		fmt.Fprintf(tw, "note\t%s\n", clean(n))
	}
	if err := tw.Flush(); err != nil {
		return fmt.Errorf("write: %w", err)
	}
	if len(p.Nodes) == 0 {
		return nil
	}
	fmt.Fprintln(w)
	return showNodes(w, listedNodes([]core.PoolStatus{*p}))
}

// cameHomeOf formats the share of requests that came home, and the shares that it omits. It rounds
// down, so that 100 % means all.
func cameHomeOf(p *core.PoolStatus) string {
	if p.CameHome == nil {
		return ""
	}
	text := human.PercentFloorFixed(p.CameHome.Share)
	if p.CameHome.About {
		text = "about " + text
	}
	var omitted []string
	if p.NewKeys >= 0.01 {
		omitted = append(omitted, "new keys "+human.PercentClamped(p.NewKeys, 0))
	}
	if p.NoKey >= 0.01 {
		omitted = append(omitted, "no key "+human.PercentClamped(p.NoKey, 0))
	}
	if len(omitted) > 0 {
		text += " (" + strings.Join(omitted, ", ") + ")"
	}
	return text
}

// homesOf formats a pool's number of homes per key, followed by the configured number if a command
// overrode it.
func homesOf(p *core.PoolStatus) string {
	if p.ListedHomes == 0 {
		return strconv.Itoa(p.Homes)
	}
	return fmt.Sprintf("%d (configured: %d)", p.Homes, p.ListedHomes)
}

// first returns the first argument, or "" if there is none.
func first(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

func homes(o *online) *cobra.Command {
	var set *uint8
	cmd := &cobra.Command{
		Use:   "homes HOMES|default",
		Short: "Set how many homes a key of a pool has",
		Long: fmt.Sprintf("Homes sets how many homes a key has, from 1 to %d. They are used in order as the key's load grows. It overrides the\n"+
			"configured number, and 'default' restores that.", core.MaxHomes),
		Example:           "  roost pools homes 2\n  roost pools homes default",
		Args:              arguments(1, 1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	o.registerPool(cmd, cmd.Flags())
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		if args[0] != "default" {
			set, err = readHomes(args[0], core.MaxHomes)
		}
		return err
	}
	cmd.RunE = o.withDryRun(cmd, func(cmd *cobra.Command, c *client.Client, pool core.PoolID, _ []string) error {
		done, err := c.SetHomes(cmd.Context(), pool, set)
		if err != nil {
			return err
		}
		if set == nil {
			return o.changed(cmd, done, err, "keys in pool %s have the configured number of homes again", pool)
		}
		return o.changed(cmd, done, err, "keys in pool %s have %s", pool, human.Count(int(*set), "home"))
	})
	return cmd
}

// readHomes parses a number of homes.
func readHomes(text string, most int) (*uint8, error) {
	n, err := strconv.ParseUint(text, 10, 8)
	if err != nil || n < 1 || n > uint64(most) {
		return nil, usage("%q is not a valid number of homes; use 1 to %d", text, most)
	}
	set := uint8(n)
	return &set, nil
}
