package serve

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/config"
	"roost/internal/config/changes"
	"roost/internal/machine/listen"
	"roost/internal/machine/systemd"
	"roost/internal/machine/watch"
)

// What asks for a reload.
const (
	BySignal = "signal"
	ByFile   = "file" // it, or one that it names, changed
	byAPI    = "api"
)

// Codes of mistakes that are not in the file itself.
const (
	codeNoFile     = "no_file"
	codeUnreadable = "unreadable"
	codeRestart    = "needs_restart"
	codeUnusable   = "unusable" // on this machine, now
	codeNotNow     = "not_now"
)

// Reload reads the configuration again and serves by it, or with dry only says what that would change. A configuration with
// any mistake changes nothing. A file that says what is in use already is left alone when by is ByFile.
func (b *Balancer) Reload(ctx context.Context, by string, dry bool) api.Reload {
	begin := b.waitForLock // a signal is not sent twice, and a file does not change again: an upgrade that may yet fail is waited for
	if by == byAPI {
		begin = b.lockChanges
	}
	if err := begin(ctx); err != nil {
		if by != ByFile { // else no operator asked
			b.log.Warn("reload refused", "by", by, "error", err)
		}
		return b.complete(api.Reload{Errors: []roost.Mistake{{Code: codeNotNow, Message: err.Error()}}})
	}
	defer b.unlockChanges()
	cfg, r, missed := b.readConfig()
	if !dry {
		b.retry.set(missed)
	}
	if by == ByFile && b.unchanged(cfg, r.Errors) {
		r.Changes = nil
		return b.complete(r)
	}
	if dry {
		return b.complete(r)
	}
	b.tellSystemd(systemd.Reloading())
	if cfg != nil && len(r.Errors) == 0 {
		if r.Errors = b.apply(cfg); slices.ContainsFunc(r.Errors, concernsFiles) {
			b.retry.set(filesOf(cfg))
		}
	}
	r = b.complete(r)
	b.logReload(by, r)
	b.tellSystemd(systemd.Ready())
	return r
}

// complete fills in what follows from the rest.
func (b *Balancer) complete(r api.Reload) api.Reload {
	r.OK, r.Digest = len(r.Errors) == 0, b.config().Digest.String()
	if !r.OK || r.Changes == nil {
		r.Changes = []string{}
	}
	return r
}

// readConfig loads the configuration and compares it with the one in use. The configuration is nil when it has mistakes; missed are the
// files that these may come from.
func (b *Balancer) readConfig() (_ *roost.Config, r api.Reload, missed []string) {
	if b.o.Load == nil {
		return nil, api.Reload{Errors: []roost.Mistake{{Code: codeNoFile,
			Message: "the configuration came from flags, so there is no file to read again", Fix: "start with -c FILE, or change nodes, pins and weights through the API"}}}, nil
	}
	cfg, diags, err := b.o.Load()
	if err != nil {
		return nil, api.Reload{Errors: []roost.Mistake{{Code: codeUnreadable, Message: err.Error()}}}, nil
	}
	r.Errors, r.Warnings = diags.Mistakes()
	if cfg == nil || len(r.Errors) > 0 {
		return nil, r, diags.Files()
	}
	was := b.config()
	if r.Errors = restartMistakes(was, cfg); len(r.Errors) > 0 {
		return nil, r, nil
	}
	r.Warnings = append(r.Warnings, b.laterChanges(cfg)...)
	if r.Changes = changes.Between(was, cfg); len(r.Changes) == 0 && cfg.Digest != was.Digest {
		r.Changes = []string{"the text, or a file that it names, but no setting"}
	}
	return cfg, r, nil
}

// restartMistakes are the changes that a running process cannot make.
func restartMistakes(was, now *roost.Config) (ms []roost.Mistake) {
	for _, s := range []struct{ path, was, now string }{{"state", was.State, now.State}, {"store", was.Store, now.Store}} {
		if s.was == s.now {
			continue
		}
		from, to := cmp.Or(config.WithoutPassword(s.was), "off"), cmp.Or(config.WithoutPassword(s.now), "off")
		text := fmt.Sprintf("%s cannot change from %s to %s while the balancer runs", s.path, from, to)
		if from == to {
			text = s.path + ": the password cannot change while the balancer runs"
		}
		ms = append(ms, restartMistake(now, s.path, "restart, or say roost upgrade", text))
	}
	return ms
}

func restartMistake(cfg *roost.Config, path, fix, text string) roost.Mistake {
	m := roost.Mistake{Path: path, Code: codeRestart, Fix: fix, Message: text}
	if len(cfg.Files) > 0 {
		m.File = cfg.Files[0]
	}
	return m
}

