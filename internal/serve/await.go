package serve

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"roost/internal/admin"
	"roost/internal/admin/api"
	"roost/internal/admin/logging"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/listen"
	"roost/internal/machine/systemd"
	"roost/internal/serve/persist"
)

var errAwaitingStore = errors.New("waiting for the shared database")

// AwaitStore waits until the shared database is reachable, unless this balancer has a local copy to
// start from. The configuration file alone is not enough: it lacks operators' edits and the tables
// that the other balancers use.
//
// Meanwhile client connections are refused, so that an upstream load balancer sends them elsewhere.
// The admin listener reports that the process is alive and why it is not ready.
//
// there is false if ctx is done or an operator stops the balancer first. Otherwise call Open next, which
// reports any other problems. If waited is true, read the configuration again before that.
func AwaitStore(ctx context.Context, cfg *core.Config, o Options) (there, waited bool) {
	if o.Parent != nil {
		return true, false // in an upgrade, the old process keeps serving if this one fails
	}
	log := slog.New(logging.New(o.LogTo, cfg.Log))
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	listeners := newGroup(make(chan error, 1))
	defer listeners.end()
	open := sync.OnceFunc(func() { openWaitingAdmin(listeners, cfg, o, log, stop) })
	notify := func(state string) {
		if err := systemd.Notify(state); err != nil {
			log.Debug("failed to notify the service manager", "error", err)
		}
	}
	there = persist.Await(ctx, cfg, log, func() {
		open()
		notify("STATUS=waiting for the shared database\nEXTEND_TIMEOUT_USEC=60000000")
		waited = true
	})
	if waited && there {
		notify("STATUS=") // otherwise systemd keeps showing the old status
	}
	return there, waited
}

// openWaitingAdmin opens the admin listeners so that operators and monitors can find out why the
// balancer is not serving. The wait does not depend on them, so errors are only logged.
func openWaitingAdmin(g *group, cfg *core.Config, o Options, log *slog.Logger, stop func()) {
	var token admin.Token
	if cfg.State != "" {
		if err := atomicfile.MkdirAll(cfg.State, stateMode); err != nil {
			log.Warn("cannot create the state directory", "error", err)
			return
		}
	}
	if cfg.Admin.Address != "" {
		var err error
		if token, _, err = admin.OpenToken(cfg.Admin.Token); err != nil {
			log.Warn("cannot load the admin token while waiting for the database", "error", err)
		}
	}
	started := time.Now()
	server := admin.New(admin.Options{Settings: func() core.Admin { return cfg.Admin }, Token: func() admin.Token { return token }, Log: log,
		Logouts: logoutsFile(cfg, log),
		Stop: func(context.Context) (api.Stop, error) {
			stop()
			return api.Stop{PID: os.Getpid(), Started: started, Systemd: systemd.Manages()}, nil
		},
		Ready: func() error { return errAwaitingStore }, Status: func() core.Status {
			kind, _, _ := strings.Cut(cfg.Store, ":")
			s := core.Status{Version: o.Version, Started: started, Config: cfg.Digest.String(), Store: core.StoreStatus{Kind: kind, Fault: errAwaitingStore.Error()},
				Reload: core.ReloadStatus{At: started, By: "start", OK: true}, Members: core.MembersStatus{Summary: errAwaitingStore.Error()}, Listeners: []core.ListenerStatus{}, Pools: []core.PoolStatus{}}
			s.Problems = problems.Find(&s, &problems.Traffic{}, time.Now())
			new(problems.Onsets).Date(s.Problems, started)
			return s
		}})
	for _, s := range adminSettings(&cfg.Admin) {
		ln, err := listen.Open(s.address)
		if err != nil {
			log.Warn("cannot open an admin listener while waiting for the database", "error", (&problem{s.path, err}).explain())
			continue
		}
		state := listen.NewTLSState()
		conf, err := state.Prepare(s.tls, []string{"http/1.1"}, listen.CertOptions{Log: log})
		if err != nil {
			ln.Close()
			log.Warn("cannot open an admin listener while waiting for the database", "error", err)
			continue
		}
		state.Use(conf, func(*listen.Certs) func() { return func() {} })
		g.start("admin", func(ctx context.Context) error {
			return server.Serve(ctx, ln, admin.Access{Public: s.public, Token: s.token, TLS: state.Config, Cleartext: func() bool { return cfg.Admin.Cleartext }})
		})
	}
}
