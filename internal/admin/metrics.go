package admin

import (
	"cmp"
	"iter"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"roost/internal/core"
	"roost/internal/traffic/observe/hitrate"
)

// maxScrapes limits concurrent scrapes, since each holds the text of all series in memory.
const maxScrapes = 4

// Sources provides the values that a scrape reports in addition to the counters of Metrics. Metrics
// of nil fields are omitted. Status is required.
type Sources struct {
	Status      func() core.Status
	Connections func() map[string]int64 // open client connections by listener name
	LogDropped  func() uint64           // lines dropped by the access log
	Events      *Events
	Loops       func() []core.LoopStats  // statistics of each event loop
	Gossip      func() core.GossipStats  // nil for a standalone balancer
	Abuses      func() map[string]uint64 // HTTP/2 connections closed for client abuse, by reason
	Compression func() core.CompressionStats
	CameHome    func(core.PoolID) hitrate.Counts
	// Latencies calls its argument with the recent latencies of each node, in seconds.
	Latencies func(func(pool core.PoolID, node core.NodeID, p50, p99 float64))
	// Relays returns the number of connections currently relayed for peers, and the totals relayed
	// and refused since startup.
	Relays func() (open int, carried, refused uint64)
	// Spans returns the number of spans sent to the collector and dropped since startup.
	Spans func() (sent, queueFull, failed uint64)
	// Reasons lists the possible values of Record.Reason. Other values count as "other", to bound
	// the number of series.
	Reasons []string
}

// Metrics counts finished exchanges. The configuration bounds the number of series: listeners ×
// their routes × core.Why values × status classes. No label holds a key or any other value that a
// client controls.
type Metrics struct {
	sources  Sources
	reasons  map[string]int // code to index into listener.refusals; 0 is "other"
	registry *prometheus.Registry
	counters atomic.Pointer[counters]

	admin   [classes]atomic.Uint64 // admin API responses by status class
	relayed atomic.Uint64          // exchanges and raw connections relayed through a peer

	mu      sync.Mutex // guards reloads and serializes Configure
	reloads map[reload]uint64

	starts latestStarts
}

// reload holds the labels of a reload counter.
type reload struct {
	by string
	ok bool
}

// counters indexes the counters of one configuration. It is immutable, but the counters that it
// points to are carried over to the next configuration.
type counters struct {
	listeners []*listener // by ListenerID; the last entry is for unknown or removed IDs
	routes    map[string]*histogram
	pools     map[string]*poolCounts
}

// distinctListeners yields each listener once. Listeners with the same name share their counters.
func (t *counters) distinctListeners() iter.Seq[*listener] {
	return func(yield func(*listener) bool) {
		seen := map[*listener]bool{}
		for _, l := range t.listeners {
			if !seen[l] && !yield(l) {
				return
			}
			seen[l] = true
		}
	}
}

// listener holds the counters of one listener.
type listener struct {
	name     string
	rows     map[routing]*row     // the zero key counts requests that matched no route
	current  map[*core.Route]*row // fast path for routes of the current configuration
	refusals []atomic.Uint64      // indexed by Metrics.reasons
}

// routing identifies a route and its pool. A reconfigured route may still be reported with its old
// pool.
type routing struct{ route, pool string }

// row holds the counters of one routing on one listener.
type row struct {
	requests [classes - 2][numReasons]atomic.Uint64 // 1xx to 5xx
	// unusual holds the classes "none" and "other". They are rare, and narrower counters fit a row into a smaller size class.
	unusual           [2][numReasons]atomic.Uint32
	failed            atomic.Uint64
	bytesIn, bytesOut atomic.Uint64
	whole             *histogram // request durations of the route, across all listeners
	pool              *poolCounts
}

func (w *row) addRequest(class int, why core.Why) {
	if class == 0 || class == classes-1 {
		w.unusual[min(class, 1)][why].Add(1)
	} else {
		w.requests[class-1][why].Add(1)
	}
}

func (w *row) requestsOf(class int, why core.Why) uint64 {
	if class == 0 || class == classes-1 {
		return uint64(w.unusual[min(class, 1)][why].Load())
	}
	return w.requests[class-1][why].Load()
}

const (
	numReasons = int(core.WhyAll) + 1
	classes    = 7 // "none" for status 0, 1xx to 5xx, "other"
)

