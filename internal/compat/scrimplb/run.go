package scrimplb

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

	"golang.org/x/sys/unix"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/format/human"
	"roost/internal/serve"
)

// Flags holds the command-line flags of "roost scrimplb". Fill it by parsing its FlagSet.
type Flags struct {
	file, name, state      string
	enumerate              bool
	nginxTest, nginxReload string
}

// FlagSet returns a flag set that parses into f and prints nothing.
func (f *Flags) FlagSet() *flag.FlagSet {
	fs := flag.NewFlagSet("scrimplb", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	fs.StringVar(&f.file, "config-file", "./scrimp.json", "scrimplb's JSON `file`")
	fs.BoolVar(&f.enumerate, "enumerate-network", false, "log this machine's addresses first")
	fs.StringVar(&f.name, "name", "", "this member's `name` (default: the host name)")
	fs.StringVar(&f.state, "state", "", "a balancer's state `directory` (default: that of 'roost serve', or else roost-state beside the file)")
	fs.StringVar(&f.nginxTest, "nginx-test", "", "`command` that tests nginx's files (default: nginx -t, by sudo unless run as root)")
	fs.StringVar(&f.nginxReload, "nginx-reload", "", "`command` that reloads nginx (default: nginx -s reload, by sudo unless run as root)")
	return fs
}

// runner holds the state of one call of Run.
type runner struct {
	Flags
	version        string
	stdout, stderr io.Writer
	log            *slog.Logger
}

// Run runs a balancer or a backend, depending on the configuration file, until ctx ends. It handles
// the signals of the process, and logs to stderr.
func Run(ctx context.Context, flags Flags, version string, stdout, stderr io.Writer) error {
	r := &runner{Flags: flags, version: version, stdout: stdout, stderr: stderr, log: slog.New(slog.NewTextHandler(stderr, nil))}
	signals := serve.NotifySignals()
	defer signal.Stop(signals)
	defer serve.IgnoreSIGPIPE()()
	serve.LimitMemory()
	if r.enumerate {
		all, err := Addresses()
		if err != nil {
			return err
		}
		r.log.Info("this machine's addresses", "addresses", all)
	}
	f, err := r.load()
	if err != nil {
		return err
	}
	var keys []core.Secret
	if text := os.Getenv("ROOST_GOSSIP_KEY"); text != "" {
		if keys, err = config.GossipKeys([]byte(text)); err != nil {
			return fmt.Errorf("$ROOST_GOSSIP_KEY %w; 'roost keygen' generates a key", err)
		}
	}
	if r.name == "" {
		r.name, err = os.Hostname()
		if err != nil {
			return fmt.Errorf("-name is needed: %w", err)
		}
	}
	member, err := Listen(f, r.name, keys, r.log)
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

func (r *runner) load() (*File, error) {
	name, err := config.ExpandHome(r.file)
	if err != nil {
		return nil, fmt.Errorf("-config-file: %w", err)
	}
	r.file = name
	f, err := Load(name)
	if err != nil {
		return nil, err
	}
	for _, warning := range f.Warnings {
		r.log.Warn(warning)
	}
	return f, nil
}

func (r *runner) backend(ctx context.Context, member *Member, signals <-chan os.Signal) {
	var wg sync.WaitGroup
	defer wg.Wait()
	running, stop := context.WithCancel(context.WithoutCancel(ctx)) // the member stops only after this loop has ended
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
			r.log.Error("failed to reload the applications; keeping the previous ones", "error", err)
		} else {
			r.log.Info("reloaded the applications", "applications", len(f.Applications))
		}
	}
}

func (r *runner) balancer(ctx context.Context, member *Member, signals <-chan os.Signal) error {
	state, remove, err := r.stateDirectory()
	if err != nil {
		return fmt.Errorf("-state: %w", err)
	}
	defer remove()
	var b *serve.Balancer
	o := Options{State: state, Test: r.nginxTest, Reload: r.nginxReload, Stdout: r.stdout}
	o.Status = func() core.Status { return b.Status() }
	o.List = func(ctx context.Context, l core.Listing) error { return b.List(ctx, l) }
	o.Configure = func(ctx context.Context) error {
		if reload := b.Reload(ctx, serve.ByFile, false); !reload.OK {
			return errors.New(human.Mistake(&reload.Errors[0]))
		}
		return nil
	}
	lb, err := NewBalancer(member, o)
	if err != nil {
		return err
	}
	cfg, _, err := lb.Load(nil)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	b, err = serve.Open(cfg, serve.Options{Version: r.version, LogTo: r.stderr, Load: lb.Load, SourcesReady: lb.HasServed, Describe: lb.Describe,
		Listening: func([]core.ListenerStatus) {
			r.log.Info("'roost status --socket " + cfg.Admin.Socket + "' shows this balancer")
			wg.Go(func() { member.Run(ctx) })
			wg.Go(func() { lb.Run(ctx) })
		}})
	if err != nil {
		return err
	}
	return b.RunWithSignals(ctx, signals)
}

// stateDirectory finds a writable directory for state. It falls back to the directory of the
// configuration file, because the user that scrimplb's package creates owns that directory and has
// no home.
func (r *runner) stateDirectory() (dir string, remove func(), err error) {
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
	if r.state != "" {
		use(r.state)
		return dir, func() {}, err
	}
	if usual := config.DefaultState(); (usual != "" && use(usual)) || use(filepath.Join(filepath.Dir(r.file), "roost-state")) {
		return dir, func() {}, nil
	}
	r.log.Warn("no state directory, so weights and drains are lost when this process exits; set one with -state")
	dir, err = os.MkdirTemp("", "scrimplb-")
	return dir, func() { os.RemoveAll(dir) }, err
}
