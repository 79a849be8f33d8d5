// Package view computes the figures and text of an [api.View], which 'roost top' and the web page
// draw, and the stream of its changes.
//
// Counters are sampled every second even without viewers, so that the first view already has rates.
// All other work is done only while there are viewers.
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

// Tracker is the subset of [warm.Tracker] that a Monitor uses.
type Tracker interface {
	Collect(s *roost.Snapshot, now int64) (wait time.Duration)
	Counts(roost.PoolID) warm.Counts
	Report(p *roost.PoolView, now int64) warm.Report
	Keys(roost.PoolID) iter.Seq2[roost.KeyHash, float64]
}

// Options holds the data sources of a Monitor. All fields are required.
type Options struct {
	Snapshot *atomic.Pointer[roost.Snapshot]
	Warm     Tracker             // only the Monitor may call these methods
	Status   func() roost.Status // may call Describe
	Settings func() roost.Admin
	Events   func(n int) []api.Event // returns the newest event first
	Outcomes func(roost.PoolID) roost.Outcomes
}

// Monitor keeps the recent statistics of all pools. It is safe for concurrent use.
type Monitor struct {
	opts Options

	mu    sync.Mutex // guards opts.Warm and all below
	clock clock
	pools map[*roost.PoolLive]*poolMeter // only pools that have had requests
	feeds map[roost.PoolID]*feed
}

// New returns a Monitor. The caller must then call Run.
func New(o Options) *Monitor {
	return &Monitor{opts: o, clock: newClock(time.Now()), pools: map[*roost.PoolLive]*poolMeter{}, feeds: map[roost.PoolID]*feed{}}
}

// Run collects keys, samples counters and publishes to viewers until ctx is done.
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

// sample records all counters and reports whether there are viewers.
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

// read updates and returns the meter of a pool. It returns nil if the pool never had a request.
func (m *Monitor) read(pool *roost.PoolView) *poolMeter {
	p, outcomes := m.pools[pool.Live], m.opts.Outcomes(pool.ID)
	if p == nil {
		if outcomes == (roost.Outcomes{}) && !slices.ContainsFunc(pool.Nodes, hasRequests) {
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
	status   roost.Status
	events   []api.Event
	showKeys roost.ShowKeys
}

// gather collects the facts. m.mu must not be held.
func (m *Monitor) gather() *facts {
	return &facts{m.opts.Status(), m.opts.Events(maxEvents), m.opts.Settings().ShowKeys}
}

// View returns the view of a pool, or of the busiest pool if pool is empty. If the pool does not
// exist, the error is a *roost.ChangeError.
func (m *Monitor) View(pool roost.PoolID) (*api.View, error) {
	f := m.gather()
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view(pool, f)
}

func (m *Monitor) view(id roost.PoolID, f *facts) (*api.View, error) {
	m.opts.Warm.Collect(m.opts.Snapshot.Load(), time.Now().UnixNano()) // otherwise keys would lag behind their requests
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

// find returns the pool with the given ID. If id is empty, it returns the busiest pool, or an empty
// PoolView if there are no pools.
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

// Counts returns a pool's request counts since startup, by whether they came home.
func (m *Monitor) Counts(pool roost.PoolID) warm.Counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.opts.Warm.Counts(pool)
}

// Keys returns a copy of a pool's tracked keys, each with the number of keys that it represents in
// the sample.
func (m *Monitor) Keys(pool roost.PoolID) iter.Seq2[roost.KeyHash, float64] {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.All(maps.Collect(m.opts.Warm.Keys(pool)))
}
