package serve

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"sync"
	"time"

	"roost"
	"roost/internal/admin"
	"roost/internal/admin/logging"
	"roost/internal/machine/listen"
	"roost/internal/machine/systemd"
	"roost/internal/serve/persist"
)

var errAwaits = errors.New("waiting for the shared database")

// AwaitStore waits until a database that balancers share can be reached, if this balancer has no copy of it to start with: what the
// file says is not what operators changed there, nor where the others have their keys. Clients are refused meanwhile, so that a
// load balancer before this one sends them to another. The admin listener says that it lives, and why it is not ready. It returns false
// when ctx ended before. Otherwise Open is to follow, which says what else is wrong.
func AwaitStore(ctx context.Context, cfg *roost.Config, o Options) bool {
	if o.Parent != nil {
		return true // the process before an upgrade goes on when this one fails
	}
	log := slog.New(logging.New(o.LogTo, cfg.Log))
	doors := newGroup(make(chan error, 1))
	defer doors.end()
	open := sync.OnceFunc(func() { openWaitingAdmin(doors, cfg, o, log) })
	waited := false
	tell := func(state string) {
		if err := systemd.Notify(state); err != nil {
			log.Debug("the service manager was not told", "error", err)
		}
	}
	there := persist.Await(ctx, cfg, log, func() {
		open()
		tell("STATUS=waiting for the shared database\nEXTEND_TIMEOUT_USEC=60000000")
		waited = true
	})
	if waited && there {
		tell("STATUS=") // systemd would go on to show it
	}
	return there
}

// openWaitingAdmin lets operators and their programs ask why there is no traffic. Without it the wait is the same, so that what fails
// here is only said.
func openWaitingAdmin(g *group, cfg *roost.Config, o Options, log *slog.Logger) {
	var token admin.Token
	if cfg.State != "" {
		if err := os.MkdirAll(cfg.State, stateMode); err != nil {
			log.Warn("the state directory cannot be made", "error", err)
			return
		}
	}
	if cfg.Admin.Address != "" {
		var err error
		if token, _, err = admin.OpenToken(cfg.Admin.Token); err != nil {
			log.Warn("the admin listener has no token yet", "error", err)
		}
	}
	started := time.Now()
	server := admin.New(admin.Options{Settings: func() roost.Admin { return cfg.Admin }, Token: func() admin.Token { return token }, Log: log,
		Ready: func() error { return errAwaits }, Status: func() roost.Status {
			kind, _, _ := strings.Cut(cfg.Store, ":")
			return roost.Status{Version: o.Version, Started: started, Config: cfg.Digest.String(), Store: roost.StoreStatus{Kind: kind, Fault: errAwaits.Error()},
				Reload: roost.ReloadStatus{At: started, By: "start", OK: true}, Members: roost.MembersStatus{Summary: errAwaits.Error()}, Listeners: []roost.ListenerStatus{}, Pools: []roost.PoolStatus{}}
		}})
	for _, s := range adminSettings(&cfg.Admin) {
		ln, err := listen.Open(s.address)
		if err != nil {
			log.Warn("nobody can ask for the status yet", "error", (&problem{s.path, err}).explain())
			continue
		}
		state := listen.NewTLSState()
		conf, err := state.Prepare(s.tls, []string{"http/1.1"}, listen.CertOptions{Log: log})
		if err != nil {
			ln.Close()
			log.Warn("nobody can ask for the status yet", "error", err)
			continue
		}
		state.Use(conf, func(*listen.Certs) func() { return func() {} })
		g.start("admin", func(ctx context.Context) error {
			return server.Serve(ctx, ln, admin.Door{Public: s.public, Token: s.token, TLS: state.Config})
		})
	}
}
