package scrimplb

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/announcements"
	"roost/internal/render"
	"roost/internal/render/deploy"
)

const (
	// pollInterval is the poll interval for member changes, which batches them.
	pollInterval = 250 * time.Millisecond
	// redoEvery is the interval for updates without a member change, in case a port has become free
	// or the balancer rejected a change.
	redoEvery = 10 * time.Second
	// previousBackendsTimeout is how long to wait for the remaining backends in nginx's file after
	// the first backend has joined. All members do one full state exchange in that time.
	previousBackendsTimeout = 30 * time.Second
)

// Options holds the settings of a Balancer that are not in the configuration file.
type Options struct {
	State        string // an existing directory
	Test, Reload string // nginx commands; empty for the defaults of render
	Stdout       io.Writer

	// These callbacks control the running balancer, and only Run calls them. Configure makes the
	// balancer call Load.
	Configure func(context.Context) error
	List      func(context.Context, core.Listing) error
	Status    func() core.Status
}

// Balancer derives a balancer's configuration and nodes from the announcements that a Member
// receives.
type Balancer struct {
	o         Options
	member    *Member
	text      atomic.Pointer[[]byte]      // the configuration that Load parses
	loaded    atomic.Pointer[core.Config] // parsed from text, for generator-stdout
	served    atomic.Pointer[outcome]
	hasServed atomic.Bool

	firstAnnounced time.Time
	listed         map[core.ServiceID][]core.Node
	printed        []byte
}

// NewBalancer returns a Balancer for m. Call it before m runs: it passes m the backends listed in
// nginx's file, because backends that run the old program never rejoin on their own.
func NewBalancer(m *Member, o Options) (*Balancer, error) {
	b := &Balancer{o: o, member: m, listed: map[core.ServiceID][]core.Node{}}
	if m.file.Target != "" {
		text, err := readFile(m.file.Target, maxTarget)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("load-balancer-config.generator-target: %w", err)
		}
		m.former, _ = scanTarget(text)
	}
	b.served.Store(&outcome{})
	b.text.Store(new(configuration(m.file, &o, &outcome{})))
	return b, atomicfile.Replace(o.templateFile(), m.file.template())
}

// Load returns the current configuration.
func (b *Balancer) Load(config.Filter) (*core.Config, config.Diagnostics, error) {
	cfg, err := parseConfiguration(*b.text.Load())
	if err != nil {
		return nil, nil, err
	}
	own := *cfg
	own.Listeners = slices.Clone(cfg.Listeners) // the balancer modifies them
	b.loaded.Store(&own)
	if b.member.file.Target == "" {
		cfg.Render = nil
	}
	return cfg, nil, nil
}

// HasServed reports whether any application has been served since startup. Until then, an empty list of
// applications is not trusted.
func (b *Balancer) HasServed() bool { return b.hasServed.Load() }

// Describe adds the announced applications and gossip warnings to s.
func (b *Balancer) Describe(s *core.Status) {
	s.Announced = b.served.Load().Status
	if gate := b.member.gate; gate != nil {
		s.Reload.Warnings = slices.Concat(s.Reload.Warnings, []core.Mistake{{Code: "clear_text", Message: clearText}}, gate.warnings())
	}
}

// Run applies member changes until ctx is done.
func (b *Balancer) Run(ctx context.Context) {
	var before []peer
	var updated time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(pollInterval):
		}
		peers := b.member.roster.list(keepLost)
		if b.waitingForPreviousBackends(peers, time.Now()) {
			continue
		}
		if !reflect.DeepEqual(peers, before) || time.Since(updated) >= redoEvery {
			before = peers
			updated = time.Now()
			if err := b.update(ctx, decide(peers, b.freePorts())); err != nil && ctx.Err() == nil {
				b.member.log.Error("failed to update the applications; keeping the previous ones and retrying", "error", err)
			}
			b.print()
		}
	}
}

// waitingForPreviousBackends reports whether updates must still wait after startup. Otherwise the
// first backend to join would displace all others from nginx's file.
func (b *Balancer) waitingForPreviousBackends(peers []peer, now time.Time) bool {
	if b.HasServed() || len(missingBackends(b.member.former, peers)) == 0 {
		return false
	}
	if b.firstAnnounced.IsZero() && slices.ContainsFunc(peers, func(p peer) bool { return len(p.Applications) > 0 }) {
		b.firstAnnounced = now
		b.member.log.Info("waiting for the other backends in nginx's file", "backends", missingBackends(b.member.former, peers), "at_most", previousBackendsTimeout)
	}
	return b.firstAnnounced.IsZero() || now.Sub(b.firstAnnounced) < previousBackendsTimeout
}

// freePorts returns a function that reports whether a port is free or is already assigned to nginx
// by our file.
func (b *Balancer) freePorts() func(port uint16) bool {
	target := b.member.file.Target
	served := slices.Collect(maps.Values(b.served.Load().ports))
	written := sync.OnceValue(func() []uint16 {
		text, _ := readFile(target, maxTarget) // without a file, nginx has no ports from us
		_, ports := scanTarget(text)
		return ports
	})
	return func(port uint16) bool {
		return target == "" || port == httpsPort || slices.Contains(served, port) || slices.Contains(written(), port) || !isListening(port)
	}
}

// update applies next. It lists nodes before their pool is added and unlists them after it is
// removed, so that nginx never gets an empty pool.
func (b *Balancer) update(ctx context.Context, next *outcome) error {
	before := b.served.Load()
	both := maps.Clone(b.listed)
	maps.Copy(both, next.Nodes)
	if err := b.list(ctx, both); err != nil {
		return err
	}
	if text := configuration(b.member.file, &b.o, next); !bytes.Equal(text, *b.text.Load()) {
		was := b.text.Swap(&text)
		if err := b.o.Configure(ctx); err != nil {
			b.text.Store(was)
			return err
		}
	}
	b.served.Store(next)
	if len(next.Applications) > 0 {
		b.hasServed.Store(true)
	}
	known := before.leftOut()
	for _, l := range next.leftOut() {
		if !slices.Contains(known, l) {
			b.member.log.Warn("announcement rejected", "name", l.Name, "from", l.From, "why", l.Reason)
		}
	}
	return b.list(ctx, next.Nodes)
}

// list sends the balancer the nodes of each pool whose nodes have changed.
func (b *Balancer) list(ctx context.Context, nodes map[core.ServiceID][]core.Node) error {
	for _, l := range (&announcements.Outcome{Nodes: nodes}).Listings(&announcements.Outcome{Nodes: b.listed}) {
		l.Source.Kind = "scrimplb"
		if err := b.o.List(ctx, l); err != nil {
			return err
		}
		b.listed[core.ServiceID(l.Pool)] = l.Nodes
	}
	b.listed = maps.Clone(nodes)
	return nil
}

// print implements the generator-stdout setting.
func (b *Balancer) print() {
	if !b.member.file.Stdout {
		return
	}
	text := []byte("dummy-config")
	if b.member.file.Generator == core.Nginx {
		cfg := b.loaded.Load()
		pools := b.o.Status().Pools
		render.TakeDownDead(pools, core.Nginx)
		out, err := render.File(&cfg.Render[0], render.WithNodes(cfg, pools), deploy.Inspect(cfg, &cfg.Render[0], nil))
		if err != nil {
			b.member.log.Error("failed to print the nginx configuration", "error", err)
			return
		}
		text = out.Text
	}
	if !bytes.Equal(text, b.printed) {
		b.printed = text
		fmt.Fprintf(b.o.Stdout, "%s\n", text)
	}
}
