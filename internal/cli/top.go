package cli

import (
	"errors"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"roost/internal/admin/client"
	"roost/internal/cli/top"
)

func topCommand() *cobra.Command {
	var o online
	var opts top.Options
	cmd := &cobra.Command{
		Use:   "top [POOL|SERVICE]",
		Short: "Watch the balancer live; drain nodes and pin keys",
		Long: "Top shows the balancer's problems and traffic, every second. With several pools or with services, it starts with an\n" +
			"overview, in which Enter opens a pool or service. A pool shows its nodes, its busiest keys or largest groups, and how\n" +
			"many requests came home (reached a node that recently served their key).\n" +
			"Rates cover the last ten seconds, and only this balancer. Beyond about 20,000 keys, figures are estimates (~).\n" +
			"Every change shows a preview and needs confirmation; ? lists the keys. NO_COLOR switches colours off.\n" +
			"A pipe or a file gets one plain frame. Without a name, -o json prints the view of the busiest pool.",
		Example:           "  roost top\n  roost top functions --read-only\n  roost top -o json | jq .totals.came_home",
		Args:              arguments(0, 1),
		ValidArgsFunction: o.completePoolOrService,
	}
	o.register(cmd.Flags())
	cmd.Flags().BoolVar(&opts.ReadOnly, "read-only", false, "disable changes")
	cmd.Flags().DurationVar(&opts.RetryFor, "retry-for", 10*time.Second, "how long to wait for a balancer that stopped answering")
	cmd.RunE = o.run(func(cmd *cobra.Command, c *client.Client, args []string) error {
		if opts.RetryFor < 0 {
			return usage("--retry-for: %v is not a valid duration; use for example 5m", opts.RetryFor)
		}
		var name string
		if len(args) > 0 {
			name = args[0]
		}
		first := top.First
		if o.output == "json" {
			first = top.Named
		}
		v, err := first(cmd.Context(), c, name)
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

func (o *online) completePoolOrService(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	pools, directive := o.completePool(cmd, args, typed)
	services, _ := o.completeService(cmd, args, typed)
	return append(pools, services...), directive
}

// isScreen reports whether w is a terminal that supports cursor movement.
func isScreen(w io.Writer) bool {
	f, ok := fileOf(w)
	return ok && term.IsTerminal(int(f.Fd())) && os.Getenv("TERM") != "dumb"
}