// unchanged tells whether what was read is in use already, or is as wrong as it was when it was last tried.
func (b *Balancer) unchanged(cfg *roost.Config, errors []roost.Mistake) bool {
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	if cfg == nil {
		return !b.inUse.reloaded.OK && slices.Equal(errors, b.inUse.reloaded.Errors)
	}
	return b.inUse.reloaded.OK && cfg.Digest == b.inUse.cfg.Digest
}

// apply opens what cfg needs, publishes it, and retires what it does not need; or it changes nothing and says why.
func (b *Balancer) apply(cfg *roost.Config) []roost.Mistake {
	var held []net.Listener
	for _, s := range b.openSockets() {
		held = append(held, s.Listener)
	}
	next, problems := b.prepare(cfg, func(address string, n int, leaving []net.Listener) (net.Listener, error) {
		return listen.OpenOverlapping(address, n, held, leaving)
	})
	if len(problems) == 0 {
		path, err := "services", b.applyServices(next)
		if err == nil {
			path, err = "", b.configure(b.config(), cfg)
		}
		if err == nil {
			b.install(next)
			b.services.Finish(b.support.ctx)
			b.storage.Settle(b.support.ctx)
			return nil
		}
		problems = []problem{{path, err}}
	}
	next.close()
	var ms []roost.Mistake
	for _, p := range problems {
		ms = append(ms, roost.Mistake{Path: p.path, Code: codeUnusable, Message: p.err.Error()})
	}
	return ms
}

// logReload says everywhere how a reload went.
func (b *Balancer) logReload(by string, r api.Reload) {
	b.inUse.mu.Lock()
	b.inUse.reloaded = roost.ReloadStatus{At: time.Now(), By: by, OK: r.OK, Errors: r.Errors, Warnings: r.Warnings}
	b.inUse.mu.Unlock()
	b.metrics.Reloaded(by, r.OK)
	for _, w := range r.Warnings {
		b.log.Warn(w.Message, mistakeAttrs(w)...)
	}
	for _, e := range r.Errors {
		b.log.Error(e.Message, mistakeAttrs(e)...)
	}
	if !r.OK {
		b.log.Error("reload failed; the previous configuration stays in use", "by", by, "mistakes", len(r.Errors), "digest", r.Digest)
		return
	}
	for _, c := range r.Changes {
		b.log.Info("reload: " + c)
	}
	b.log.Info("reloaded", "by", by, "changes", len(r.Changes), "digest", r.Digest)
}

func mistakeAttrs(m roost.Mistake) []any {
	attrs := []any{"code", m.Code}
	if m.File != "" {
		at := m.File
		if m.Line > 0 {
			at = fmt.Sprintf("%s:%d:%d", m.File, m.Line, m.Column)
		}
		attrs = append(attrs, "at", at)
	}
	if m.Path != "" {
		attrs = append(attrs, "setting", m.Path)
	}
	if m.Fix != "" {
		attrs = append(attrs, "fix", m.Fix)
	}
	return attrs
}

// retryFiles has the files whose change may mend a reload that failed. A configuration often arrives before the certificates that it
// names.
type retryFiles struct {
	files   atomic.Pointer[[]string] // nil: none
	watcher atomic.Pointer[watch.Watcher]
}

// set makes a change of files a reload, until it is called again.
func (w *retryFiles) set(files []string) {
	w.files.Store(&files)
	if watcher := w.watcher.Load(); watcher != nil {
		watcher.Look()
	}
}

// concernsFiles reports whether a configuration that was right could not be used for a file that changed since it was read.
func concernsFiles(m roost.Mistake) bool {
	return strings.HasSuffix(m.Path, ".tls") || m.Path == "admin.token"
}

// filesOf are the files that a configuration names and that are opened by its listeners.
func filesOf(cfg *roost.Config) []string {
	files := []string{cfg.Admin.Token}
	add := func(t *roost.TLS) {
		if t == nil {
			return
		}
		files = slices.Concat(files, t.ClientCA, t.ClientCRL, t.TicketKeys)
		for _, c := range t.Certificates {
			files = append(files, c.Cert, c.Key)
		}
	}
	add(cfg.Admin.TLS)
	for i := range cfg.Listeners {
		add(cfg.Listeners[i].TLS)
	}
	return slices.DeleteFunc(files, func(name string) bool { return name == "" })
}

// watch reloads when the configuration, or a file that it names, changes.
func (b *Balancer) watch(ctx context.Context) error {
	w := watch.New(b.log)
	b.retry.watcher.Store(w)
	files := func() []string {
		files := b.config().Files
		if missed := b.retry.files.Load(); missed != nil {
			files = slices.Concat(files, *missed)
		}
		return files
	}
	return w.Run(ctx, files, func() { b.Reload(ctx, ByFile, false) })
}

// tellSystemd notes that the service manager could not be told something, which changes nothing else.
func (b *Balancer) tellSystemd(err error) {
	if err != nil {
		b.log.Warn("the service manager was not told", "error", err)
	}
}