// NewMetrics returns a Metrics with no listeners configured.
func NewMetrics(s Sources) *Metrics {
	m := &Metrics{sources: s, reasons: map[string]int{}, reloads: map[reload]uint64{}, registry: prometheus.NewRegistry()}
	for _, code := range s.Reasons {
		if _, twice := m.reasons[code]; !twice {
			m.reasons[code] = len(m.reasons) + 1
		}
	}
	m.counters.Store(&counters{})
	m.Configure(nil)
	m.registry.MustRegister(m, collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return m
}

// Configure sets the listeners, indexed by ListenerID, and their routes. Call it before the first
// exchange under a new configuration. Counters are kept for names that remain, even on retired
// listeners, and dropped for names that are gone, so that reloads do not accumulate series.
// Listeners with the same name, as when a listener changes its address, share counters.
func (m *Metrics) Configure(listeners []core.ListenerView) {
	m.mu.Lock()
	defer m.mu.Unlock()
	old := m.counters.Load()
	known := map[string]*listener{}
	for _, l := range old.listeners {
		known[l.name] = l
	}
	t := &counters{routes: map[string]*histogram{}, pools: map[string]*poolCounts{}}
	made := map[string]*listener{}
	for _, view := range append(slices.Clone(listeners), core.ListenerView{}) {
		before := known[view.Name]
		if before == nil {
			before = &listener{refusals: make([]atomic.Uint64, len(m.reasons)+1)}
		}
		l := made[view.Name]
		if l == nil {
			l = &listener{name: view.Name, rows: map[routing]*row{}, current: map[*core.Route]*row{}, refusals: before.refusals}
			made[view.Name] = l
		}
		for _, rt := range append(slices.Clone(view.Routes), &core.Route{}) {
			whole := takeOver(t.routes, old.routes, rt.Name)
			pool := takeOver(t.pools, old.pools, string(rt.PoolID))
			if rt.Auth != nil {
				takeOver(t.pools, old.pools, string(rt.Auth.PoolID))
			}
			to := routing{rt.Name, string(rt.PoolID)}
			if l.rows[to] == nil {
				l.rows[to] = before.rows[to]
			}
			if l.rows[to] == nil {
				l.rows[to] = &row{whole: whole, pool: pool}
			}
			l.current[rt] = l.rows[to]
		}
		t.listeners = append(t.listeners, l)
	}
	m.counters.Store(t)
}

// takeOver returns next[name], first setting it from old or to a new value if it is missing.
func takeOver[T any](next, old map[string]*T, name string) *T {
	if next[name] == nil {
		next[name] = old[name]
	}
	if next[name] == nil {
		next[name] = new(T)
	}
	return next[name]
}

// Observe counts one finished exchange, without locking or allocating. If a reload has removed the
// exchange's listener or route, it is counted under an empty name.
func (m *Metrics) Observe(r *core.Record) {
	t := m.counters.Load()
	l := t.listeners[min(int(r.Listener), len(t.listeners)-1)]
	w := l.current[r.Route]
	if w == nil {
		w = l.row(r.Route)
	}
	w.addRequest(min(int(r.Status)/100, classes-1), r.Why)
	if r.BytesIn > 0 {
		w.bytesIn.Add(uint64(r.BytesIn))
	}
	if r.BytesOut > 0 {
		w.bytesOut.Add(uint64(r.BytesOut))
	}
	if !r.Upgraded && r.Proto != core.ProtoTCP { // the lifetime of a tunnel is not a latency
		w.whole.add(r.Nanos)
	}
	pool := w.pool
	if strings.HasPrefix(r.Reason, "auth_") { // the failure of a service counts for its own pool
		pool = cmp.Or(t.pools[string(r.Pool)], pool)
	}
	if pool.add(r, &m.starts) {
		w.failed.Add(1)
	}
	if r.Via != "" {
		m.relayed.Add(1)
	}
	if r.Reason != "" {
		l.refusals[m.reasons[r.Reason]].Add(1)
	}
}

// row returns the counters for a route that is nil or not part of the current configuration.
func (l *listener) row(rt *core.Route) *row {
	if rt != nil {
		if w := l.rows[routing{rt.Name, string(rt.PoolID)}]; w != nil {
			return w
		}
	}
	return l.rows[routing{}]
}

// Reloaded counts a reload. by is its trigger (signal, api or file), and ok reports whether it
// succeeded.
func (m *Metrics) Reloaded(by string, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reloads[reload{by, ok}]++
}

// handler serves the registry.
func (m *Metrics) handler(log *slog.Logger) http.Handler {
	return promhttp.HandlerFor(m.registry, promhttp.HandlerOpts{
		ErrorLog:            slog.NewLogLogger(log.Handler(), slog.LevelError),
		ErrorHandling:       promhttp.ContinueOnError, // some metrics are better than none
		MaxRequestsInFlight: maxScrapes,
	})
}
