package play

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"roost/internal/cluster/keysync"
	"roost/internal/cluster/peers"
	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/upgrade"
	"roost/internal/plan/catchup"
	"roost/internal/plan/control"
	"roost/internal/plan/loads"
	"roost/internal/plan/tables/moves"
	"roost/internal/traffic/engine"
)

// gossipDelay is the time of a message between balancers. None is lost.
const gossipDelay = 0.002

// roostCluster is a set of Roost balancers. This file only connects their parts, as package serve does.
type roostCluster struct {
	*world
	members []*roost
	version uint64 // of the registry
	err     error  // the first fault of a balancer
}

// roost is one balancer.
type roost struct {
	*roostCluster
	self     core.Member
	snapshot atomic.Pointer[core.Snapshot]
	control  *control.Loop
	engine   *engine.Stepped
	network  *network
	turnAt   float64 // of the engine's next turn
	status   *status // nil unless the promises are checked
	checks   map[core.NodeID]*roostCheck

	keys      *keysync.Keys
	keysTopic peers.Topic

	manifest *core.Manifest
	tables   map[core.PoolID]*core.Table
	fetches  catchup.Schedule
	fetchAt  mono.Time
}

func newRoostCluster(w *world) (*roostCluster, error) {
	c := &roostCluster{world: w}
	var members []core.Member
	for i := range w.Scene.Balancers {
		r := &roost{roostCluster: c, turnAt: math.Inf(1), tables: map[core.PoolID]*core.Table{}}
		if name := fmt.Sprint("lb", i); w.Scene.Balancers > 1 {
			r.self = core.Member{ID: core.MemberID(name), Incarnation: core.Incarnation{byte(i + 1)}, Roles: core.Balancer, Addr: name + ":7946"}
			members = append(members, r.self)
		}
		r.assemble()
		c.members = append(c.members, r)
	}
	for _, r := range c.members {
		cfg, problems := config.Parse("roost.yaml", []byte(roostFile(&w.Scene, "127.0.0.1:8080", `[ "127.0.0.1:9000" ]`)))
		if problems.Failed() {
			return nil, fmt.Errorf("configure scene %d: %v", w.Scene.ID, problems)
		}
		cfg.Pools[0].Intent.Nodes = nil // the registry lists them
		r.start(cfg, members)
	}
	return c, c.err
}

func (c *roostCluster) monoNow() mono.Time { return mono.Time(c.nanos()) }

func (c *roostCluster) readClock() (mono.Time, mono.Offset) { return c.monoNow(), 0 }

func (c *roostCluster) time() time.Time { return time.Unix(0, c.nanos()) }

func (r *roost) assemble() {
	log := slog.New(slog.DiscardHandler)
	if r.timeline != nil && len(r.members) == 0 {
		log = slog.New(slog.NewTextHandler(logWriter{r.world}, &slog.HandlerOptions{ReplaceAttr: withoutTime}))
	}
	r.control = control.New(control.Options{Snapshot: &r.snapshot, Log: log, Clock: r.readClock, Origin: control.Origin{Self: r.self},
		Targets:    r.setTargets,
		ProbeNow:   func(_ core.PoolID, id core.NodeID, _ bool) { r.checks[id].hurry() },
		Keep:       r.keep,
		SetMissing: r.SetMissing,
		PublishTopic: func(body any) {
			r.toPeers(func(peer *roost) { peer.step(control.PeerMessage{From: r.self, Body: body}) })
		},
		ReportLoad: func(report loads.Report) {
			r.toPeers(func(peer *roost) { peer.step(control.LoadReported{From: r.self.Incarnation, Report: report}) })
		}})
	r.keys, r.keysTopic = keysync.NewStepped(keysync.Options{Snapshot: &r.snapshot, Older: new(upgrade.OlderProcesses), ReachesAll: r.control.ReachesAllBalancers, Log: log, Now: r.monoNow}, r)
}

func (r *roost) start(cfg *core.Config, members []core.Member) {
	if members != nil {
		r.step(control.MembersChanged{Members: members})
	}
	r.step(control.Configured{Config: cfg})
	if members != nil && cfg.Pools[0].Settings.Remember > 0 {
		r.keysTopic.Members(slices.DeleteFunc(slices.Clone(members), func(m core.Member) bool { return m == r.self }), true)
		r.everyInterval(keymemory.Interval, func() { r.keys.Step() })
	}
	r.network = newNetwork(r.world, func() { r.turnAfter(0) })
	r.engine = engine.NewStepped(engine.Options{Snapshot: &r.snapshot, Clock: r.readClock, Recaller: r, Record: r.record}, r.network, r.jitter.Uint64())
	r.everyInterval(loads.TickEvery, r.control.Tick)
	if r.Scene.HasOwners() {
		r.everyInterval(moves.StepEvery, func() { r.step(control.Counted{Pools: r.engine.Census()}) })
	}
	if r.observer != nil {
		r.watchStatus()
	}
}

// record notes how a request has ended, and why it went to its last node.
func (r *roost) record(e *core.Record) {
	r.noteDecision(e.Reason, uint64(e.Status), uint64(e.Fault), uint64(e.Queued))
	r.noteDecision(string(e.Node), uint64(e.Why), uint64(e.Tries))
	if r.status != nil {
		r.status.metrics.Observe(e)
	}
}

