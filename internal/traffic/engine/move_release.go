package engine

import (
	"cmp"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
)

// During shutdown, the engine disconnects the clients of pools whose connections follow their
// owners. Each node's clients are disconnected at the pool's rate or, if that would take too long,
// evenly over the remaining time.
//
//	planRelease      Drain or HandOver begins
//	releaseSome      called in every turn from then on
//	releaseOfNode    disconnect the clients of one node that are due

const (
	releaseEvery = 20 * time.Millisecond
	// releaseMargin is the time reserved for the last clients to finish a message and close. At
	// most half of the available time is reserved.
	releaseMargin = 3 * time.Second
	// noDeadline is the duration used for a shutdown without a deadline.
	noDeadline = time.Duration(never / 4)
)

// ending is a loop's shutdown state.
type ending struct {
	until      mono.Time // deadline for disconnecting all clients; never if not shutting down
	admitUntil mono.Time // when the throttle backlogs are closed
	atOnce     bool      // start immediately, rather than as late as the rate allows
	last       mono.Time
	nodes      map[*core.Live]*departures // nodes whose clients have started to leave
}

type departures struct {
	conns []kernel.Token // node connections of the long connections still to be released
	owed  float64        // how many must be released now to meet the deadline
}

// ReleaseWithin shortens a HandOver. Clients that follow their key's owner are disconnected
// starting now, as in a Drain that lasts for limit.
func (e *Engine) ReleaseWithin(limit time.Duration) { e.planRelease(limit, true) }

func (e *Engine) planRelease(limit time.Duration, atOnce bool) {
	span := max(limit/2, limit-releaseMargin, 0)
	e.warnOfFastRelease(limit, span, atOnce)
	for _, l := range e.loops {
		l.post(func(l *loop) {
			r := &l.ending
			r.until = min(r.until, l.now.Add(span))
			r.atOnce = r.atOnce || atOnce
			r.last = l.now
			l.throttle.reschedule()
			r.admitUntil = r.until
			if r.atOnce {
				r.admitUntil = l.now // new clients would be disconnected as soon as they connect
			}
		})
	}
}

func (e *Engine) warnOfFastRelease(limit, span time.Duration, atOnce bool) {
	snapshot := e.opts.Snapshot.Load()
	if snapshot == nil {
		return
	}
	flag := "--upgrade-drain"
	before := time.Duration(0)
	if atOnce {
		flag = "--drain"
		before = max(0, e.opts.DrainTime-limit)
	}
	for i := range snapshot.Pools {
		pool := &snapshot.Pools[i]
		longest := time.Duration(0)
		for j := 0; j < len(pool.Nodes) && pool.Settings.Moves.Rate > 0; j++ {
			longest = max(longest, releaseTime(pool, pool.Nodes[j].Live))
		}
		if longest > span {
			enough := (before + longest + releaseMargin + time.Second).Truncate(time.Second)
			e.opts.Log.Warn("closing connections faster than moves.rate to meet the drain deadline; "+flag+" "+enough.String()+" would have kept to the rate", "pool", string(pool.ID))
		}
	}
}

func releaseRate(pool *core.PoolView) int {
	return cmp.Or(int(pool.Pace.Rate), pool.Settings.Moves.Rate)
}

// releaseTime estimates how long it takes to disconnect a node's clients. It includes in-flight
// requests, because streamed responses are counted there.
func releaseTime(pool *core.PoolView, node *core.Live) time.Duration {
	return time.Duration(node.Conns.Load()+node.InFlight.Load()) * time.Second / time.Duration(releaseRate(pool))
}

func (l *loop) releaseSome() {
	r := &l.ending
	if r.until == never || len(l.longConns) == 0 {
		return
	}
	if passed := l.now.Sub(r.last); passed >= releaseEvery {
		share := float64(passed) / float64(max(passed, r.until.Sub(r.last)))
		r.last = l.now
		pools := l.engine.opts.Snapshot.Load().Pools
		for i := range pools {
			for j := 0; j < len(pools[i].Nodes) && pools[i].Settings.Moves.Rate > 0; j++ {
				l.releaseOfNode(&pools[i], pools[i].Nodes[j].Live, share)
			}
		}
	}
	if len(r.nodes) > 0 {
		l.wakeBy(r.last.Add(releaseEvery))
	}
}

// releaseOfNode disconnects as many of a node's clients as the rate allows, and at least the given
// share of those remaining.
func (l *loop) releaseOfNode(pool *core.PoolView, live *core.Live, share float64) {
	r := &l.ending
	list := l.longConns[live]
	going := r.nodes[live]
	if list == nil || (going == nil && !r.atOnce && r.until.Sub(l.now) > releaseTime(pool, live)+2*maxWait) {
		return
	}
	if going == nil {
		going = &departures{}
		r.nodes[live] = going
	}
	if len(going.conns) == 0 { // refill when empty, to include connections that arrived meanwhile
		for _, index := range list.conns {
			if c := l.slab.at(index); !c.leaving() {
				going.conns = append(going.conns, c.token())
			}
		}
		going.owed = 0
	}
	going.owed += share * (float64(len(going.conns)) - going.owed)
	for p := newPacer(&live.NextRelease, releaseRate(pool)); len(going.conns) > 0; going.conns = going.conns[1:] {
		if c := l.slab.findLong(going.conns[0]); c != nil && !c.leaving() {
			if !p.take(l.now) {
				if going.owed < 1 && share < 1 {
					return
				}
				p.next.Add(p.interval) // loops that are ahead of schedule compensate
			}
			l.releaseOne(c)
		}
		going.owed--
	}
}

func (l *loop) releaseOne(node *conn) {
	defer l.recoverPanic(node)
	if node.tunnel != nil {
		l.redirects.releaseTunnel(node.tunnel)
	} else {
		l.moveResponse(node.exchange, "", core.MovedByShutdown, false)
	}
}
