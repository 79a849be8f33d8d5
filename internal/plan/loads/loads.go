// Package loads turns the live counters of a balancer into the loads of the last seconds, and exchanges those with other balancers.
// It writes the results into the live counters, for package pick: the homes that each key needs, each node's requests from other balancers,
// and whether a node is overloaded.
//
// Guarantee: an idle pool makes no reports and allocates nothing. Without fresh reports a balancer uses its own counts alone.
//
// Trap: a Tracker is for one goroutine. Reports are estimates, so hard limits must not use them.
package loads

import (
	"time"

	"roost"
	"roost/internal/format/keyload"
)

const (
	// TickEvery is how often Tick must be called.
	TickEvery = keyload.SampleEvery

	ticksPerSecond = int(time.Second / TickEvery)
)

// Tracker follows the pools of one balancer. The zero value is ready for use.
type Tracker struct {
	pools    []*pool
	byRoster map[uint64]*pool
	ticks    int
}

// Follow sets the pools. Call it before a snapshot is published, so that a new node never looks idle to requests.
func (t *Tracker) Follow(views []roost.PoolView) {
	old := make(map[*roost.PoolLive]*pool, len(t.pools))
	for _, p := range t.pools {
		old[p.view.Live] = p
	}
	t.pools, t.byRoster = nil, map[uint64]*pool{}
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
		t.pools, t.byRoster[p.roster] = append(t.pools, p), p
	}
	for _, p := range old {
		p.reset()
	}
}

// Tick samples the counters. Once a second it returns reports for the other balancers, if send is set. now is in nanoseconds, and never
// goes back.
func (t *Tracker) Tick(now int64, send bool) (reports []Report) {
	t.ticks++
	second := t.ticks%ticksPerSecond == 0
	for _, p := range t.pools {
		p.sample(now)
		if !second {
			continue
		}
		if overlaps := p.keys.TakeOverlaps(); send {
			reports = p.appendReports(reports, overlaps)
		}
	}
	return reports
}
