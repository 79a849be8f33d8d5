// Package view computes the figures and text of an [api.View], which 'roost top' and the web page
// draw, and the stream of its changes.
//
// Counters are sampled even without viewers, so that the first view already has rates, and problems
// are looked for every five seconds, so that they have a start time. All other work is done only
// while there are viewers. With little or no traffic, both happen less often; see package [idle]. An idle
// balancer looks for problems only after an event.
package view

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/admin/api"
	"roost/internal/admin/problems"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/machine/idle"
	"roost/internal/traffic/observe/hitrate"
	"roost/internal/traffic/rate"
)

// Tracker is the subset of [hitrate.Tracker] that a Monitor uses.
type Tracker interface {
	Collect(s *core.Snapshot, now mono.Time) (wait time.Duration)
	Counts(core.PoolID) hitrate.Counts
	Report(p *core.PoolView, now mono.Time) hitrate.Report
	Busiest(core.PoolID) []hitrate.BusyKey
	Failing(id core.PoolID, now mono.Time) []hitrate.FailingKey
	KeylessRoutes(now mono.Time) []hitrate.KeylessRoute
	Keys(core.PoolID) iter.Seq2[core.KeyHash, float64]
}

// Options holds the data sources of a Monitor. All fields except Refusals, Activity, Config, AddressCounts and ProxyUse are required.
type Options struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	Warm     Tracker            // only the Monitor may call these methods
	Status   func() core.Status // must call Describe
	Settings func() core.Admin
	Events   func(n int) []api.Event // returns the newest event first
	Counters Counters
	Activity *idle.Activity             // all requests must be noted in it
	Lookups  func() []core.SourceStatus // returns the look_up services that are failing
	Refusals func(func(rate.Refusal))   // see [rate.Limiter.Refusals]; only the Monitor may call it

	// Config returns the configuration in use, and AddressCounts the host names that lead to several servers.
	Config        func() *core.Config
	AddressCounts func() map[string]int

	// ProxyUse returns how programs such as nginx still use a node. It is called only while there are viewers.
	ProxyUse func(context.Context, core.PoolID, *core.NodeStatus) *core.ProxyUse

	// Services and ServiceLogs query the supervisor. They are called only for a service's screen.
	Services    func(context.Context) ([]core.ServiceStatus, error)
	ServiceLogs func(ctx context.Context, id core.ServiceID, lines int, follow bool, to io.Writer) error
}

// Monitor keeps the recent statistics of all pools. It is safe for concurrent use.
type Monitor struct {
	opts Options

	mu    sync.Mutex // guards opts.Warm and all below
	clock clock
	pools map[*core.PoolLive]*poolMeter // only pools that have had requests
	feeds map[api.Screen]*feed

	traffic  trafficMeter
	refusals refusalMeter
	onsets   problems.Onsets

	searchedAt time.Time // of the last search for problems without a viewer
	lastEvent  uint64    // the ID of the newest event at that time
}

// New returns a Monitor. The caller must then call Run.
func New(o Options) *Monitor {
	now := time.Now()
	return &Monitor{opts: o, searchedAt: now, clock: newClock(now), pools: map[*core.PoolLive]*poolMeter{}, feeds: map[api.Screen]*feed{}, traffic: trafficMeter{{at: now}}}
}

// Run collects keys, samples counters and publishes to viewers until ctx is done.
func (m *Monitor) Run(ctx context.Context) error {
	second := m.opts.Activity.NewTimer(time.Second)
	collect := m.opts.Activity.NewTimer(hitrate.CollectEvery)
	defer second.Stop()
	defer collect.Stop()
	var soon <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-collect.C:
			soon = m.collect()
			collect.Next(false)
		case <-soon:
			soon = m.collect()
		case <-second.C:
			m.tick(time.Now())
			m.mu.Lock()
			m.clock.level = second.NextAt(m.level())
			m.mu.Unlock()
		}
	}
}

// collect processes the keys that requests have queued. If the queue fills quickly, it returns a
// channel that signals when to collect again.
func (m *Monitor) collect() <-chan time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	if wait := m.opts.Warm.Collect(m.opts.Snapshot.Load(), mono.Now()); wait < hitrate.CollectEvery {
		return time.After(wait)
	}
	return nil
}

