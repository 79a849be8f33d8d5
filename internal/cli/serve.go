package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"roost"
	"roost/internal/config"
	"roost/internal/machine/listen"
	"roost/internal/machine/upgrade"
	"roost/internal/serve"
)

func serveCommand() *cobra.Command {
	var s source
	o := serve.Options{Version: version()}
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Balance traffic",
		Long: "Serve runs the balancer until SIGTERM or Ctrl-C. It then lets requests in flight finish; a second signal aborts them.\n" +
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
	cmd.Flags().DurationVar(&o.Drain, "drain", serve.DefaultDrain, "how long requests in flight may take to end after SIGTERM")
	cmd.Flags().DurationVar(&o.DrainDelay, "drain-delay", serve.DefaultDrainDelay, "the first part of --drain, in which new connections are still accepted")
	cmd.Flags().DurationVar(&o.UpgradeDrain, "upgrade-drain", serve.DefaultUpgradeDrain, "how long connections may stay with this process after an upgrade")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		for name, d := range map[string]time.Duration{"drain": o.Drain, "upgrade-drain": o.UpgradeDrain} {
			if d <= 0 {
				return usage("--%s: %v is not a time to wait; write for example 25s", name, d)
			}
		}
		if err := delayDrain(&o, cmd.Flags().Changed("drain-delay")); err != nil {
			return usage("--drain-delay: %w", err)
		}
		signals := listenToSignals()
		defer signal.Stop(signals)
		defer outliveReaders()()
		boundMemory()
		parent := upgrade.FromParent()
		err := s.serve(cmd, o, parent, signals)
		if err != nil && err.Error() != "" { // else the diagnostics on standard error say it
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
	if s.file != "" {
		o.Load = func() (*roost.Config, config.Diagnostics, error) { return config.Load(s.file) }
	}
	o.LogTo, o.Inherited, o.Parent, o.Program = cmd.ErrOrStderr(), inherited, parent, &upgrade.Options{}
	if !serve.AwaitStore(cmd.Context(), cfg, o) {
		return nil
	}
	b, err := serve.Open(cfg, o)
	if err == nil {
		err = steer(cmd.Context(), b, signals)
	}
	switch {
	case errors.Is(err, serve.ErrCut):
		return &failure{code: exitFail, err: err}
	case err != nil:
		return &failure{code: exitFail, err: fmt.Errorf("serve: %w", err)}
	}
	return nil
}

// listenToSignals takes the signals that mean something to a balancer; it is called before anything that takes time, because
// SIGHUP would end the program.
func listenToSignals() chan os.Signal {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1)
	return signals
}

// outliveReaders keeps what serves alive when whoever read its standard output or error has gone: lines are lost then, and
// traffic goes on. Without it SIGPIPE ends the program, as it should end one that was asked something.
func outliveReaders() (stop func()) {
	gone := make(chan os.Signal, 1) // the failed write says it all
	signal.Notify(gone, syscall.SIGPIPE)
	return func() { signal.Stop(gone) }
}

// delayDrain says how the time counts in which a balancer that ends still takes new connections. One that was given is the time that
// somebody needs, and counts in full, as ours does in Kubernetes, which sends clients on for some seconds, whether or not any came
// just now. Elsewhere nobody shall wait for clients that do not come.
func delayDrain(o *serve.Options, given bool) error {
	if given {
		if o.DrainDelay < 0 || o.DrainDelay >= o.Drain {
			return fmt.Errorf("%v must leave some of the %v that a drain may take", o.DrainDelay, o.Drain)
		}
		return nil
	}
	o.DrainDelay = min(serve.DefaultDrainDelay, o.Drain/2)
	o.DelayWhileBusy = os.Getenv("KUBERNETES_SERVICE_HOST") == ""
	return nil
}

// sameSignal is how far apart a signal can arrive twice: timeout(1) and npm also pass on what the terminal has sent to all.
const sameSignal = 100 * time.Millisecond

// steer runs b until ctx ends, and does what signals say. The first one that ends the program ends ctx, in main; the second
// is a hurry, and a third is the system's to handle. After Ctrl-C somebody waits.
func steer(ctx context.Context, b *serve.Balancer, signals <-chan os.Signal) error {
	running, ended := context.WithCancel(context.WithoutCancel(ctx))
	var wg sync.WaitGroup
	wg.Go(func() {
		var last os.Signal
		var came time.Time
		for ends := 0; ; {
			var s os.Signal
			select {
			case <-running.Done():
				return
			case s = <-signals:
			}
			switch s {
			case syscall.SIGHUP:
				b.Reload(running, serve.BySignal, false)
			case syscall.SIGUSR1:
				b.ReopenLogs()
			default:
				if s == os.Interrupt {
					b.SkipDelay()
				}
				if s == last && time.Since(came) < sameSignal {
					continue
				}
				last, came = s, time.Now()
				if ends++; ends == 2 {
					signal.Reset(os.Interrupt, syscall.SIGTERM)
					b.Hurry()
				}
			}
		}
	})
	err := b.Run(ctx)
	ended()
	wg.Wait()
	return err
}
