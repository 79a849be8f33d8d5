package cli

import (
	"github.com/spf13/cobra"

	"roost/internal/machine/systemd"
	"roost/internal/services/supervisor"
)

// superviseCommand returns the hidden command that runs the supervisor. A service manager or a
// balancer starts it.
func superviseCommand() *cobra.Command {
	o := supervisor.Options{Version: version()}
	cmd := &cobra.Command{
		Use:    "supervise",
		Short:  "Keep services running across restarts of the balancer",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if o.Socket == "" || o.State == "" {
				return usage("supervise needs --socket and --state")
			}
			if !o.WithBalancer { // systemd would log a warning for each notification from the balancer's child
				o.Ready = func() { systemd.Ready() } // no effect without systemd
				o.Stopping = func() { systemd.Postpone() }
			}
			if err := supervisor.Run(cmd.Context(), o); err != nil {
				return &failure{code: exitFail, err: err}
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&o.Socket, "socket", "", "socket that balancers connect to: services.sock in their state directory")
	cmd.Flags().StringVar(&o.State, "state", "", "directory for the output of programs: services in their state directory")
	cmd.Flags().BoolVar(&o.WithBalancer, "with-balancer", false, "the supervisor was started by a balancer, which also stops it")
	cmd.Flags().DurationVar(&o.Alone, "alone", 0, "exit after this time without a balancer (default: never)")
	return cmd
}
