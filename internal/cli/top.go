package cli

import (
	"errors"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/admin/client"
	"roost/internal/cli/top"
)

func topCommand() *cobra.Command {
	var o online
	var opts top.Options
	cmd := &cobra.Command{
		Use:   "top [POOL]",
		Short: "Watch a pool live; drain nodes and pin keys",
		Long: "Top shows, every second, how many requests came home (reached a node that recently served their key), every node, the\n" +
			"busiest keys, and recent moves. Without POOL it shows the busiest pool.\n" +
			"Every change shows a preview and needs confirmation; ? lists the keys. NO_COLOR switches colours off.\n" +
			"A pipe or a file gets one plain frame.",
		Example:           "  roost top\n  roost top functions --read-only\n  roost top -o json | jq .totals.came_home",
		Args:              arguments(0, 1),
		ValidArgsFunction: o.completePool,
	}
	o.register(cmd.Flags())
	cmd.Flags().BoolVar(&opts.ReadOnly, "read-only", false, "disable changes")
	cmd.Flags().DurationVar(&opts.RetryFor, "retry-for", 10*time.Second, "how long to wait for a balancer that stopped answering")
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
		if opts.RetryFor < 0 {
			return usage("--retry-for: %v is not a valid duration; use for example 5m", opts.RetryFor)
		}
		var pool roost.PoolID
		if len(args) > 0 {
			pool = roost.PoolID(args[0])
		}
		v, err := c.View(cmd.Context(), api.Screen{Pool: pool})
		switch out := cmd.OutOrStdout(); {
		case err != nil:
			return err
		case o.output == "json":
			return asJSON(out, v)
		case !isScreen(out):
			return top.Print(out, v)
		}
		opts.Colour = os.Getenv("NO_COLOR") == ""
		if err = top.Run(cmd.Context(), c, v, opts); errors.Is(err, top.ErrGone) {
			return &failure{exitUnreachable, err}
		}
		return err
	})
	return cmd
}

// isScreen reports whether w is a terminal that supports cursor movement.
func isScreen(w io.Writer) bool {
	f, ok := w.(*os.File)
	return ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb"
}
