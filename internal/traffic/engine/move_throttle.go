package engine

import (
	"container/heap"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/mqtt"
	"roost/internal/traffic/proxy"
)

// New long connections that exceed a node's rate wait in that node's backlog. Like dials that wait
// for an owner, they hold no attempt while waiting, and choose a node again afterwards.
//
//	throttleTCP, throttleExchange    proceed (throttle.admit), or
//	throttle.join                    wait in the backlog
//	throttle.run                     retry the oldest dials (runWaiter), or time them out
//	dropIfClosed                     the client has given up
//	throttle.leave                   remove the dial after any of these (endDial)

const (
	// maxThrottleWait is the maximum wait in a backlog. It is below 10 s, the shortest timeout
	// among MQTT clients.
	maxThrottleWait = 8 * time.Second
	// maxBacklogSteps is the maximum number of dials that leave backlogs per turn.
	maxBacklogSteps = 256
)

// throttleHost is the part of the loop that a throttle uses. Both methods take the dial out of its
// backlog.
type throttleHost interface {
	runWaiter(*dialing)      // chooses a node again
	closeThrottled(*dialing) // closes the client
}

// throttle limits the rate of one loop's new long connections to each node. Times are those of the
// loop's monotonic clock.
type throttle struct {
	host     throttleHost
	backlogs map[*core.Live]*backlog
	waiting  int       // total number of dials in backlogs
	due      mono.Time // earliest time at which any backlog needs attention
	lastJoin mono.Time
}

func newThrottle(host throttleHost) throttle {
	return throttle{host: host, backlogs: map[*core.Live]*backlog{}}
}

// backlog is a heap of waiting dials, oldest first. A dial that moves here from another node's
// backlog keeps its age.
type backlog struct {
	dials []*dialing
	pacer pacer
	node  *core.Live
	pool  *core.PoolLive
}

// admit reports whether d may connect to its node now, and if so counts it against the rate. A rate
// of 0 is unlimited.
func (th *throttle) admit(d *dialing, rate int, now mono.Time) bool {
	if rate == 0 {
		return true
	}
	live := d.attempt.Live
	p := newPacer(&live.NextConn, rate)
	if b := th.backlogs[live]; b != nil {
		b.pacer = p
		if d.throttledAt == 0 || b.dials[0].throttledAt < d.throttledAt {
			return false
		}
	}
	return byAge(p, d, now).take(now)
}

// byAge adjusts p to admit clients that have waited longer first, which roughly preserves their
// order across loops.
func byAge(p pacer, d *dialing, now mono.Time) pacer {
	left := maxThrottleWait
	if d.throttledAt != 0 {
		left = max(0, left-now.Sub(d.throttledAt))
	}
	p.early -= p.early / 3 * left / maxThrottleWait
	return p
}

// join adds d to its node's backlog. It closes the client instead if too many dials are waiting.
func (th *throttle) join(d *dialing, rate int, now mono.Time) {
	live := d.attempt.Live
	if th.waiting == maxParkedTunnels {
		th.host.closeThrottled(d)
		return
	}
	b := th.backlogs[live]
	if b == nil {
		b = &backlog{pacer: newPacer(&live.NextConn, rate), node: live, pool: d.attempt.Pool}
		th.backlogs[live] = b
	}
	if d.throttledAt == 0 {
		th.lastJoin = max(now, th.lastJoin+1) // keep timestamps unique
		d.throttledAt = th.lastJoin
	}
	*d.phase = phaseThrottled
	d.backlog = b
	d.parkedAt = 0
	heap.Push(b, d)
	if d.place == 0 {
		th.due = 0
	}
	th.waiting++
	b.pool.Throttled.Add(1)
}

// nextRun returns the time at which run next has work to do.
func (th *throttle) nextRun() mono.Time {
	if th.waiting == 0 {
		return never
	}
	return th.due
}

// reschedule makes the next run look at every backlog.
func (th *throttle) reschedule() { th.due = 0 }

