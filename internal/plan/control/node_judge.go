package control

import (
	"cmp"
	"log/slog"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/health"
)

// judgeProbe updates a node's health with a probe result. It ignores results for removed nodes and
// for outdated addresses.
func (w *World) judgeProbe(now mono.Time, r *core.ProbeResult) {
	p := w.poolOf(r.Pool)
	if p == nil {
		return
	}
	n := p.allNodes[r.Node]
	if n == nil || !n.listed || n.probedAddr(p) != r.Addr {
		return
	}
	w.noteConnection(now, p, n, r.OK || r.Connected)
	before := n.health
	failedBefore := n.checkFailure
	awaited := p.awaitsCheck(n)
	n.noteCheck(now, r, checkRules{settings: p.healthSettings(n), checksTraffic: p.checksTraffic(n), hasOwners: p.hasOwners()})
	if r.OK && n.health.State == core.Healthy {
		p.noteHealthyCheck(now)
	}
	if !r.Declined {
		n.live.WritesFrom.Store(0)
	}
	// With must_pass, a node that is still being checked here may have clients in an older process.
	mayHaveClients := before.State == core.Healthy || (before.State == core.Checking && p.conf.Health.MustPass)
	if !r.OK && mayHaveClients {
		// It takes several failed probes to make a node unhealthy. Do not wait a full interval for
		// each.
		w.do(ProbeNow{Pool: r.Pool, Node: r.Node})
	}
	if p.mover != nil && n.memory != float32(r.Memory) {
		w.activity.add(p)
	}
	n.memory = float32(r.Memory)
	w.hurryChecks(now, p, n)
	w.applyHealth(now, p, n, &before)
	if n.checkFailure != failedBefore || n.health.State != before.State {
		w.noteCheckFailure(p, n)
	}
	if awaited && n.startedAt == w.publishedAt {
		w.publishedAt = w.publishedAt.Add(-urgentGap) // the snapshot that added the node must not delay this one
	}
	if p.needsUpdate() || !w.isQuietNode(p, n) {
		w.activity.add(p)
	}
}

// judgeNodes updates the health of the nodes in busy pools with the request outcomes since the last
// tick, and advances their timers.
func (w *World) judgeNodes(now mono.Time) {
	for _, p := range w.busyPools() {
		p.surveyNodes(now)
		w.outcomes = w.outcomes[:0]
		for _, n := range p.nodes {
			w.outcomes = append(w.outcomes, w.readTraffic(p, n))
		}
		w.judgeOutliers(now, p) // after the counters were read, so that it has the samples of the counted requests
		for i, n := range p.nodes {
			if n.listed {
				w.judgeTraffic(now, p, n, w.outcomes[i])
			}
		}
		p.dropUnusedNodes()
	}
	w.removedPools = slices.DeleteFunc(w.removedPools, func(p *pool) bool { p.dropUnusedNodes(); return !p.inUse() })
}

// readTraffic takes the outcomes of a node's requests since the last tick.
func (w *World) readTraffic(p *pool, n *node) health.Passive {
	if !n.listed {
		return health.Passive{}
	}
	passive, doubled := n.readPassive()
	if doubled {
		w.log(slog.LevelError, "request attempts were counted as finished twice: this is a bug in the data path", n.logAttrs(p)...)
	}
	return passive
}

