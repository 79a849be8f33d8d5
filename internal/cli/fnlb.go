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
	"strconv"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"roost"
	"roost/internal/compat/fnlb"
	"roost/internal/config"
	"roost/internal/machine/listen"
	"roost/internal/machine/upgrade"
	"roost/internal/serve"
)

// calledAs is the command that the program's own name stands for: fnlb or scrimplb.
func calledAs(name string, args []string) []string {
	name = strings.TrimSuffix(filepath.Base(name), ".exe")
	if (name == "fnlb" || name == "scrimplb") && (len(args) == 0 || args[0] != name) {
		return append([]string{name}, args...)
	}
	return args
}

func fnlbCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "fnlb [flags]",
		Short: "Balance fn servers, with fnlb's flags and API",
		Long: "Fnlb replaces fnproject's load balancer, with the same flags, /1/lb/nodes, /1/lb/stats, /1/lb/dash and table of nodes.\n" +
			"The binary does the same when it is named fnlb.",
		DisableFlagParsing: true, // they are Go's, with one dash
		RunE: func(cmd *cobra.Command, args []string) error {
			f, err := fnlb.Parse(args, os.Getenv, cmd.OutOrStdout())
			if errors.Is(err, flag.ErrHelp) {
				return nil
			}
			if err != nil {
				return usage("fnlb: %w; 'fnlb -h' lists the flags", err)
			}
			if err := runFnlb(cmd.Context(), &f, cmd.ErrOrStderr()); err != nil {
				return &failure{code: exitFail, err: fmt.Errorf("fnlb: %w", err)}
			}
			return nil
		},
	}
}

func runFnlb(ctx context.Context, f *fnlb.Flags, stderr io.Writer) (err error) {
	level := logrusLevel(os.Getenv("LOG_LEVEL"))
	signals := listenToSignals() // SIGHUP must not end it; there is no file to read again, and the log says so
	defer signal.Stop(signals)
	boundMemory()
	var threshold slog.Level
	if err := threshold.UnmarshalText([]byte(level)); err != nil {
		return fmt.Errorf("LOG_LEVEL: %w", err)
	}
	log := slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: threshold}))
	for _, name := range f.Ignored {
		log.Warn("this flag has no effect", "flag", name)
	}
	for _, name := range f.Repeated {
		log.Warn("this flag is given more than once; the last one counts", "flag", name)
	}
	if f.State, err = config.ExpandHome(f.State); err != nil {
		return fmt.Errorf("-state: %w", err)
	}
	if path, ok := strings.CutPrefix(f.DB, "sqlite3://~"); ok {
		if path, err = config.ExpandHome("~" + path); err != nil {
			return fmt.Errorf("-db: %w", err)
		}
		f.DB = "sqlite3://" + path
	}
	parent := upgrade.FromParent()
	defer func() {
		if err != nil {
			parent.Fail(err)
		}
	}()
	beside := besideTraffic(f, parent != nil)
	inherited, err := listen.Inherit()
	if err != nil {
		return err
	}

	dir, done, err := ownDirectory(f.State)
	if err != nil {
		return err
	}
	defer done()
	sockets := fnlb.SocketsIn(dir, os.Getpid())
	cfg, err := fnlbConfig(f, sockets, beside, level, stderr)
	if err != nil {
		return err
	}
	wait := parent == nil // else the process before goes on when this one fails
	table, err := openTable(ctx, f.DB, wait, log)
	if err != nil {
		return fmt.Errorf("-db: %w", err)
	}
	if table == nil {
		return nil
	}
	defer func() { err = errors.Join(err, table.Close()) }()

	var b *serve.Balancer
	lb := fnlb.New(fnlb.Options{Table: table, Every: f.HC.Interval, Node: plainNode, Log: log,
		Listed: func(ctx context.Context, l roost.Listing) error { return unlessEnding(b.List(ctx, l)) },
		Status: func() roost.Status { return b.Status() }})
	nodes := f.Nodes
	if parent != nil {
		nodes = nil // an upgrade is no start: what was deleted since then stays deleted
	}
	listing, err := lb.Begin(ctx, nodes)
	if err != nil {
		return err
	}
	own, err := fnlb.Open(sockets.Own)
	if err != nil {
		return err
	}
	defer own.Close()
	rewrite, err := fnlb.Open(sockets.Rewrite)
	if err != nil {
		return err
	}
	defer rewrite.Close()
	o := serve.Options{Version: version(), LogTo: stderr, Listed: []roost.Listing{listing}, Record: lb.Observe, Drain: f.Shutdown,
		Inherited: inherited, Parent: parent}
	o.DrainDelay = f.Delay
	if err := delayDrain(&o, f.DelayGiven); err != nil {
		return fmt.Errorf("-drain-delay: %w", err)
	}
	if !fnlb.InMemory(f.DB) { // else the new process would not know the nodes that this one was told
		o.Program = &upgrade.Options{}
	}
	if b, err = serve.Open(cfg, o); errors.Is(err, syscall.EADDRINUSE) && beside != "" && parent == nil { // another fnlb was faster
		beside = ""
		if cfg, err = fnlbConfig(f, sockets, beside, level, stderr); err == nil {
			b, err = serve.Open(cfg, o)
		}
	}
	if err != nil {
		return err
	}
	if f.Beside() != "" {
		log.Info("the API under /1/lb/ asks for no token; -mgmt-listen gives it an address of its own", "answers at", strings.TrimSpace(f.Listen+" "+beside))
	}

	// What answers beside traffic outlives ctx: requests that drain may need it.
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	parts := []func() error{
		func() error { return lb.Run(inner) },
		func() error { return fnlb.Serve(inner, own, lb.Handler(), log) },
		func() error { return fnlb.Serve(inner, rewrite, fnlb.Rewriter(sockets.Inner, log), log) },
	}
	outer, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, len(parts))
	for _, part := range parts {
		go func() {
			err := part()
			stop() // one that breaks ends all
			ended <- err
		}()
	}
	err = steer(outer, b, signals)
	cancel()
	for range parts {
		err = errors.Join(err, <-ended)
	}
	return err
}

