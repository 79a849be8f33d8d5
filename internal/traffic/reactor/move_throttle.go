package reactor

import (
	"container/heap"
	"time"

	"roost"
	"roost/internal/traffic/proxy"
)

// New long connections above a node's rate wait in its backlog. Like those that wait for owners they have no attempt meanwhile, and
// choose again afterwards.
//
//	throttleTCP, throttleExchange   go on, or
//	joinBacklog                     wait
//	runBacklogs                     the oldest try again (runWaiter), or have waited for too long
//	dropIfClosed                    the client has given up
//	leaveBacklog                    after any of these (endDial)

const (
	// maxThrottleWait is below the 10 s after which the least patient MQTT clients give up.
	maxThrottleWait = 8 * time.Second
	// maxBacklogSteps is how many leave backlogs in one turn.
	maxBacklogSteps = 256
)

// throttle is what a loop keeps to limit new connections to nodes.
type throttle struct {
	backlogs map[*roost.Live]*backlog
	waiting  int   // in all of them
	due      int64 // none has anything to do before
	lastJoin int64
}

// backlog is a heap with the oldest first: who comes over from another node keeps its age.
type backlog struct {
	dials []*dialing
	pacer pacer
	node  *roost.Live
	pool  *roost.PoolLive
}

// throttleTCP and throttleExchange report whether the client has to wait for the node of its attempt, or was closed.
func (l *loop) throttleTCP(t *tunnel) bool {
	tcp := t.session
	if !tcp.settings.Moves.LimitsNew || l.withinRate(&tcp.dialing, tcp.Pool.Pace.Rate) {
		return false
	}
	tcp.Withdraw()
	l.joinBacklog(&tcp.dialing, tcp.Pool.Pace.Rate)
	return true
}

func (l *loop) throttleExchange(ex *exchange, input []byte) bool {
	if !ex.Settings().Moves.LimitsNew || !ex.AsksUpgrade() || l.withinRate(ex.ownDial(), ex.Pool.Pace.Rate) {
		return false
	}
	l.saveInput(ex.client, input)
	ex.Withdraw()
	l.joinBacklog(&ex.dialing, ex.Pool.Pace.Rate)
	return true
}

func (l *loop) withinRate(d *dialing, rate int) bool {
	if rate == 0 {
		return true
	}
	live := d.attempt.Live
	p := newPacer(&live.NextConn, rate)
	if b := l.throttle.backlogs[live]; b != nil {
		if b.pacer = p; d.throttledAt == 0 || b.dials[0].throttledAt < d.throttledAt {
			return false
		}
	}
	return l.byAge(p, d).take(l.mono)
}

// byAge lets a client go the earlier the longer it has waited. That keeps a rough order between loops.
func (l *loop) byAge(p pacer, d *dialing) pacer {
	left := int64(maxThrottleWait)
	if d.throttledAt != 0 {
		left = max(0, left-(l.mono-d.throttledAt))
	}
	p.early -= p.early / 3 * left / int64(maxThrottleWait)
	return p
}

func (l *loop) joinBacklog(d *dialing, rate int) {
	th, live := &l.throttle, d.attempt.Live
	if d.client.hup || d.client.eof || th.waiting == maxParkedTunnels {
		l.turnAway(d)
		return
	}
	b := th.backlogs[live]
	if b == nil {
		b = &backlog{pacer: newPacer(&live.NextConn, rate), node: live, pool: d.attempt.Pool}
		th.backlogs[live] = b
	}
	if d.throttledAt == 0 {
		th.lastJoin = max(l.mono, th.lastJoin+1) // no two are of the same age
		d.throttledAt = th.lastJoin
	}
	d.waits, d.backlog, d.parkedAt = waitsOwner, b, 0
	if heap.Push(b, d); d.place == 0 {
		th.due = 0
	}
	th.waiting++
	b.pool.Throttled.Add(1)
}

func (l *loop) runBacklogs() {
	th := &l.throttle
	if th.waiting == 0 || l.mono < th.due {
		return
	}
	th.due = never
	steps := 0
	for _, b := range th.backlogs {
		for ; len(b.dials) > 0; steps++ {
			d := b.dials[0]
			deadline := min(d.throttledAt+int64(maxThrottleWait), l.ending.admitUntil)
			if due := min(deadline, l.byAge(b.pacer, d).readyAt()); l.mono < due || steps == maxBacklogSteps {
				th.due = min(th.due, due)
				break
			}
			if l.mono >= deadline {
				l.turnAway(d)
			} else {
				l.runWaiter(d)
			}
		}
	}
}

// dropIfClosed takes a client in a backlog that has closed its side for gone. Else impatient clients could use up the whole rate.
func (l *loop) dropIfClosed(c *conn) bool {
	d := dialingOf(c)
	if d == nil || d.backlog == nil {
		return false
	}
	l.turnAway(d)
	return true
}

// turnAway says nothing to the client: after an error some never come back.
func (l *loop) turnAway(d *dialing) {
	defer l.recoverPanic(d.client)
	l.endDial(d)
	why := proxy.LocalReply{Status: 503, Code: "rate_limited"}
	if d.tunnel != nil {
		l.rejectTCP(d.client, d.tunnel.session, why)
		return
	}
	d.exchange.Record.Reason = why.Code
	l.abortResponse(d.exchange)
}

func (l *loop) leaveBacklog(d *dialing) {
	b := d.backlog
	if heap.Remove(b, d.place); len(b.dials) == 0 {
		delete(l.throttle.backlogs, b.node)
	}
	d.backlog = nil
	l.throttle.waiting--
	b.pool.Throttled.Add(-1)
	if waited := max(0, l.mono-d.throttledAt); d.tunnel != nil {
		d.tunnel.session.Record.Queued = waited
	} else {
		d.exchange.Record.Queued = waited
	}
}

func (b *backlog) Len() int           { return len(b.dials) }
func (b *backlog) Less(i, j int) bool { return b.dials[i].throttledAt < b.dials[j].throttledAt }

func (b *backlog) Swap(i, j int) {
	b.dials[i], b.dials[j] = b.dials[j], b.dials[i]
	b.dials[i].place, b.dials[j].place = i, j
}

func (b *backlog) Push(x any) {
	d := x.(*dialing)
	d.place, b.dials = len(b.dials), append(b.dials, d)
}

func (b *backlog) Pop() any {
	last := len(b.dials) - 1
	d := b.dials[last]
	b.dials[last], b.dials = nil, b.dials[:last]
	return d
}
