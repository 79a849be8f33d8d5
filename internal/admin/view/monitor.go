// Package view makes what 'roost top' and the web page draw: all figures and sentences of an [api.View], and the stream of its changes.
//
// Counters are read each second whether anybody watches or not, so that the first view has rates. All else is done only for viewers.
package view

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/admin/api"
	"roost/internal/traffic/warm"
)

// Tracker is what a Monitor needs of a [warm.Tracker].
type Tracker interface {
	Collect(s *roost.Snapshot, now int64) (wait time.Duration)
	Counts(roost.PoolID) warm.Counts
	Report(p *roost.PoolView, now int64) warm.Report
	Keys(roost.PoolID) iter.Seq2[roost.KeyHash, float64]
}

// Options are where a Monitor reads. All are needed.
type Options struct {
	Snapshot *atomic.Pointer[roost.Snapshot]
	Warm     Tracker             // nobody else may call these methods
	Status   func() roost.Status // may call Describe
	Settings func() roost.Admin
	Events   func(n int) []api.Event // the latest first
	Outcomes func(roost.PoolID) roost.Outcomes
}

// Monitor keeps the recent past of all pools. Its methods may be called by several goroutines.
type Monitor struct {
	opts Options

	mu    sync.Mutex // guards opts.Warm and all below
	clock clock
	pools map[*roost.PoolLive]*poolMeter // those that have had requests
	feeds map[roost.PoolID]*feed
}

// New returns a Monitor. Run must follow.
func New(o Options) *Monitor {
	return &Monitor{opts: o, clock: newClock(time.Now()), pools: map[*roost.PoolLive]*poolMeter{}, feeds: map[roost.PoolID]*feed{}}
}

// Run collects keys, reads counters and feeds viewers until ctx ends.
func (m *Monitor) Run(ctx context.Context) error {
	second, collect := time.NewTicker(time.Second), time.NewTimer(0)
	defer second.Stop()
	defer collect.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-collect.C:
			m.mu.Lock()
			collect.Reset(m.opts.Warm.Collect(m.opts.Snapshot.Load(), time.Now().UnixNano()))
			m.mu.Unlock()
		case <-second.C:
			if watched := m.sample(time.Now()); watched {
				m.publish(m.gather())
			}
		}
	}
}

// sample notes all counters as they are now.
func (m *Monitor) sample(now time.Time) (watched bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clock.advance(now)
	s := m.snapshot()
	for i := range s.Pools {
		if p := m.read(&s.Pools[i]); p != nil {
			p.note(&m.clock, now)
		}
	}
	maps.DeleteFunc(m.pools, func(_ *roost.PoolLive, p *poolMeter) bool { return p.noted != m.clock.tick })
	return len(m.feeds) > 0
}

func (m *Monitor) snapshot() *roost.Snapshot {
	if s := m.opts.Snapshot.Load(); s != nil {
		return s
	}
	return &roost.Snapshot{}
}

// read brings the meter of a pool up to date. A pool that never had a request has none.
func (m *Monitor) read(pool *roost.PoolView) *poolMeter {
	p, outcomes := m.pools[pool.Live], m.opts.Outcomes(pool.ID)
	if p == nil {
		if outcomes == (roost.Outcomes{}) && !slices.ContainsFunc(pool.Nodes, wasAsked) {
			return nil
		}
		p = &poolMeter{}
		m.pools[pool.Live] = p
	}
	p.read(pool, outcomes, m.opts.Warm.Counts(pool.ID))
	return p
}

// facts are what a view tells beside counters and keys.
type facts struct {
	status   roost.Status
	events   []api.Event
	showKeys roost.ShowKeys
}

// gather must be called without mu.
func (m *Monitor) gather() *facts {
	return &facts{m.opts.Status(), m.opts.Events(maxEvents), m.opts.Settings().ShowKeys}
}

// View returns the view of a pool; with "" that of the busiest. The error is a *roost.ChangeError: there is no such pool.
func (m *Monitor) View(pool roost.PoolID) (*api.View, error) {
	f := m.gather()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view(pool, f)
}

func (m *Monitor) view(id roost.PoolID, f *facts) (*api.View, error) {
	m.opts.Warm.Collect(m.opts.Snapshot.Load(), time.Now().UnixNano()) // else keys would lag behind their requests
	pool, err := m.find(id)
	if err != nil {
		return nil, err
	}
	s := scene{facts: f, now: time.Now(), clock: &m.clock, pool: pool, meter: &poolMeter{}}
	if pool.ID != "" {
		s.report = m.opts.Warm.Report(pool, s.now.UnixNano())
		if p := m.read(pool); p != nil {
			s.meter = p
		}
	}
	return s.view(), nil
}

// find returns the busiest pool for "", and an empty one if the balancer has none.
func (m *Monitor) find(id roost.PoolID) (*roost.PoolView, error) {
	s, busiest, most := m.snapshot(), &roost.PoolView{}, []float64(nil)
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
		return nil, &roost.ChangeError{Code: roost.CodeNoPool, Text: fmt.Sprintf("there is no pool %q", id)}
	}
	return busiest, nil
}

// Describe sets CameHome in each of pools.
func (m *Monitor) Describe(pools []roost.PoolStatus) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s, shares := m.snapshot(), map[roost.PoolID]*roost.CameHome{}
	for i := range s.Pools {
		if p := m.read(&s.Pools[i]); p != nil {
			shares[s.Pools[i].ID] = p.cameHome()
		}
	}
	for i := range pools {
		pools[i].CameHome = shares[pools[i].ID]
	}
}

// Counts are the requests of a pool since the start, by whether they came home.
func (m *Monitor) Counts(pool roost.PoolID) warm.Counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.opts.Warm.Counts(pool)
}

// Keys returns a copy of the followed keys of a pool, each with the number of keys that it stands for.
func (m *Monitor) Keys(pool roost.PoolID) iter.Seq2[roost.KeyHash, float64] {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.All(maps.Collect(m.opts.Warm.Keys(pool)))
}
