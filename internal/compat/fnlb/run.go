package fnlb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/listen"
	"roost/internal/machine/upgrade"
	"roost/internal/serve"
	"roost/internal/store"
	"roost/internal/store/sqlstore"
)

// Run serves traffic and fnlb's API until ctx ends or an upgrade replaces the process. It handles
// the signals of the process, and logs to stderr.
func Run(ctx context.Context, f *Flags, version string, stderr io.Writer) (err error) {
	level := logrusLevel(os.Getenv("LOG_LEVEL"))
	signals := serve.NotifySignals() // SIGHUP must not terminate the process, although there is no file to reload
	defer signal.Stop(signals)
	serve.LimitMemory()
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
	f.State, err = config.ExpandHome(f.State)
	if err != nil {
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
	beside := extraAPIAddress(f, parent != nil)
	inherited, err := listen.Inherit()
	if err != nil {
		return err
	}

	dir, done, err := socketDirectory(f.State)
	if err != nil {
		return err
	}
	defer done()
	sockets := SocketsIn(dir, os.Getpid())
	cfg, err := loadConfig(f, sockets, beside, level, stderr)
	if err != nil {
		return err
	}
	wait := parent == nil // in an upgrade, fail at once so that the old process continues
	table, err := openTable(ctx, f.DB, wait, log)
	if err != nil {
		return fmt.Errorf("-db: %w", err)
	}
	if table == nil {
		return nil
	}
	defer func() { err = errors.Join(err, table.Close()) }()

	var b *serve.Balancer
	lb := New(Options{Table: table, Every: f.HC.Interval, Node: plainNode, Log: log,
		Listed: func(ctx context.Context, l core.Listing) error { return ignoreShutdown(b.List(ctx, l)) },
		Status: func() core.Status { return b.Status() }})
	nodes := f.Nodes
	if parent != nil {
		nodes = nil // an upgrade must not restore nodes that were deleted since the start
	}
	listing, err := lb.Begin(ctx, nodes)
	if err != nil {
		return err
	}
	if beside != "" && needsExtraPort(ctx, listing.Nodes) {
		beside = ""
		if cfg, err = loadConfig(f, sockets, beside, level, stderr); err != nil {
			return err
		}
	}
	own, err := Open(sockets.Own)
	if err != nil {
		return err
	}
	defer own.Close()
	rewrite, err := Open(sockets.Rewrite)
	if err != nil {
		return err
	}
	defer rewrite.Close()
	o := serve.Options{Version: version, LogTo: stderr, Listed: []core.Listing{listing}, Record: lb.Observe, Drain: f.Shutdown,
		Inherited: inherited, Parent: parent}
	o.DrainDelay = f.Delay
	if err := o.ResolveDrainDelay(f.DelayGiven); err != nil {
		return fmt.Errorf("-drain-delay: %w", err)
	}
	if !InMemory(f.DB) { // an upgrade would lose an in-memory table
		o.Program = &upgrade.Options{}
	}
	if b, err = serve.Open(cfg, o); errors.Is(err, syscall.EADDRINUSE) && beside != "" && parent == nil { // another process took the extra address
		beside = ""
		if cfg, err = loadConfig(f, sockets, beside, level, stderr); err == nil {
			b, err = serve.Open(cfg, o)
		}
	}
	if err != nil {
		return err
	}
	if f.MgmtListen == "" {
		log.Info("the API under /1/lb/ requires no token, and admits loopback and private clients; use -mgmt-listen to choose its address and admit all", "answers at", strings.TrimSpace(f.Listen+" "+beside))
	}

	// The internal servers outlive ctx, because draining requests may need them.
	inner, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	parts := []func() error{
		func() error { return lb.Run(inner) },
		func() error { return Serve(inner, own, lb.Handler(), log) },
		func() error { return Serve(inner, rewrite, Rewriter(sockets.Inner, lb.addresses, log), log) },
	}
	outer, stop := context.WithCancel(ctx)
	defer stop()
	ended := make(chan error, len(parts))
	for _, part := range parts {
		go func() {
			err := part()
			stop() // a failed part stops the balancer
			ended <- err
		}()
	}
	err = b.RunWithSignals(outer, signals)
	cancel()
	for range parts {
		err = errors.Join(err, <-ended)
	}
	return err
}

// extraAPIAddress returns the address at which the API listens in addition to the traffic port, or
// "" if there is none or it is in use. After an upgrade, the address is used only if the old
// process handed over its socket.
func extraAPIAddress(f *Flags, replaces bool) string {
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

// needsExtraPort reports whether a node on this machine has the port of extraAPIAddress. It may not be running yet.
func needsExtraPort(ctx context.Context, nodes []core.Node) bool {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	own := config.InterfaceIPs()
	isOwn := func(ip netip.Addr) bool {
		return ip.IsLoopback() || ip.IsUnspecified() || slices.Contains(own, ip.Unmap())
	}
	return slices.ContainsFunc(nodes, func(n core.Node) bool {
		host, isExtraPort := strings.CutSuffix(n.Addr, oldPort)
		if !isExtraPort {
			return false
		}
		ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", strings.Trim(host, "[]")) // an unknown name is another machine's
		return slices.ContainsFunc(ips, isOwn)
	})
}

// lookupTimeout bounds the delay of a start while the resolver fails.
const lookupTimeout = 2 * time.Second

// loadConfig builds the configuration from the flags. It writes errors to stderr under the names of
// the flags that caused them.
func loadConfig(f *Flags, sockets Sockets, beside, level string, stderr io.Writer) (*core.Config, error) {
	text, err := f.Config(sockets, beside, level)
	if err != nil {
		return nil, err
	}
	cfg, diags := config.Parse("flags", text)
	if !diags.Failed() {
		return cfg, nil
	}
	for i, g := range diags {
		if name := FlagOf(g.Path); name != "" {
			diags[i] = config.Diagnostic{Severity: g.Severity, Code: g.Code, Path: name, Message: g.Message, Fix: g.Fix}
		}
	}
	diags.Text(stderr)
	return nil, errors.New("invalid flags")
}

// socketDirectory creates a private directory for the internal sockets. It is below state, so that
// it survives an upgrade, or temporary if state is "off".
func socketDirectory(state string) (dir string, done func(), err error) {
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

// ignoreShutdown drops the error that a balancer returns for changes during a shutdown or after an
// upgrade.
func ignoreShutdown(err error) error {
	if e := (*core.ChangeError)(nil); errors.As(err, &e) && e.Code == core.CodeShuttingDown {
		return nil
	}
	return err
}

// plainNode parses an address from fnlb's table. It rejects names, weights and Unix sockets.
func plainNode(address string) (core.Node, error) {
	n, err := config.Node(address)
	if err == nil && (strings.ContainsAny(address, "=*") || strings.HasPrefix(n.Addr, "unix:")) {
		err = fmt.Errorf("invalid node %q: use host:port", address)
	}
	return n, err
}

// logrusLevel converts a value of fnlb's LOG_LEVEL to a Roost log level.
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

// openTable opens fnlb's table of nodes. If wait is set, it retries while the database is
// unreachable, and returns a nil table if ctx ends first.
func openTable(ctx context.Context, db string, wait bool, log *slog.Logger) (*sqlstore.LbNodes, error) {
	const logEvery = time.Minute
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for logged := (time.Time{}); ; {
		table, err := sqlstore.OpenLbNodes(ctx, db)
		if !wait || !store.IsTransient(err) {
			return table, err
		}
		if now := time.Now(); now.Sub(logged) >= logEvery {
			logged = now
			log.Warn("waiting for the database of nodes; no traffic is accepted until it is available", "error", err)
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return nil, nil
		}
	}
}