func (r *roost) everyInterval(interval time.Duration, run func()) {
	r.every(interval.Seconds()*r.jitter.Float64(), interval.Seconds(), run)
}

func (c *roostCluster) fail(err error) {
	if c.err == nil {
		c.err = err
	}
}

func (r *roost) step(e control.Event) { r.fail(r.control.Step(e)) }

// turnAfter makes the engine turn after a delay, or sooner.
func (r *roost) turnAfter(delay float64) {
	at := r.now + delay
	if at >= r.turnAt {
		return
	}
	r.turnAt = at
	r.after(delay, func() {
		if r.turnAt != at {
			return
		}
		r.turnAt = r.now // the turn handles the events that it causes
		wait := r.engine.Turn().Seconds()
		if r.network.hasEvents() {
			wait = 0
		}
		r.turnAt = math.Inf(1)
		r.turnAfter(max(wait, 1e-5))
		if r.engine.Panics.Load() > 0 {
			r.fail(errors.New("the engine has panicked"))
		}
	})
}

func (c *roostCluster) send(t *try, index int) { c.members[index].network.request(t) }

func (c *roostCluster) listChanged() {
	c.version++
	listing := core.Listing{Source: core.Source{Kind: "kubernetes"}, Pool: "app", Exact: true, Scope: "app", Version: c.version}
	for _, n := range c.listed {
		listed := core.Node{ID: core.NodeID(n.name), Addr: addressOf(n).String(), Weight: core.WeightOne, Sources: []core.Source{listing.Source}}
		if n.draining {
			listed.Holds = []core.Hold{{Kind: core.Draining, Cause: "agent"}}
		}
		listing.Nodes = append(listing.Nodes, listed)
	}
	for _, r := range c.members {
		c.after(0, func() { r.step(control.Listed{Listing: listing}) })
	}
}

func (r *roost) keep(m *core.Manifest, tables []*core.Table) {
	r.manifest = m
	for _, t := range tables {
		r.tables[t.Pool] = t
	}
}

func (r *roost) toPeers(deliver func(peer *roost)) {
	for _, peer := range r.members {
		if peer != r {
			r.after(gossipDelay, func() { deliver(peer) })
		}
	}
}

func (c *roostCluster) member(id core.MemberID) *roost {
	return c.members[slices.IndexFunc(c.members, func(r *roost) bool { return r.self.ID == id })]
}

// Publish, Broadcast, Call and SetMissing are the gossip of the remembered keys.

func (r *roost) Publish(body []byte) {
	r.toPeers(func(peer *roost) { peer.keysTopic.Published(r.self, body) })
}

func (r *roost) Broadcast(body []byte) error {
	r.toPeers(func(peer *roost) { peer.keysTopic.Datagram(r.self.Incarnation, body) })
	return nil
}

func (r *roost) Call(ctx context.Context, to core.MemberID, request any) ([]byte, error) {
	encoded, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	return r.member(to).keysTopic.Answer(ctx, encoded)
}

func (r *roost) SetMissing(kind catchup.Kind, wants []catchup.Want) {
	r.fetches.Set(kind, wants, r.monoNow())
	r.fetchDue()
}

func (r *roost) fetchDue() {
	due, next := r.fetches.Due(r.monoNow())
	for _, f := range due {
		r.after(2*gossipDelay, func() {
			r.fetches.Done(f, r.fetch(f), r.monoNow())
			r.fetchDue()
		})
	}
	if next != catchup.Never && next != r.fetchAt {
		r.fetchAt = next
		r.after(float64(next.Sub(r.monoNow()))/1e9+1e-6, r.fetchDue)
	}
}

func (r *roost) fetch(f catchup.Fetch) error {
	switch peer := r.member(f.From); f.Kind {
	case catchup.Tables:
		r.step(control.ManifestReceived{Manifest: peer.manifest, Tables: slices.Collect(maps.Values(peer.tables))})
	case catchup.Addresses:
		r.step(control.AddressesReceived{From: f.From, Version: f.Version, Nodes: peer.control.World().Lend(r.control.World().UnknownNodes())})
	case catchup.GroupHistory:
		r.step(control.HistoriesReceived{From: f.From, Pools: peer.control.World().Histories(r.monoNow())})
	case catchup.Keys:
		return r.keys.Fetch(context.Background(), f)
	}
	return nil
}

// HasOthers and Recall let the engine ask the other balancers for a session.

func (r *roost) HasOthers() bool { return len(r.members) > 1 }

func (r *roost) Recall(pool core.PoolID, key core.KeyHash, _ time.Duration, done func()) bool {
	r.after(2*gossipDelay, func() {
		r.keys.AskPeers(pool, key)
		done()
		r.turnAfter(0)
	})
	return true
}

// logWriter passes a balancer's log to the timeline.
type logWriter struct{ *world }

func (w logWriter) Write(line []byte) (int, error) {
	w.logf("%s", line[:len(line)-1])
	return len(line), nil
}

func withoutTime(_ []string, a slog.Attr) slog.Attr {
	if a.Key == slog.TimeKey || a.Key == slog.LevelKey || a.Key == "pool" {
		return slog.Attr{}
	}
	return a
}
