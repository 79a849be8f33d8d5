package admin

import (
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"roost/internal/admin/problems"
	"roost/internal/core"
)

var (
	cameHomeDesc = newDesc("came_home_total", "Affinity hits: requests whose node had served their key in the last ten minutes. Estimated from a sample when there are very many keys.", "pool")
	coldDesc     = newDesc("cold_requests_total", "Affinity misses: requests whose key was served only by other nodes in the last ten minutes, by reason: its home was busy or gone, or the key moved.", "pool", "reason")
	ratioDesc    = newDesc("came_home_ratio", "Share of requests that came home (affinity hits) in the last ten seconds. Absent if no request repeated an earlier key.", "pool")
	failedDesc   = newDesc("failed_requests_total", "Requests that got a 5xx or a server error of gRPC, whose response broke off, or whose client waited in vain, and raw connections that got no node.", "pool")
	fallbackDesc = newDesc("fallback_serving", "1 while the pool has no healthy node, and its fallback pool has one. Absent without a fallback pool.", "pool")
)

// collectFailures sends the metrics on which the alerts for a failing pool depend.
func (m *Metrics) collectFailures(ch chan<- prometheus.Metric, s *core.Status, p *core.PoolStatus) {
	counter(ch, failedDesc, m.Outcomes(p.ID).Failed, string(p.ID))
	if p.Fallback == "" {
		return
	}
	serving := 0.0
	if problems.FallbackServes(s, p) {
		serving = 1
	}
	gauge(ch, fallbackDesc, serving, string(p.ID))
}

// collectCameHome sends a pool's affinity metrics, unless the pool never had a key.
func (m *Metrics) collectCameHome(ch chan<- prometheus.Metric, p *core.PoolStatus) {
	pool := string(p.ID)
	if p.CameHome != nil {
		gauge(ch, ratioDesc, p.CameHome.Share, pool)
	}
	if m.sources.CameHome == nil {
		return
	}
	if c := m.sources.CameHome(p.ID); c.First+c.Home+c.Busy+c.Gone+c.Moved > 0 {
		counter(ch, cameHomeDesc, uint64(c.Home), pool)
		counter(ch, coldDesc, uint64(c.Busy), pool, "busy")
		counter(ch, coldDesc, uint64(c.Gone), pool, "gone")
		counter(ch, coldDesc, uint64(c.Moved), pool, "moved")
	}
}

// poolCounts holds a pool's counters across all routes. An ordinary request updates only the
// histogram.
type poolCounts struct {
	node            histogram
	long            atomic.Uint64 // upgraded and raw connections counted in node
	refused, failed atomic.Uint64
	answers         recentAnswers
}

// add counts a request, and reports whether it has failed.
func (p *poolCounts) add(r *core.Record, starts *latestStarts) (failed bool) {
	switch {
	case r.NodeNanos > 0:
		if r.Upgraded || r.Proto == core.ProtoTCP {
			p.long.Add(1)
		}
		p.node.add(r.NodeNanos)
	case r.Reason != "":
		p.refused.Add(1)
	}
	failed = p.answers.judge(r, starts)
	if failed {
		p.failed.Add(1)
	}
	return failed
}

// Outcomes returns a pool's request counts. They are kept only while some route leads to the pool.
func (m *Metrics) Outcomes(pool core.PoolID) core.Outcomes {
	p := m.counters.Load().pools[string(pool)]
	if p == nil {
		return core.Outcomes{}
	}
	o := core.Outcomes{Failed: p.failed.Load(), Refused: p.refused.Load()}
	for i := range p.node.buckets {
		o.Served += p.node.buckets[i].Load()
	}
	o.Served -= min(o.Served, p.long.Load())
	return o
}

// EachRoute calls f with the number of finished requests of each route on each listener, and the
// number of those that have failed. It skips routes without requests.
func (m *Metrics) EachRoute(f func(listener, route string, requests, failed uint64)) {
	for l := range m.counters.Load().distinctListeners() {
		for to, w := range l.rows {
			var all uint64
			for class := range classes {
				for why := range core.Why(numReasons) {
					all += w.requestsOf(class, why)
				}
			}
			if all > 0 {
				f(l.name, to.route, all, w.failed.Load())
			}
		}
	}
}

// EachRefusal calls f with each listener's number of refusals by error code, unless that is 0.
func (m *Metrics) EachRefusal(f func(listener, code string, n uint64)) {
	for l := range m.counters.Load().distinctListeners() {
		for code, i := range m.reasons {
			if n := l.refusals[i].Load(); n > 0 {
				f(l.name, code, n)
			}
		}
	}
}
