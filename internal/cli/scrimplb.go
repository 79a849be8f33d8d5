package cli

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"roost"
	"roost/internal/compat/scrimplb"
	"roost/internal/config"
	"roost/internal/serve"
)

// scrimplbRun is one run of 'roost scrimplb'.
type scrimplbRun struct {
	file, name string
	enumerate  bool
	options    scrimplb.Options
	stderr     io.Writer
	log        *slog.Logger
}

func scrimplbCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "scrimplb [flags]",
		Short: "Keep nginx up to date, with scrimplb's files and gossip",
		Long: "Scrimplb replaces scrimplb on balancers and backends, one machine at a time. The binary does the same when it is named\n" +
			"scrimplb. Gossip is unencrypted until $ROOST_GOSSIP_KEY is set.",
		DisableFlagParsing: true, // they are Go's, with one dash
		RunE: func(cmd *cobra.Command, args []string) error {
			r := scrimplbRun{stderr: cmd.ErrOrStderr(), log: slog.New(slog.NewTextHandler(cmd.ErrOrStderr(), nil))}
			r.options.Stdout = cmd.OutOrStdout()
			fs := r.flags()
			switch err := fs.Parse(args); {
			case errors.Is(err, flag.ErrHelp):
				fmt.Fprintf(cmd.OutOrStdout(), "%s\n\nUsage:\n  %s\n\nFlags:\n", cmd.Long, cmd.UseLine())
				fs.SetOutput(cmd.OutOrStdout())
				fs.PrintDefaults()
				return nil
			case err != nil:
				return usage("scrimplb: %w; 'scrimplb -h' lists the flags", err)
			case fs.NArg() > 0:
				return usage("scrimplb: %q is not a flag; a file follows -config-file, and commands such as status are those of 'roost'", fs.Arg(0))
			}
			if err := r.run(cmd.Context()); err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("scrimplb: %w", err)}
			}
			return nil
		},
	}
}

func (r *scrimplbRun) flags() *flag.FlagSet {
	fs := flag.NewFlagSet("scrimplb", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.StringVar(&r.file, "config-file", "./scrimp.json", "scrimplb's JSON `file`")
	fs.BoolVar(&r.enumerate, "enumerate-network", false, "log this machine's addresses first")
	fs.StringVar(&r.name, "name", "", "this member's `name` (default: the host name)")
	fs.StringVar(&r.options.State, "state", "", "a balancer's own `directory` (default: that of 'roost serve', or else roost-state beside the file)")
	fs.StringVar(&r.options.Test, "nginx-test", "", "`command` that tests nginx's files (default: nginx -t, by sudo unless run as root)")
	fs.StringVar(&r.options.Reload, "nginx-reload", "", "`command` that reloads nginx (default: nginx -s reload, by sudo unless run as root)")
	return fs
}

func (r *scrimplbRun) run(ctx context.Context) error {
	signals := listenToSignals()
	defer signal.Stop(signals)
	defer outliveReaders()()
	boundMemory()
	if r.enumerate {
		all, err := scrimplb.Addresses()
		if err != nil {
			return err
		}
		r.log.Info("this machine's addresses", "addresses", all)
	}
	f, err := r.load()
	if err != nil {
		return err
	}
	var keys []roost.Secret
	if text := os.Getenv("ROOST_GOSSIP_KEY"); text != "" {
		if keys, err = config.GossipKeys([]byte(text)); err != nil {
			return fmt.Errorf("$ROOST_GOSSIP_KEY %w; 'roost keygen' makes one", err)
		}
	}
	if r.name == "" {
		if r.name, err = os.Hostname(); err != nil {
			return fmt.Errorf("-name is needed: %w", err)
		}
	}
	member, err := scrimplb.Listen(f, r.name, keys, r.log)
	if err != nil {
		return err
	}
	defer member.Close()
	if f.LB {
		return r.balancer(ctx, member, signals)
	}
	r.backend(ctx, member, signals)
	return nil
}

func (r *scrimplbRun) load() (*scrimplb.File, error) {
	name, err := config.ExpandHome(r.file)
	if err != nil {
		return nil, fmt.Errorf("-config-file: %w", err)
	}
	r.file = name
	f, err := scrimplb.Load(name)
	if err != nil {
		return nil, err
	}
	for _, warning := range f.Warnings {
		r.log.Warn(warning)
	}
	return f, nil
}

func (r *scrimplbRun) backend(ctx context.Context, member *scrimplb.Member, signals <-chan os.Signal) {
	var wg sync.WaitGroup
	defer wg.Wait()
	running, stop := context.WithCancel(context.WithoutCancel(ctx)) // its last word comes after ours
	defer stop()
	wg.Go(func() { member.Run(running) })
	for {
		select {
		case <-ctx.Done():
			return
		case s := <-signals:
			if s != syscall.SIGHUP {
				continue
			}
		}
		f, err := r.load()
		if err == nil {
			err = member.Announce(f.Applications)
		}
		if err != nil {
			r.log.Error("the applications stay as they were", "error", err)
		} else {
			r.log.Info("the applications were read again", "applications", len(f.Applications))
		}
	}
}

func (r *scrimplbRun) balancer(ctx context.Context, member *scrimplb.Member, signals <-chan os.Signal) error {
	state, remove, err := r.stateDirectory()
	if err != nil {
		return fmt.Errorf("-state: %w", err)
	}
	defer remove()
	var b *serve.Balancer
	o := r.options
	o.State = state
	o.Status = func() roost.Status { return b.Status() }
	o.List = func(ctx context.Context, l roost.Listing) error { return b.List(ctx, l) }
	o.Configure = func(ctx context.Context) error {
		if reload := b.Reload(ctx, serve.ByFile, false); !reload.OK {
			return errors.New(mistake(&reload.Errors[0]))
		}
		return nil
	}
	lb, err := scrimplb.NewBalancer(member, o)
	if err != nil {
		return err
	}
	cfg, _, err := lb.Load()
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	b, err = serve.Open(cfg, serve.Options{Version: version(), LogTo: r.stderr, Load: lb.Load, Heard: lb.Heard, Describe: lb.Describe,
		Listening: func([]roost.ListenerStatus) {
			r.log.Info("'roost status --socket " + cfg.Admin.Socket + "' shows this balancer")
			wg.Go(func() { member.Run(ctx) })
			wg.Go(func() { lb.Run(ctx) })
		}})
	if err != nil {
		return err
	}
	return steer(ctx, b, signals)
}

// stateDirectory finds a place that can be written. The user of scrimplb's package has no home, and owns the directory of the file.
func (r *scrimplbRun) stateDirectory() (dir string, remove func(), err error) {
	use := func(path string) bool {
		if dir, err = config.ExpandHome(path); err == nil {
			dir, err = filepath.Abs(dir)
		}
		if err == nil {
			err = os.MkdirAll(dir, 0o700)
		}
		if err == nil {
			err = unix.Access(dir, unix.W_OK)
		}
		return err == nil
	}
	if r.options.State != "" {
		use(r.options.State)
		return dir, func() {}, err
	}
	if usual := config.DefaultState(); usual != "" && use(usual) || use(filepath.Join(filepath.Dir(r.file), "roost-state")) {
		return dir, func() {}, nil
	}
	r.log.Warn("there is no directory for state, so weights and drains end with this process; -state names one")
	dir, err = os.MkdirTemp("", "scrimplb-")
	return dir, func() { os.RemoveAll(dir) }, err
}
