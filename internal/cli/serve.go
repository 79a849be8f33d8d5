package cli

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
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
		Use:   "serve [FILE]",
		Short: "Balance traffic",
		Long: "Serve runs the balancer until SIGTERM, Ctrl-C or 'roost stop'. It then lets requests in flight finish; a second signal\n" +
			"aborts them.\n" +
			"After SIGTERM, /readyz fails at once, but new connections are accepted for a few more seconds: in Kubernetes for all\n" +
			"of --drain-delay, elsewhere only while clients keep coming.\n" +
			"SIGHUP reloads the configuration file; it is also reloaded when it changes. SIGUSR1 reopens the access log after\n" +
			"rotation.\n" +
			"The configuration is FILE, the file given with -c, or the flags. With none of them it is ./roost.yaml.",
		Example: "  roost serve --listen :8080 --nodes a:9001,b:9002,c:9003\n" +
			"  roost serve --nodes a:9001,b:9002 --key header:X-Org --keeps sessions --health /healthz\n" +
			"  roost serve --nodes a:9001,b:9002 --gossip-key gossip.key --join lb2.internal\n" +
			"  roost serve roost.yaml",
		Args: serveArguments,
	}
	s.register(cmd.Flags())
	cmd.Flags().DurationVar(&o.Drain, "drain", serve.DefaultDrain, "how long requests in flight may take to finish after SIGTERM; if not set, those of conversations may take 10m")
	cmd.Flags().DurationVar(&o.DrainDelay, "drain-delay", serve.DefaultDrainDelay, "the first part of --drain, in which new connections are still accepted")
	cmd.Flags().DurationVar(&o.UpgradeDrain, "upgrade-drain", serve.DefaultUpgradeDrain, "how long connections may stay with this process after an upgrade")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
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
		if err := s.takeFile(args); err != nil {
			return err
		}
		if s.file == "" && !configured(cmd.Flags()) && useDefaultFile(cmd, "no configuration is given") {
			s.file = defaultFile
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

// serveArguments accepts one file. Next to flags that configure the balancer, an argument that is no
// file is more likely a part of a list that a space has split.
func serveArguments(cmd *cobra.Command, args []string) error {
	for _, arg := range args {
		if err := checkDash(arg); err != nil {
			return usage("%w", err)
		}
		if configured(cmd.Flags()) && !isFile(arg) {
			return usage("%q is neither a flag nor a file; separate list items with commas, without spaces", arg)
		}
	}
	if len(args) == 1 && strings.Contains(args[0], ":") && !isFile(args[0]) {
		return usage("there is no file %q; give nodes with --nodes, and the address to listen on with --listen", args[0])
	}
	return arguments(0, 1)(cmd, args)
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
	for {
		isThere, hasWaited := serve.AwaitStore(cmd.Context(), cfg, o)
		if !isThere {
			return nil
		}
		if !hasWaited {
			break
		}
		// No reload was possible meanwhile, so the file may have changed.
		awaited := cfg.Store
		if cfg, err = s.load(cmd.Flags(), cmd.ErrOrStderr()); err != nil {
			return err
		}
		if cfg.Store == awaited {
			break
		}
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