// judgeTraffic updates one node's health with the outcomes that readTraffic took.
func (w *World) judgeTraffic(now mono.Time, p *pool, n *node, passive health.Passive) {
	before := n.health
	settings := p.healthSettings(n)
	if trouble := p.troubleOf(n); trouble != nil || n.trouble != nil { // the supervisor's verdict takes precedence
		n.reset(now)
		n.adoptTrouble(trouble, &before)
		w.applyHealth(now, p, n, &before)
		return
	}
	if passive != (health.Passive{}) {
		w.recordRequests(now, p, n, &passive)
		if passive.ConnectFail+passive.Good > 0 {
			w.noteConnection(now, p, n, passive.ConnectFail == 0)
		}
		if p.requestsShowListeners(n) {
			n.noteListeners(&passive)
		}
		n.noteService(now, settings, passive, p.noHealthyNode)
		trouble := passive.ConnectFail+passive.Broken > 0
		noConnection := p.adjustPassive(now, n, &passive)
		n.judgeRequests(now, settings, passive, noConnection)
		if before.State != core.Unhealthy && n.isEjectedForErrors() {
			p.outliers.NoteEjection()
		}
		if trouble && before.State != core.Unhealthy && settings.Kind != core.HealthNone {
			w.do(ProbeNow{Pool: p.conf.ID, Node: n.conf.ID})
		}
	}
	// Sessions reach an ejected node anyway, so their pools do not shorten ejections for errors. If the node returned while
	// still broken, it would keep the sessions of the other nodes. After failed connects, its checks show that it works again.
	servesSessions := p.conf.Settings.Keeps == core.KeepsSessions && !p.conf.Settings.RefuseUnhealthy
	mayRetryErrors := p.conf.Settings.Fallback == "" && !servesSessions
	isLastResort := p.noHealthyNode && (mayRetryErrors || !n.isEjectedForErrors())
	changed := n.advance(now, settings, p.outliers.Needs(&n.outlier, now), isLastResort)
	if !changed && passive == (health.Passive{}) && w.isQuietNode(p, n) {
		return
	}
	w.applyHealth(now, p, n, &before)
	w.endLostConns(now, p, n)
}

// troubleOf returns why a node's local service is not working, or nil.
func (p *pool) troubleOf(n *node) *core.Trouble {
	local := n.live.Local.Load()
	if local == nil {
		return nil
	}
	hasFallback := p.conf.Settings.Fallback != ""
	mayLeave := p.conf.Intent.Policy.Owner == core.Shared // an owner may still be working on its rooms
	if hasFallback && mayLeave {
		return cmp.Or(local.Hang.Load(), local.Trouble.Load())
	}
	return local.Trouble.Load()
}

// applyHealth acts on n's current health. It updates whether n is reported, dead for all
// balancers, or relayed through a peer, and logs a change of its health.
func (w *World) applyHealth(now mono.Time, p *pool, n *node, before *health.Node) {
	n.weighSilence(now, p.othersOf(n))
	mine := n.reach(p)
	report := ownReport{
		reach:    mine,
		serving:  w.isServing(now, p, n),
		inDoubt:  p.holdsState() && mine == NoAnswer && n.outage.InDoubt(),
		connects: p.hasOwners() && mine.isFailure() && !n.outage.IsDown(),
	}
	if n.updateReport(report) {
		key := nodeKey{p.conf.ID, n.conf.ID}
		w.noteReported(now, key, mine)
		w.reportsPending = w.reportsPending || w.cluster.isReported(key)
	}
	w.agreeOnDeath(now, p, n)
	n.setRelay(w.findRelay(p, n))
	p.checkView(now, n)
	if n.health.State == before.State {
		if n.health.Explain() != before.Explain() {
			p.facts = nil
		}
		return
	}
	p.facts = nil
	if before.State == core.Unhealthy {
		n.live.RecoveredAt.Store(now)
		n.live.BackoffUntil.Store(0) // requests may wait for the node
	}
	attrs := append(n.logAttrs(p), slog.String("health", n.health.State.String()), slog.String("was_health", before.State.String()))
	if n.health.Reason != "" {
		attrs = append(attrs, slog.String("reason", n.health.Reason))
	}
	level := slog.LevelInfo
	switch {
	case p.isBarred(n) && before.State == core.Checking: // such as a replica, in the pool of the primary
	case n.health.State == core.Unhealthy || n.health.State == core.Degraded:
		level = slog.LevelWarn
	case before.State == core.Checking:
		level = slog.LevelDebug // at startup every node becomes healthy
	}
	message := "node is " + n.health.State.String()
	if n.health.State == core.Checking {
		message = "node is being checked"
	}
	w.log(level, message, attrs...)
}