// level returns how often ticks are needed without new requests: for viewers, or to empty a window.
func (m *Monitor) level() idle.Level {
	if len(m.feeds) > 0 || slices.ContainsFunc(m.refusals[:], func(r []rate.Refusal) bool { return len(r) > 0 }) {
		return idle.Active
	}
	level := idle.Idle
	for _, p := range m.pools {
		if p.recent().failed > 0 {
			return idle.Active
		}
		if p.hasRecentData() {
			level = idle.Light
		}
	}
	return level
}

// tick does the work of one second.
func (m *Monitor) tick(now time.Time) {
	watched, slow := m.sample(now)
	if len(watched) == 0 && !slow {
		return
	}
	if len(watched) == 0 && m.skipsStatus(now) {
		return
	}
	f := m.gather(watched...) // also dates new problems
	if slow {
		m.mu.Lock()
		m.traffic.note(readTraffic(m.opts.Counters, f.status.Listeners, now))
		m.mu.Unlock()
	}
	m.publish(f, watched)
}

// problemsFade is the time after the last request within which the problems of traffic have ended.
const problemsFade = 2 * time.Minute

// skipsStatus reports whether no problem can have begun or ended since the last search: there was neither
// activity nor an event. If so, it records that the counters are unchanged.
func (m *Monitor) skipsStatus(now time.Time) bool {
	var event uint64
	if newest := m.opts.Events(1); len(newest) > 0 {
		event = newest[0].ID
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	// The engine notes a request when it arrives, and counts it a moment later.
	changed := event != m.lastEvent || m.opts.Activity.NotedWithin(now.Sub(m.searchedAt)+time.Second)
	if changed || (m.onsets.Any() && m.opts.Activity.NotedWithin(problemsFade)) {
		m.searchedAt = now
		m.lastEvent = event
		return false
	}
	m.traffic.note(reading{at: now, totals: m.traffic[len(m.traffic)-1].totals})
	return true
}

// sample records the pools' counters. It returns the screens that have viewers, and whether the
// other counters are due.
func (m *Monitor) sample(now time.Time) (watched []api.Screen, slow bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	slow = m.clock.level == idle.Idle
	m.refusals.advance(m.opts.Refusals)
	s := m.snapshot()
	var used []*core.PoolView
	for i := range s.Pools {
		if m.read(&s.Pools[i]) != nil {
			used = append(used, &s.Pools[i])
		}
	}
	for range m.clock.due(now) {
		m.clock.advance(now)
		slow = slow || m.clock.tick%trafficEvery == 0
		for _, pool := range used {
			p := m.read(pool)
			p.note(&m.clock, now)
			p.noteIdle(pool)
		}
	}
	maps.DeleteFunc(m.pools, func(_ *core.PoolLive, p *poolMeter) bool { return p.noted != m.clock.tick })
	return slices.Collect(maps.Keys(m.feeds)), slow
}

func (m *Monitor) snapshot() *core.Snapshot {
	if s := m.opts.Snapshot.Load(); s != nil {
		return s
	}
	return &core.Snapshot{}
}

// read updates and returns the meter of a pool. It returns nil if the pool never had a request.
func (m *Monitor) read(pool *core.PoolView) *poolMeter {
	p := m.pools[pool.Live]
	outcomes := m.opts.Counters.Outcomes(pool.ID)
	if p == nil {
		if outcomes == (core.Outcomes{}) && !slices.ContainsFunc(pool.Nodes, hasRequests) {
			return nil
		}
		p = &poolMeter{}
		m.pools[pool.Live] = p
	}
	p.read(pool, outcomes, m.opts.Warm.Counts(pool.ID))
	return p
}

// facts holds the inputs of a view other than counters and keys.
type facts struct {
	status   core.Status // without the remarks among its problems
	remarks  []core.Problem
	events   []api.Event
	showKeys core.ShowKeys
	services serviceFacts
}

// gather collects the facts for screens. m.mu must not be held.
func (m *Monitor) gather(screens ...api.Screen) *facts {
	f := &facts{status: m.opts.Status()}
	f.status.Problems, f.remarks = problems.Split(f.status.Problems)
	if len(screens) > 0 {
		m.askProxies(&f.status)
		f.events = m.opts.Events(searchedEvents)
		f.showKeys = m.opts.Settings().ShowKeys
		f.services = m.askSupervisor(screens, len(f.status.Services) > 0)
	}
	return f
}

// askProxies adds how programs such as nginx still use the held nodes.
func (m *Monitor) askProxies(s *core.Status) {
	if m.opts.ProxyUse == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), supervisorTimeout)
	defer cancel()
	core.AddProxyUse(s.Pools, func(pool core.PoolID, n *core.NodeStatus) *core.ProxyUse { return m.opts.ProxyUse(ctx, pool, n) })
}

