package serve

import (
	"errors"
	"slices"
	"strings"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/admin/explain"
	"roost/internal/machine/listen"
)

func (b *Balancer) config() *roost.Config {
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	return b.inUse.cfg
}

// Status is control's view, and what only serve knows.
func (b *Balancer) Status() roost.Status {
	s := b.control.Status()
	s.Version, s.Started, s.Draining = b.o.Version, b.started, b.draining.Load()
	s.Ready = b.ready() == nil
	s.Members.Seeds = b.peers.Seeds()
	s.Store = b.storage.Status()
	s.Listeners, s.StaleFiles = b.older.AddListeners(b.listenerStatus()), b.staleFiles()
	b.older.AddNodes(s.Pools)
	b.older.AddMoves(s.Pools)
	b.sources.Describe(s.Pools)
	b.view.Describe(s.Pools)
	b.announced.Describe(&s)
	s.Services, s.Render = b.services.Known(), b.rendered.Status()
	if cluster := b.peers.Cluster(); cluster != nil { // control knows its own name alone
		s.Members.Members = slices.Clone(s.Members.Members)
		for i := range s.Members.Members {
			if m := &s.Members.Members[i]; m.ID == s.Members.Self {
				m.Address, m.Since = cluster.Self().Addr, b.started
			}
		}
	}
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	if s.Reload = b.inUse.reloaded; b.o.Describe != nil {
		b.o.Describe(&s)
	}
	return s
}

// listenerStatus are those of the configuration, and then those that still have connections from before.
func (b *Balancer) listenerStatus() []roost.ListenerStatus {
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	ls := make([]roost.ListenerStatus, len(b.inUse.listeners))
	for i, l := range b.inUse.listeners {
		ls[i] = roost.ListenerStatus{Name: l.conf.Name, Address: b.services.Address(l.conf.Service, l.address()), Retired: l.retired,
			ServedBy: l.conf.ServedBy, TLS: l.conf.TLS != nil}
		b.engine.DescribeListener(l.id, &l.conf.Settings, &ls[i])
		if certs := l.tls.Certs(); certs != nil {
			ls[i].TLS, ls[i].Certificates = true, certs.Status()
		}
	}
	return ls
}

// connections are the open client connections by listener, those of older processes included.
func (b *Balancer) connections() map[string]int64 {
	m := map[string]int64{}
	for _, l := range b.older.AddListeners(b.listenerStatus()) {
		m[l.Name] += l.Connections // a retired one may share its name with a new one
	}
	return m
}

// open is how many connections clients have open in this process.
func (b *Balancer) open() (n int64) {
	for _, l := range b.listenerStatus() {
		n += l.Connections
	}
	return n
}

// staleFiles are the files of listeners, and of the one for operators, that changed and cannot be used.
func (b *Balancer) staleFiles() (all []roost.StaleFile) {
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	add := func(listener string, t *listen.TLSState) {
		if certs := t.Certs(); certs != nil {
			for _, f := range certs.Stale() {
				f.Listener = listener
				all = append(all, f)
			}
		}
	}
	for _, l := range b.inUse.listeners {
		if !l.retired {
			add(l.conf.Name, l.tls)
		}
	}
	for _, l := range b.inUse.admin {
		add("admin", l.tls)
	}
	return all
}

// ready says why a balancer should get no traffic, or nil.
func (b *Balancer) ready() error {
	if b.draining.Load() {
		return errors.New("draining")
	}
	if b.snapshot.Load() == nil {
		return errNoTable
	}
	return nil
}

var errNoTable = errors.New("no table yet")

// Config is the configuration in use, and how the last reload went.
func (b *Balancer) Config() api.Config {
	text := b.announced.Effective()
	b.inUse.mu.Lock()
	defer b.inUse.mu.Unlock()
	return api.Config{Digest: b.inUse.cfg.Digest.String(), Files: append([]string{}, b.inUse.cfg.Files...), YAML: string(text), Reload: b.inUse.reloaded}
}

// Explain says what would happen to a request at this moment.
func (b *Balancer) Explain(q api.Request) (api.Explanation, error) {
	s := b.snapshot.Load()
	if s == nil {
		return api.Explanation{}, errNoTable
	}
	e, err := explain.Explain(s, q, true)
	if err != nil {
		return api.Explanation{}, err
	}
	explain.AddConfigNotes(e, b.config())
	return *e, nil
}

// Key says where a key lives now.
func (b *Balancer) Key(pool roost.PoolID, key string) (api.Key, error) {
	if s := b.snapshot.Load(); s != nil {
		return explain.Key(s, pool, key)
	}
	return api.Key{}, errNoTable
}

// Table is a pool's table, with the homes of every slot when rows is set.
func (b *Balancer) Table(pool roost.PoolID, rows bool) (api.Table, error) {
	s := b.snapshot.Load()
	if s == nil {
		return api.Table{}, errNoTable
	}
	t, err := explain.Table(s, pool, rows)
	var conf []roost.PinIntent
	for _, p := range b.config().Pools {
		if p.ID == pool {
			conf = p.Intent.Pins
		}
	}
	explainPins(t.Pins, conf, "file")
	explainPins(t.Pins, b.edits.served.Load().Pools[pool].Pins, "api")
	return t, err
}

// explainPins makes pins, sorted by key, say what they were asked for, and by whom.
func explainPins(pins []api.Pin, intents []roost.PinIntent, by string) {
	for _, in := range intents {
		i, found := slices.BinarySearchFunc(pins, in.Key, func(p api.Pin, key string) int { return strings.Compare(p.Key, key) })
		if found {
			was := pins[i]
			if pins[i] = (api.Pin{Key: in.Key, Nodes: in.Nodes, Homes: in.Homes, By: by}); was.By != "" && (was.Homes != in.Homes || !slices.Equal(was.Nodes, in.Nodes)) {
				pins[i].ListedNodes, pins[i].ListedHomes = was.Nodes, was.Homes
			}
		}
	}
}