// run retries the dials that are due, and rejects those that have waited too long or are still
// waiting at admitUntil.
func (th *throttle) run(now, admitUntil mono.Time) {
	if th.waiting == 0 || now < th.due {
		return
	}
	th.due = never
	steps := 0
	for _, b := range th.backlogs {
		for ; len(b.dials) > 0; steps++ {
			d := b.dials[0]
			deadline := min(d.throttledAt.Add(maxThrottleWait), admitUntil)
			if due := min(deadline, byAge(b.pacer, d, now).readyAt()); now < due || steps == maxBacklogSteps {
				th.due = min(th.due, due)
				break
			}
			if now >= deadline {
				th.host.closeThrottled(d)
			} else {
				th.host.runWaiter(d)
			}
		}
	}
}

// leave removes d from its backlog and records how long it waited.
func (th *throttle) leave(d *dialing, now mono.Time) {
	b := d.backlog
	heap.Remove(b, d.place)
	if len(b.dials) == 0 {
		delete(th.backlogs, b.node)
	}
	d.backlog = nil
	th.waiting--
	b.pool.Throttled.Add(-1)
	if waited := max(0, now.Sub(d.throttledAt)); d.tunnel != nil {
		d.tunnel.session.Record.Queued = int64(waited)
	} else {
		d.exchange.Record.Queued = int64(waited)
	}
}

func (b *backlog) Len() int           { return len(b.dials) }
func (b *backlog) Less(i, j int) bool { return b.dials[i].throttledAt < b.dials[j].throttledAt }

func (b *backlog) Swap(i, j int) {
	b.dials[i], b.dials[j] = b.dials[j], b.dials[i]
	b.dials[i].place = i
	b.dials[j].place = j
}

func (b *backlog) Push(x any) {
	d := x.(*dialing)
	d.place = len(b.dials)
	b.dials = append(b.dials, d)
}

func (b *backlog) Pop() any {
	last := len(b.dials) - 1
	d := b.dials[last]
	b.dials[last] = nil
	b.dials = b.dials[:last]
	return d
}

// throttleTCP and throttleExchange apply the node's rate limit for new connections. They return
// true if the client must wait or has been closed.
func (l *loop) throttleTCP(t *tunnel) bool {
	tcp := t.session
	if !tcp.settings.Moves.LimitsNew || l.throttle.admit(&tcp.dialing, int(tcp.Pool.Pace.Rate), l.now) {
		return false
	}
	tcp.Withdraw()
	l.joinBacklog(&tcp.dialing, int(tcp.Pool.Pace.Rate))
	return true
}

func (l *loop) throttleExchange(ex *exchange, input []byte) bool {
	if !ex.Settings().Moves.LimitsNew || !ex.AsksUpgrade() || l.throttle.admit(ex.ownDial(), int(ex.Pool.Pace.Rate), l.now) {
		return false
	}
	l.saveInput(ex.client, input)
	ex.Withdraw()
	l.joinBacklog(&ex.dialing, int(ex.Pool.Pace.Rate))
	return true
}

func (l *loop) joinBacklog(d *dialing, rate int) {
	if l.closedWithoutData(d) {
		l.closeThrottled(d)
		return
	}
	l.throttle.join(d, rate, l.now)
}

// dropIfClosed removes a client from its backlog if it has given up, and reports whether it did.
// Otherwise clients that have already left could use up the whole rate.
func (l *loop) dropIfClosed(c *conn, gone bool) bool {
	d := dialingOf(c)
	if d == nil || *d.phase != phaseThrottled || (!gone && !l.closedWithoutData(d)) {
		return false
	}
	l.closeThrottled(d)
	return true
}

// closedWithoutData reports whether a client has closed its side without leaving data for its node.
// Some devices send a reading and close immediately, and their data must be delivered.
func (l *loop) closedWithoutData(d *dialing) bool {
	c := d.client
	if !c.hup && !c.eof {
		return false
	}
	if d.tunnel == nil {
		return true
	}
	if !hasPayload(l.input(c)) && !c.eof {
		if b, errno := l.readInput(c, proxy.MaxPeek); errno == 0 {
			l.saveInput(c, b)
		}
		c.readAgain()
	}
	return !hasPayload(l.input(c))
}

// hasPayload reports whether a client's first bytes contain anything other than an MQTT CONNECT.
func hasPayload(first []byte) bool {
	connect, _ := mqtt.ReadConnect(unsafeString(first))
	return len(first) > 0 && (connect.Version == 0 || len(first) > connect.Size)
}

// closeThrottled closes a throttled client without a reply, because some clients never reconnect
// after an error.
func (l *loop) closeThrottled(d *dialing) {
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
