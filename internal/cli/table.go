package cli

import (
	"bufio"
	"fmt"

	"github.com/spf13/cobra"

	"roost/internal/admin/client"
	"roost/internal/core"
	"roost/internal/format/human"
)

func tableCommand() *cobra.Command {
	var o online
	var rows bool
	cmd := &cobra.Command{
		Use:   "table",
		Short: "Show each node's share of a pool's keys",
		Long: "Table shows each node's share of a pool's keys, counting first homes. With --rows it prints one line per slot: its\n" +
			"number, then its homes, best first.",
		Example: "  roost table\n  roost table --rows --pool fn | awk '$2 == \"b\"'",
		Args:    arguments(0, 0),
	}
	o.register(cmd.Flags())
	o.registerPool(cmd, cmd.Flags())
	cmd.Flags().BoolVar(&rows, "rows", false, "print the homes of every slot")
	cmd.RunE = o.inPool(func(cmd *cobra.Command, c *client.Client, pool core.PoolID, _ []string) error {
		t, err := c.Table(cmd.Context(), pool, rows)
		if err != nil {
			return err
		}
		w := cmd.OutOrStdout()
		if o.output == "json" {
			return asJSON(w, t)
		}
		if rows {
			b := bufio.NewWriter(w)
			for slot, homes := range t.Rows {
				fmt.Fprintf(b, "%d", slot)
				for _, id := range homes {
					fmt.Fprintf(b, " %s", clean(string(id)))
				}
				b.WriteByte('\n')
			}
			if err := b.Flush(); err != nil {
				return fmt.Errorf("write: %w", err)
			}
			return nil
		}
		fmt.Fprintf(w, "pool %s, table version %s: %s, %s each, %s\n\n", t.Pool, t.Epoch, human.Count(t.Slots, "slot"), human.Count(t.Homes, "home"),
			human.Count(len(t.Pins), "pin"))
		var lines [][]string
		for _, s := range t.Shares {
			state := "open"
			if s.Closed {
				state = "closed: no new traffic"
			}
			lines = append(lines, []string{string(s.Node), weight(s.Weight), human.Thousands(s.Slots), fmt.Sprintf("%.1f %%", 100*float64(s.Slots)/float64(t.Slots)), state})
		}
		return table(w, []string{"NODE", "WEIGHT", "SLOTS", "SHARE", "STATE"}, lines)
	})
	return cmd
}