// View returns the view of a screen. If its pool or service does not exist, the error is a
// *core.ChangeError.
func (m *Monitor) View(screen api.Screen) (*api.View, error) {
	f := m.gather(screen)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view(screen, f)
}

func (m *Monitor) view(screen api.Screen, f *facts) (*api.View, error) {
	s := scene{facts: f, screen: screen, now: time.Now(), clock: &m.clock, refusals: &m.refusals, snapshot: m.snapshot(), pool: &core.PoolView{}, meter: &poolMeter{}}
	switch {
	case screen.Overview:
		s.recent = m.traffic.last(windowTicks*time.Second, readTraffic(m.opts.Counters, f.status.Listeners, s.now))
		s.meters = map[core.PoolID]*poolMeter{}
		for i := range s.snapshot.Pools {
			s.meters[s.snapshot.Pools[i].ID] = m.read(&s.snapshot.Pools[i])
		}
	case screen.Service != "":
		if err := checkService(f.status.Services, screen.Service); err != nil {
			return nil, err
		}
	default:
		m.opts.Warm.Collect(m.opts.Snapshot.Load(), mono.Of(s.now)) // otherwise keys would lag behind their requests
		pool, err := m.find(screen.Pool)
		if err != nil {
			return nil, err
		}
		if pool.ID != "" {
			s.pool = pool
			s.report = m.opts.Warm.Report(pool, mono.Of(s.now))
			s.meter = cmp.Or(m.read(pool), s.meter)
		}
	}
	return s.view(), nil
}

// find returns the pool with the given ID. If id is empty, it returns the busiest pool, or an empty
// PoolView if there are no pools.
func (m *Monitor) find(id core.PoolID) (*core.PoolView, error) {
	s := m.snapshot()
	busiest := &core.PoolView{}
	most := []float64(nil)
	for i := range s.Pools {
		switch pool := &s.Pools[i]; id {
		case "":
			load := []float64{0, 0}
			if p := m.read(pool); p != nil {
				load = []float64{p.recent().requests(), p.total.requests()}
			}
			if slices.Compare(load, most) > 0 {
				busiest, most = pool, load
			}
		case pool.ID:
			return pool, nil
		}
	}
	if id != "" {
		return nil, &core.ChangeError{Code: core.CodeNoPool, Text: fmt.Sprintf("there is no pool %q", id)}
	}
	return busiest, nil
}

// Counts returns a pool's request counts since startup, by whether they came home.
func (m *Monitor) Counts(pool core.PoolID) hitrate.Counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.opts.Warm.Counts(pool)
}

// EachLatency calls f with the recent median and 99th percentile, in seconds, of each node that has
// responded recently. f must not call the Monitor.
func (m *Monitor) EachLatency(f func(pool core.PoolID, node core.NodeID, p50, p99 float64)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.snapshot()
	for i := range s.Pools {
		pool := &s.Pools[i]
		for ref, n := range cmp.Or(m.read(pool), &poolMeter{}).nodes {
			if n == nil {
				continue
			}
			if _, l := n.recent(); l != (latencies{}) {
				f(pool.ID, pool.Nodes[ref].ID, l.quantile(0.5)/1e3, l.quantile(0.99)/1e3)
			}
		}
	}
}

// Keys returns a copy of a pool's tracked keys, each with the number of keys that it represents in
// the sample.
func (m *Monitor) Keys(pool core.PoolID) iter.Seq2[core.KeyHash, float64] {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.All(maps.Collect(m.opts.Warm.Keys(pool)))
}
