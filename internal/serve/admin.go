package serve

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"

	"roost/internal/admin"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/listen"
)

// adminListener is an open socket for the admin API or metrics.
type adminListener struct {
	address   string // as configured
	socket    *listen.TrackedListener
	tls       *listen.TLSState
	token     bool
	public    bool
	cleartext atomic.Bool // see admin.Access.Cleartext
	stop      func()      // stops serving; requests in progress finish
}

// adminSetting is the configuration of one adminListener.
type adminSetting struct {
	path, address string // the setting's path and value
	token, public bool
	tls           *core.TLS
}

func adminSettings(a *core.Admin) (all []adminSetting) {
	if a.Socket != "" {
		all = append(all, adminSetting{path: "admin.socket", address: "unix:" + a.Socket})
	}
	if a.Address != "" {
		all = append(all, adminSetting{path: "admin.listen", address: a.Address, token: true, tls: a.TLS})
	}
	if a.MetricsAddress != "" {
		all = append(all, adminSetting{path: "admin.metrics_listen", address: a.MetricsAddress, public: true})
	}
	return all
}

func (l *adminListener) matches(s adminSetting) bool { return listen.SameAddress(l.address, s.address) }

// prepareAdmin opens the admin sockets that next needs.
func (b *Balancer) prepareAdmin(next *pendingConfig, open func(string) (net.Listener, error), fail func(string, error)) {
	for _, s := range adminSettings(&next.cfg.Admin) {
		i := slices.IndexFunc(b.inUse.admin, func(l *adminListener) bool { return l.matches(s) })
		var l *adminListener
		if i >= 0 && b.inUse.admin[i].public != s.public {
			fail(s.path, fmt.Errorf("admin: %s cannot change between admin.listen and admin.metrics_listen in one reload: free it first, or run 'roost upgrade'", s.address))
			continue
		} else if i >= 0 {
			l = b.inUse.admin[i]
		} else if ln, err := open(s.address); err != nil {
			fail(s.path, fmt.Errorf("admin: %w", err))
			continue
		} else {
			l = &adminListener{address: s.address, socket: listen.Track(ln), tls: listen.NewTLSState(), token: s.token, public: s.public}
		}
		conf, err := l.tls.Prepare(s.tls, []string{"http/1.1"}, listen.CertOptions{Log: b.log, Unwatched: b.unwatched, Permits: b.engine.permits})
		if err != nil {
			fail("admin.tls", fmt.Errorf("admin: %w", err))
		}
		next.admin = append(next.admin, l)
		next.adminTLS = append(next.adminTLS, conf)
	}
	next.token = new(admin.Token)
	if next.cfg.Admin.Address == "" { // the zero token matches nothing
		return
	}
	t, created, err := admin.OpenToken(next.cfg.Admin.Token)
	if err != nil {
		fail("admin.token", fmt.Errorf("admin: %w", err))
		return
	}
	if created {
		b.log.Info("created a token for the admin listener", "file", next.cfg.Admin.Token)
	}
	next.token = &t
}

// installAdmin starts serving the admin listeners of next, and closes all others.
func (b *Balancer) installAdmin(next *pendingConfig) {
	b.token.Store(next.token)
	for i, l := range next.admin {
		l.cleartext.Store(next.cfg.Admin.Cleartext)
		l.tls.Use(next.adminTLS[i], b.followCerts)
		if l.stop != nil {
			continue
		}
		if l.public {
			b.log.Info("metrics listening", "address", l.socket.Addr().String())
		} else {
			b.log.Info("admin listening", "address", l.socket.Addr().String())
		}
		l.stop = b.support.start("admin", func(ctx context.Context) error {
			err := b.admin.Serve(ctx, l.socket, admin.Access{Public: l.public, Token: l.token, TLS: l.tls.Config, Cleartext: l.cleartext.Load})
			if err != nil && ctx.Err() != nil { // a request outlasted the shutdown, which is not fatal
				b.log.Warn("admin listener closed with requests still in progress", "error", err)
				return nil
			}
			return err
		})
	}
	closeAdmin(slices.DeleteFunc(slices.Clone(b.inUse.admin), func(l *adminListener) bool { return slices.Contains(next.admin, l) }))
	b.inUse.mu.Lock() // for readers that do not hold changeLock
	b.inUse.admin = next.admin
	b.inUse.mu.Unlock()
}

// closeAdmin closes listeners and waits until they stop accepting. It lets requests in progress
// finish, because one of them may have triggered this reload or upgrade.
func closeAdmin(listeners []*adminListener) {
	for _, l := range listeners {
		l.stop()
		<-l.socket.Closed
		l.tls.Close()
	}
}

func logoutsFile(cfg *core.Config, log *slog.Logger) *atomicfile.State {
	return &atomicfile.State{Dir: cfg.State, Name: "logouts", Log: log,
		LoadFailed: "cannot read the ended logins of the web page; remove admin.token and reload to end all",
		SaveFailed: "cannot save the ended logins of the web page; they are valid again after a restart"}
}
