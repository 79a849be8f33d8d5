package cli

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"time"

	"github.com/spf13/cobra"

	"roost/internal/machine/listen"
	"roost/internal/machine/systemd"
	"roost/internal/machine/upgrade"
	"roost/internal/serve"
)

func serveCommand() *cobra.Command {
	var s source
	o := serve.Options{Version: version()}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Balance traffic",
		Long: "Serve runs the balancer until SIGTERM, Ctrl-C or 'roost stop'. It then lets requests in flight finish; a second signal\n" +
			"aborts them.\n" +
			"After SIGTERM, /readyz fails at once, but new connections are accepted for a few more seconds: in Kubernetes for all\n" +
			"of --drain-delay, elsewhere only while clients keep coming.\n" +
			"SIGHUP reloads the configuration file; it is also reloaded when it changes. SIGUSR1 reopens the access log after\n" +
			"rotation.",
		Example: "  roost serve --listen :8080 --nodes a:9001,b:9002,c:9003\n" +
			"  roost serve --nodes a:9001,b:9002 --key header:X-Org --health /healthz\n" +
			"  roost serve --nodes a:9001,b:9002 --gossip-key gossip.key --join lb2.internal\n" +
			"  roost serve -c roost.yaml",
		Args: cobra.NoArgs,
	}
	s.register(cmd.Flags())
	cmd.Flags().DurationVar(&o.Drain, "drain", serve.DefaultDrain, "how long requests in flight may take to finish after SIGTERM; if not set, those of conversations may take 10m")
	cmd.Flags().DurationVar(&o.DrainDelay, "drain-delay", serve.DefaultDrainDelay, "the first part of --drain, in which new connections are still accepted")
	cmd.Flags().DurationVar(&o.UpgradeDrain, "upgrade-drain", serve.DefaultUpgradeDrain, "how long connections may stay with this process after an upgrade")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		for name, d := range map[string]time.Duration{"drain": o.Drain, "upgrade-drain": o.UpgradeDrain} {
			if d <= 0 {
				return usage("--%s: %v is not a positive duration; use for example 25s", name, d)
			}
		}
		if !cmd.Flags().Changed("drain") {
			o.ConversationDrain = serve.DefaultConversationDrain
		}
		if err := o.ResolveDrainDelay(cmd.Flags().Changed("drain-delay")); err != nil {
			return usage("--drain-delay: %w", err)
		}
		signals := serve.NotifySignals()
		defer signal.Stop(signals)
		defer serve.IgnoreSIGPIPE()()
		serve.LimitMemory()
		parent := upgrade.FromParent()
		err := s.serve(cmd, o, parent, signals)
		if err != nil && err.Error() != "" { // an empty message means diagnostics were already printed
			parent.Fail(err)
		}
		return err
	}
	return cmd
}

func (s *source) serve(cmd *cobra.Command, o serve.Options, parent *upgrade.Parent, signals <-chan os.Signal) error {
	inherited, err := listen.Inherit()
	if err != nil {
		return &failure{code: exitFail, err: fmt.Errorf("serve: %w", err)}
	}
	cfg, err := s.load(cmd.Flags(), cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	o.Load = s.read
	o.FromFlags = s.file == ""
	o.LogTo = cmd.ErrOrStderr()
	o.Inherited = inherited
	o.Parent = parent
	o.Program = &upgrade.Options{}
	if !serve.AwaitStore(cmd.Context(), cfg, o) {
		return nil
	}
	b, err := serve.Open(cfg, o)
	if err == nil {
		err = b.RunWithSignals(cmd.Context(), signals)
	}
	switch {
	case errors.Is(err, serve.ErrCut):
		return &failure{code: exitFail, err: err}
	case err != nil:
		return &failure{code: exitFail, err: fmt.Errorf("serve: %w%s", err, systemd.SandboxHint(err.Error()))}
	}
	return nil
}