// healthSettings returns the health settings for n. A node that may sleep is not probed, because a
// probe would wake it or find it unhealthy.
func (p *pool) healthSettings(n *node) *core.HealthSettings {
	if !n.conf.Sleeps {
		return &p.conf.Health
	}
	if p.unprobedHealth == nil {
		p.unprobedHealth = new(p.conf.Health)
		p.unprobedHealth.Kind = core.HealthNone
		p.unprobedHealth.MustPass = false
	}
	return p.unprobedHealth
}

// counters are the cumulative counts of a core.Live.
type counters struct {
	requests, connectFail, broken, errors uint64
	aborted, doubleEnds                   uint32 // may wrap; 32 bits help struct node to fit into 1 KiB
}

func readCounters(l *core.Live) counters {
	return counters{l.Requests.Load(), l.ConnectFail.Load(), l.Broken.Load(), l.Errors.Load(), uint32(l.Aborted.Load()), l.DoubleEnds.Load()}
}

// readPassive returns the request outcomes since the last call. doubled is true the first time that
// an attempt is found to have ended twice.
func (n *node) readPassive() (passive health.Passive, doubled bool) {
	was := n.counters
	n.counters = readCounters(n.live)
	passive = health.Passive{ConnectFail: n.counters.connectFail - was.connectFail, Broken: n.counters.broken - was.broken,
		Errors: n.counters.errors - was.errors, Aborted: uint64(n.counters.aborted - was.aborted)}
	// The counters are not read atomically, so the failures may exceed the total for one tick.
	bad := passive.ConnectFail + passive.Broken + passive.Errors
	if ended := n.counters.requests - was.requests; ended > bad {
		passive.Good = ended - bad
	}
	if n.conf.Sleeps {
		passive.ConnectFail = 0 // nothing listens until the node is woken
	}
	switch { // report the most severe failure
	case passive.ConnectFail > 0:
		last := takeDialError(n.live)
		passive.LastReason = last.Text
		passive.NotListening = last.NotListening
		passive.Rejected = last.Rejected
	case passive.Broken > 0: // includes a node that rejects our certificate after the handshake
		passive.LastReason = cmp.Or(takeDialError(n.live).Text, "connections broke before a response")
	case passive.Errors > 0:
		passive.LastReason = "status 500 or more"
	}
	return passive, was.doubleEnds == 0 && n.counters.doubleEnds > 0
}

// takeDialError returns and clears the cause of a node's last failed connection, if there is one.
func takeDialError(l *core.Live) core.DialError {
	if cause := l.DialError.Swap(nil); cause != nil {
		return *cause
	}
	return core.DialError{}
}

// adjustPassive prepares a node's request outcomes for package health, and reports whether the node's connections have
// failed, as opposed to its responses. A failed connect always counts, whether the node refused it or was silent. A broken or
// timed-out connection may be caused by a single function that crashes or hangs, so it counts only for a node without probes.
// For other nodes, the immediate probe that follows decides.
func (p *pool) adjustPassive(now mono.Time, n *node, passive *health.Passive) (noConnection bool) {
	// A failed connect is usually retried, so another try of the node costs little. But a node that returns takes rooms or
	// new sessions, and its next crash loses them.
	passive.NoBackoff = passive.ConnectFail > 0 && !(p.holdsState() && p.hasSubstitute(now, n))
	if passive.Errors+passive.Broken == 0 {
		return passive.ConnectFail > 0
	}
	probed := p.healthSettings(n).Kind != core.HealthNone
	noConnection = passive.ConnectFail > 0 || (passive.Broken > 0 && !probed)
	if !noConnection && !p.outliers.MayEject(&n.outlier, now) {
		passive.Errors = 0
		passive.Broken = 0
		return false // without AtFault, or errors that were counted earlier would eject the node
	}
	passive.AtFault = p.outliers.AtFault(&n.outlier)
	return noConnection
}