// besideTraffic is where fnlb's API answers beside the traffic's port, or "". A process that replaces another keeps what that has.
func besideTraffic(f *fnlb.Flags, replaces bool) string {
	address := f.Beside()
	if address == "" {
		return ""
	}
	if replaces {
		if !strings.Contains(os.Getenv(listen.Variable), strconv.Quote(address)) {
			return ""
		}
		return address
	}
	ln, err := listen.Open(address)
	if err != nil {
		return ""
	}
	ln.Close()
	return address
}

// fnlbConfig makes the configuration behind the flags. What is wrong with it is shown as of the flag.
func fnlbConfig(f *fnlb.Flags, sockets fnlb.Sockets, beside, level string, stderr io.Writer) (*roost.Config, error) {
	text, err := f.Config(sockets, beside, level)
	if err != nil {
		return nil, err
	}
	cfg, diags := config.Parse("flags", text)
	if !diags.Failed() {
		return cfg, nil
	}
	for i, g := range diags {
		if name := fnlb.FlagOf(g.Path); name != "" {
			diags[i] = config.Diagnostic{Severity: g.Severity, Code: g.Code, Path: name, Message: g.Message, Fix: g.Fix}
		}
	}
	diags.Text(stderr)
	return nil, errors.New("the flags cannot be used")
}

// ownDirectory makes the directory for sockets by which the process talks to itself, readable by us alone: below state, so
// that an upgrade finds it again, else a temporary one.
func ownDirectory(state string) (dir string, done func(), err error) {
	if state == "off" {
		if dir, err = os.MkdirTemp("", "fnlb-"); err != nil {
			return "", nil, fmt.Errorf("make a directory for sockets: %w", err)
		}
		return dir, func() { os.RemoveAll(dir) }, nil
	}
	if dir, err = filepath.Abs(filepath.Join(state, "fnlb")); err == nil {
		err = os.MkdirAll(dir, 0o700)
	}
	if err != nil {
		return "", nil, fmt.Errorf("make a directory for sockets: %w", err)
	}
	return dir, func() {}, nil
}

// unlessEnding leaves out that a balancer takes no changes while it ends, or was replaced: that is no fault of the table.
func unlessEnding(err error) error {
	if e := (*roost.ChangeError)(nil); errors.As(err, &e) && e.Code == roost.CodeEnding {
		return nil
	}
	return err
}

// plainNode reads an address of fnlb's table: no name and no weight of ours stand in it.
func plainNode(address string) (roost.Node, error) {
	n, err := config.Node(address)
	if err == nil && (strings.ContainsAny(address, "=*") || strings.HasPrefix(n.Addr, "unix:")) {
		err = fmt.Errorf("read node %q: write host:port", address)
	}
	return n, err
}

// logrusLevel turns a level as fnlb's LOG_LEVEL has it into one of ours.
func logrusLevel(text string) string {
	switch strings.ToLower(text) {
	case "trace", "debug":
		return "debug"
	case "warn", "warning":
		return "warn"
	case "error", "fatal", "panic":
		return "error"
	}
	return "info"
}
