package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"roost/internal/cli/demo"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/serve"
)

func demoCommand() *cobra.Command {
	o := demo.Options{Balance: balance}
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Compare cold starts under Roost and round robin, with one node killed midway",
		Long: "Demo runs a balancer and five function nodes in this process, and sends them real HTTP requests. Five more nodes get\n" +
			"the same load by round robin. The first call of a function on a node is a slow cold start. Midway one node is killed,\n" +
			"and later one function suddenly becomes hot. It runs until Ctrl-C, or for the time given with --for.",
		Args: cobra.NoArgs,
	}
	cmd.Flags().DurationVar(&o.For, "for", 0, "how long to run (default: until Ctrl-C)")
	cmd.Flags().Float64Var(&o.Rate, "rate", 400, fmt.Sprintf("calls per second on each side, at most %d", demo.MaxRate))
	cmd.Flags().Uint64Var(&o.Seed, "seed", 1, "random seed of the load; the same seed gives the same calls")
	cmd.Flags().BoolVar(&o.Plain, "plain", false, "print one line per second, even on a terminal")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if o.For < 0 {
			return usage("--for: %v is not a valid duration; use for example 20s", o.For)
		}
		if !(o.Rate > 0 && o.Rate <= demo.MaxRate) { // negated to reject NaN
			return usage("--rate: %v is out of range; it must be above 0 and at most %d calls per second", o.Rate, demo.MaxRate)
		}
		o.Out = cmd.OutOrStdout()
		if _, err := demo.Run(cmd.Context(), o); err != nil {
			return &failure{code: exitFail, err: fmt.Errorf("demo: %w", err)}
		}
		return nil
	}
	return cmd
}

// balance runs a real balancer for the demo, configured as if by flags.
func balance(ctx context.Context, nodes []demo.Node, listening func(addr string)) error {
	f := config.Flags{Listen: []string{"127.0.0.1:0"}, State: "off", Admin: "off", Socket: "off"}
	for _, n := range nodes {
		f.Nodes = append(f.Nodes, n.Name+"="+n.Addr)
	}
	cfg, diags := config.FromFlags(f)
	if diags.Failed() {
		var text bytes.Buffer
		diags.Text(&text)
		return errors.New(text.String())
	}
	return serve.Run(ctx, cfg, serve.Options{Version: version(), Listening: func(ls []core.ListenerStatus) { listening(ls[0].Address) }})
}
