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

	"roost"
	"roost/internal/config"
	"roost/internal/machine/atomicfile"
	"roost/internal/plan/apps"
	"roost/internal/render"
	"roost/internal/render/deploy"
)

const (
	// lookEvery puts the changes of members together.
	lookEvery = 250 * time.Millisecond
	// redoEvery is for what changes without them: a port that became free, or a change that the balancer refused.
	redoEvery = 10 * time.Second
	// awaitFormer is how long the backends in nginx's file are waited for after the first one was heard. All members exchange what they
	// know once in that time.
	awaitFormer = 30 * time.Second
)

// Options are what a Balancer needs beside the file.
type Options struct {
	State        string // a directory that exists
	Test, Reload string // commands for nginx; "": the defaults of render
	Stdout       io.Writer

	// These reach the running balancer, and are called by Run alone. Configure makes it call Load.
	Configure func(context.Context) error
	List      func(context.Context, roost.Listing) error
	Status    func() roost.Status
}

// Balancer makes a balancer's configuration and nodes of what a member hears.
type Balancer struct {
	o      Options
	member *Member
	text   atomic.Pointer[[]byte]       // for Load
	loaded atomic.Pointer[roost.Config] // from that, for generator-stdout
	served atomic.Pointer[outcome]
	heard  atomic.Bool

	firstHeard time.Time
	listed     map[roost.ServiceID][]roost.Node
	printed    []byte
}

// NewBalancer is called before the member runs: it tells it of the backends in nginx's file. Old ones would never come by themselves.
func NewBalancer(m *Member, o Options) (*Balancer, error) {
	b := &Balancer{o: o, member: m, listed: map[roost.ServiceID][]roost.Node{}}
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

// Load returns the configuration.
func (b *Balancer) Load() (*roost.Config, config.Diagnostics, error) {
	cfg, err := parseConfiguration(*b.text.Load())
	if err != nil {
		return nil, nil, err
	}
	own := *cfg
	own.Listeners = slices.Clone(cfg.Listeners) // the balancer writes into them
	b.loaded.Store(&own)
	if b.member.file.Target == "" {
		cfg.Render = nil
	}
	return cfg, nil, nil
}

// Heard reports whether an application was ever served, so that a lack of them can be believed.
func (b *Balancer) Heard() bool { return b.heard.Load() }

// Describe adds what only scrimplb's gossip knows.
func (b *Balancer) Describe(s *roost.Status) {
	s.Announced = b.served.Load().Status
	if !b.member.keyed {
		s.Reload.Warnings = append(slices.Clip(s.Reload.Warnings), roost.Mistake{Code: "clear_text", Message: clearText})
	}
}

// Run follows the members until ctx ends.
func (b *Balancer) Run(ctx context.Context) {
	var before []peer
	var updated time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(lookEvery):
		}
		peers := b.member.roster.list(keepLost)
		if b.awaitsFormer(peers, time.Now()) {
			continue
		}
		if !reflect.DeepEqual(peers, before) || time.Since(updated) >= redoEvery {
			before, updated = peers, time.Now()
			if err := b.update(ctx, decide(peers, b.freePorts())); err != nil && ctx.Err() == nil {
				b.member.log.Error("the applications stay as they were; trying again", "error", err)
			}
			b.print()
		}
	}
}

// awaitsFormer keeps the first backend that is heard after a start from pushing all others out of the file.
func (b *Balancer) awaitsFormer(peers []peer, now time.Time) bool {
	if b.Heard() || len(unheard(b.member.former, peers)) == 0 {
		return false
	}
	if b.firstHeard.IsZero() && slices.ContainsFunc(peers, func(p peer) bool { return len(p.Applications) > 0 }) {
		b.firstHeard = now
		b.member.log.Info("waiting for the other backends in nginx's file", "backends", unheard(b.member.former, peers), "at_most", awaitFormer)
	}
	return b.firstHeard.IsZero() || now.Sub(b.firstHeard) < awaitFormer
}

// freePorts returns a test for the ports that nginx has from us, or can get.
func (b *Balancer) freePorts() func(port uint16) bool {
	target, served := b.member.file.Target, slices.Collect(maps.Values(b.served.Load().ports))
	written := sync.OnceValue(func() []uint16 {
		text, _ := readFile(target, maxTarget) // without a file nginx has none
		_, ports := scanTarget(text)
		return ports
	})
	return func(port uint16) bool {
		return target == "" || port == httpsPort || slices.Contains(served, port) || slices.Contains(written(), port) || !isListening(port)
	}
}

// update lists nodes before their pool comes and after it went, so that nginx never gets an empty one.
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
		b.heard.Store(true)
	}
	known := before.leftOut()
	for _, l := range next.leftOut() {
		if !slices.Contains(known, l) {
			b.member.log.Warn("left out", "name", l.Name, "from", l.From, "why", l.Reason)
		}
	}
	return b.list(ctx, next.Nodes)
}

// list tells the balancer of the pools whose nodes differ from those it has.
func (b *Balancer) list(ctx context.Context, nodes map[roost.ServiceID][]roost.Node) error {
	for _, l := range (&apps.Outcome{Nodes: nodes}).Listings(&apps.Outcome{Nodes: b.listed}) {
		l.Source.Kind = "scrimplb"
		if err := b.o.List(ctx, l); err != nil {
			return err
		}
		b.listed[roost.ServiceID(l.Pool)] = l.Nodes
	}
	b.listed = maps.Clone(nodes)
	return nil
}

// print is generator-stdout.
func (b *Balancer) print() {
	if !b.member.file.Stdout {
		return
	}
	text := []byte("dummy-config")
	if b.member.file.Generator == roost.Nginx {
		cfg, pools := b.loaded.Load(), b.o.Status().Pools
		render.TakeDownDead(pools)
		out, err := render.File(&cfg.Render[0], render.WithNodes(cfg, pools), deploy.Inspect(cfg, &cfg.Render[0]))
		if err != nil {
			b.member.log.Error("nginx's configuration can't be printed", "error", err)
			return
		}
		text = out.Text
	}
	if !bytes.Equal(text, b.printed) {
		b.printed = text
		fmt.Fprintf(b.o.Stdout, "%s\n", text)
	}
}
