// Package loads computes recent loads from a balancer's live counters and exchanges them with other
// balancers. It writes the results back to the live counters for package pick: the number of homes
// that each key needs, each node's load from other balancers, and whether a node is overloaded.
//
// An idle pool produces no reports and allocates nothing. Without fresh reports, a balancer uses
// only its own counts. Reports are estimates, so hard limits must not depend on them.
package loads

import (
	"time"

	"roost/internal/core"
	"roost/internal/core/keyload"
	"roost/internal/core/mono"
)

const (
	// TickEvery is how often Tick must be called.
	TickEvery = keyload.SampleEvery

	ticksPerSecond = int(time.Second / TickEvery)
)

// Tracker tracks the loads of one balancer's pools. The zero value is ready for use. It is not safe
// for concurrent use.
type Tracker struct {
	pools    []*pool
	byRoster map[uint64]*pool
	ticks    int
	resting  bool // all pools were at rest after the last tick
}

// Follow sets the pools to track. Call it before publishing a snapshot, so that a new node never
// looks idle to requests.
func (t *Tracker) Follow(views []core.PoolView) {
	old := make(map[*core.PoolLive]*pool, len(t.pools))
	for _, p := range t.pools {
		old[p.live] = p
	}
	t.pools = make([]*pool, 0, len(views))
	t.byRoster = make(map[uint64]*pool, len(views))
	t.resting = false
	for i := range views {
		view := &views[i]
		if !view.Spreads() {
			continue
		}
		p := old[view.Live]
		if p == nil {
			p = &pool{}
		}
		delete(old, view.Live)
		p.follow(view)
		t.pools = append(t.pools, p)
		t.byRoster[p.roster] = p
	}
	for _, p := range old {
		p.reset()
	}
}

// Tick samples the counters. If send is set, it returns reports for the other balancers once a
// second. now is in nanoseconds and must never decrease.
func (t *Tracker) Tick(now mono.Time, send bool) (reports []Report) {
	t.ticks++
	second := t.ticks%ticksPerSecond == 0
	t.resting = true
	for _, p := range t.pools {
		unused := p.idle && p.keys.Empty() && p.live.InFlight.Load() == 0
		if unused && !p.changed && !second {
			continue
		}
		p.sample(now)
		t.resting = t.resting && p.idle
		if !second {
			continue
		}
		if overlaps := p.keys.TakeOverlaps(); send {
			reports = p.appendReports(reports, overlaps)
		}
	}
	return reports
}

// Resting reports whether the loads of all nodes are zero. Ticks may then be left out until the next request,
// report or snapshot.
func (t *Tracker) Resting() bool { return t.resting }
