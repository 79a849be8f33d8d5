package control

import (
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/plan/health"
)

// judgeProbe lets health judge what a probe found. A result for a node that is gone, or for an address that it no longer has,
// says nothing.
func (w *World) judgeProbe(now int64, r *roost.ProbeResult) {
	i := slices.IndexFunc(w.pools, func(p *pool) bool { return p.conf.ID == r.Pool })
	if i < 0 {
		return
	}
	p := w.pools[i]
	n := p.allNodes[r.Node]
	if n == nil || !n.listed || n.probedAddr(p) != r.Addr {
		return
	}
	before := n.health
	n.health.Probed(p.healthSettings(n), now, health.Probe{OK: r.OK, Reason: r.Reason})
	if !r.OK && before.Verdict == roost.Well {
		w.do(Urge{r.Pool, r.Node}) // a death takes several probes, and must not wait an interval for each
	}
	n.refuses = r.Refused
	n.memory = r.Memory
	n.trackSilence(r, now)
	n.deadByAnswers = n.deadByAnswers && r.OK
	w.applyHealth(now, p, n, &before)
}

// judgeNodes lets health judge what requests met since the last tick, and lets time pass for every node.
func (w *World) judgeNodes(now int64) {
	for _, p := range w.pools {
		for _, n := range p.nodes {
			if n.listed {
				w.judgeTraffic(now, p, n)
			}
		}
		p.dropUnusedNodes()
	}
	w.removedPools = slices.DeleteFunc(w.removedPools, func(p *pool) bool { p.dropUnusedNodes(); return !p.inUse() })
}

// judgeTraffic lets health judge what requests met at one node.
func (w *World) judgeTraffic(now int64, p *pool, n *node) {
	before, settings := n.health, p.healthSettings(n)
	passive, doubled := n.readPassive()
	if doubled {
		w.log(slog.LevelError, "attempts were ended twice: a bug in the data path", n.logAttrs(p)...)
	}
	if passive != (health.Passive{}) {
		trouble := passive.ConnectFail+passive.Broken > 0
		silent := p.adjustPassive(&passive, settings)
		n.health.RequestsEnded(settings, now, passive)
		n.deadByAnswers = !silent && (n.deadByAnswers || before.Verdict != roost.Dead)
		if trouble && before.Verdict != roost.Dead && settings.Kind != roost.HealthNone {
			w.do(Urge{p.conf.ID, n.conf.ID})
		}
	}
	n.health.Tick(settings, now)
	w.applyHealth(now, p, n, &before)
	w.endLostConns(now, p, n)
}

// applyHealth acts on what health says of n: whether it is a suspect, dead for all, or reached through another balancer. It logs
// a new verdict.
func (w *World) applyHealth(now int64, p *pool, n *node, before *health.Node) {
	if mine, serving := n.reach(p), w.isServing(now, p, n); mine != n.lastReach || serving != n.serving {
		n.lastReach, n.serving = mine, serving
		key := nodeKey{p.conf.ID, n.conf.ID}
		w.suspect(now, key, mine)
		w.reportsPending = w.reportsPending || w.cluster.isSuspect(key)
	}
	w.agreeOnDeath(now, p, n)
	n.via = w.findRelay(p, n)
	p.checkView(now, n)
	if n.health.Verdict == before.Verdict {
		if n.health.Reason != before.Reason {
			p.facts = nil
		}
		return
	}
	p.facts = nil
	if before.Verdict == roost.Dead {
		n.live.Back.Store(now)
		n.live.HoldUntil.Store(0) // requests may wait for the node
	}
	attrs := append(n.logAttrs(p), slog.String("health", n.health.Verdict.Health()), slog.String("was", before.Verdict.String()),
		slog.String("was_health", before.Verdict.Health()))
	if n.health.Reason != "" {
		attrs = append(attrs, slog.String("reason", n.health.Reason))
	}
	level := slog.LevelInfo
	switch {
	case n.health.Verdict == roost.Dead || n.health.Verdict == roost.Ailing:
		level = slog.LevelWarn
	case before.Verdict == roost.Unproven:
		level = slog.LevelDebug // at a start every node becomes well
	}
	message := "node is " + n.health.Verdict.Health()
	if n.health.Verdict == roost.Unproven {
		message = "node is being checked"
	}
	w.log(level, message, attrs...)
}

// healthSettings returns how n is judged. A node that sleeps is not probed: that would wake it, or find it dead.
func (p *pool) healthSettings(n *node) *roost.HealthSettings {
	if n.conf.Sleeps {
		return &p.unprobedHealth
	}
	return &p.conf.Health
}

// counters are the cumulative counts of a roost.Live.
type counters struct{ requests, connectFail, broken, errors, doubleEnds uint64 }

