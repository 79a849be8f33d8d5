package cli

import (
	"context"
	"sync"

	"github.com/spf13/cobra"

	"roost/internal/machine/systemd"
	"roost/internal/services"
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
			if !o.WithBalancer { // otherwise the balancer does all this
				o.Ready = func() { systemd.Ready() } // no effect without systemd
				defer assistStop(cmd.Context(), o.Socket)()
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

// assistStop gives programs their time and their dependencies once stopping is done, because the balancer may have exited
// by then. It does so until end is called.
func assistStop(stopping context.Context, socket string) (end func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		select {
		case <-stopping.Done():
			running.Go(func() { services.KeepForwarding(ctx, socket) })
			systemd.PostponeUntil(ctx)
		case <-ctx.Done():
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}