func readCounters(l *roost.Live) counters {
	return counters{l.Requests.Load(), l.ConnectFail.Load(), l.Broken.Load(), l.Errors.Load(), l.DoubleEnds.Load()}
}

// readPassive returns what requests met since the last call, and whether an attempt was ended twice for the first time.
func (n *node) readPassive() (passive health.Passive, doubled bool) {
	was := n.counters
	n.counters = readCounters(n.live)
	passive = health.Passive{ConnectFail: n.counters.connectFail - was.connectFail, Broken: n.counters.broken - was.broken,
		Errors: n.counters.errors - was.errors, Failing: takeKeys(&n.live.Failing), Served: takeKeys(&n.live.Served)}
	// Requests end while the counters are read one by one, so the sum may be ahead of the total for a tick.
	bad := passive.ConnectFail + passive.Broken + passive.Errors
	if ended := n.counters.requests - was.requests; ended > bad {
		passive.Good = ended - bad
	}
	if n.conf.Sleeps {
		passive.ConnectFail = 0 // nothing listens until it is woken
	}
	switch { // the worst one is the reason
	case passive.ConnectFail > 0:
	case passive.Broken > 0:
		passive.LastReason = "connections broke before an answer"
	case passive.Errors > 0:
		passive.LastReason = "status 500 or more"
	}
	return passive, was.doubleEnds == 0 && n.counters.doubleEnds > 0
}

// takeKeys empties a set that requests fill. Most are empty most of the time, and are not written then.
func takeKeys(from *atomic.Uint64) roost.KeySet {
	if from.Load() == 0 {
		return 0
	}
	return roost.KeySet(from.Swap(0))
}

// adjustPassive completes what requests met at a node, for health to judge, and reports whether the node was silent. A failed
// connection is silence. One that broke, or brought nothing in time, may be the work of a function that crashes or hangs; a probe
// is asked for at once, and knows better.
func (p *pool) adjustPassive(passive *health.Passive, settings *roost.HealthSettings) (silent bool) {
	if passive.Errors+passive.Broken == 0 {
		return passive.ConnectFail > 0
	}
	probed := settings.Kind != roost.HealthNone
	silent = passive.ConnectFail > 0 || passive.Broken > 0 && !probed
	if !silent && p.countDeadByAnswers() >= p.maxDeadByAnswers() {
		passive.Errors, passive.Broken, passive.Failing = 0, 0, 0
	}
	for _, n := range p.nodes {
		passive.Others |= n.health.Served()
	}
	return silent
}

// countDeadByAnswers returns how many nodes are out only for their answers.
func (p *pool) countDeadByAnswers() int {
	n := 0
	for _, o := range p.nodes {
		if o.listed && o.health.Verdict == roost.Dead && o.deadByAnswers {
			n++
		}
	}
	return n
}

// maxDeadByAnswers returns how many nodes may be out only for their answers: a third, and at least one. Without a limit, a
// function that always fails would eject its home, then the next one, and so the whole pool.
func (p *pool) maxDeadByAnswers() int {
	listed := 0
	for _, o := range p.nodes {
		if o.listed {
			listed++
		}
	}
	return max(1, listed/3)
}

const (
	// lostAfter is how long a dead node must be silent before its connections are ended. With the probes that find
	// the death that makes some 8 s: a switch that changes its mind is faster, and clients that wait for a dead
	// machine can connect to the next home.
	lostAfter = 5 * time.Second
	// lostInPanic is the same while no node is left. This balancer may be the one that is cut off, and clients find nothing
	// better elsewhere.
	lostInPanic = 15 * time.Second
)

// trackSilence records whether anybody answered a probe, well or not.
func (n *node) trackSilence(r *roost.ProbeResult, now int64) {
	switch {
	case r.OK || r.Refused:
		n.silence.from = 0
		return
	case n.silence.from == 0:
		n.silence.from = now
	}
	n.silence.to = now
}

// endLostConns decides whether connections to n are ended. Upgraded and raw ones may be silent for days, and TCP takes minutes to
// notice that a machine is gone. The node must be dead for all, and answer nobody, neither probes nor clients. One that refuses
// probes, or answers them badly, may be ending in order, and one that is out for its errors works for others.
func (w *World) endLostConns(now int64, p *pool, n *node) {
	after := lostAfter
	if p.inPanic {
		after = lostInPanic
	}
	heard := max(n.silence.from, n.live.Heard.Load())
	lost := n.dead && n.silence.from != 0 && n.silence.to-heard >= int64(after)
	switch was := n.live.Lost.Load() != 0; {
	case lost && !was:
		n.live.Lost.Store(now)
		if open := n.live.Conns.Load(); open > 0 {
			w.log(slog.LevelWarn, "closing connections to an unhealthy node", append(n.logAttrs(p), slog.Int64("connections", open))...)
		}
	case was && !lost:
		n.live.Lost.Store(0)
	}
}
