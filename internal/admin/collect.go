package admin

import (
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"roost"
)

// Metric descriptors, each documented by its help text. They are read-only.
var (
	requestsDesc = newDesc("requests_total", "Finished exchanges and raw connections, by class of status (none for raw ones) and by why they went to their node.",
		"listener", "route", "pool", "code_class", "why")
	bytesInDesc  = newDesc("request_bytes_total", "Bytes of request bodies, and of raw connections, from clients.", "listener", "route", "pool")
	bytesOutDesc = newDesc("response_bytes_total", "Bytes of response bodies, and of raw connections, to clients.", "listener", "route", "pool")
	wholeDesc    = newDesc("request_duration_seconds",
		"From the first byte of a request to the last of its answer. Upgraded and raw connections are left out.", "route")
	nodeSecondsDesc = newDesc("node_duration_seconds",
		"From the start of an exchange's last attempt to the node's response head.", "pool")
	refusalsDesc = newDesc("refusals_total", "Exchanges that ended with an answer of this balancer's own, or with none, by code.",
		"listener", "reason")
	connectionsDesc = newDesc("connections_active", "Open connections from clients.", "listener")
	streamLimitDesc = newDesc("http2_stream_limit_reached_total", "Requests that took the last free stream of an HTTP/2 connection (limits.streams).", "listener")
	certDesc        = newDesc("cert_expiry_seconds", "When the certificate expires, in seconds since 1970.", "listener", "file")

	poolInFlightDesc = newDesc("pool_in_flight", "Requests sent to nodes of the pool and not ended.", "pool")
	poolWaitingDesc  = newDesc("pool_waiting", "Requests that wait because every node is at its hard limit.", "pool")
	spillsDesc       = newDesc("spills_total", "Requests that overflowed: they went past their homes because of load.", "pool")
	retriesDesc      = newDesc("retries_total", "Attempts after the first.", "pool")
	noHealthyDesc    = newDesc("no_healthy_node_requests_total", "Requests sent although all nodes were unhealthy, or had just failed to connect.", "pool")
	panicsDesc       = newDesc("panics_total", "The former name of roost_no_healthy_node_requests_total. It counts requests, and no panics of the program.", "pool")
	epochDesc        = newDesc("table_epoch", "Sequence number of the pool's table within its term.", "pool")
	slotsDesc        = newDesc("table_slots", "Slots of the pool's table.", "pool")

	nodeUpDesc          = newDesc("node_up", "0 when the node is unhealthy, else 1.", "pool", "node")
	nodeWeightDesc      = newDesc("node_weight", "Weight of the node now: 1 is ordinary, 0 takes nothing new.", "pool", "node")
	nodePressureDesc    = newDesc("node_pressure_ratio", "Load that the node last reported, decayed.", "pool", "node")
	nodeInFlightDesc    = newDesc("node_in_flight", "Requests sent to the node and not ended.", "pool", "node")
	nodeConnectionsDesc = newDesc("node_connections", "Upgraded and raw connections to the node.", "pool", "node")
	nodeRequestsDesc    = newDesc("node_requests_total", "Attempts at the node that ended.", "pool", "node")
	connectFailuresDesc = newDesc("node_connect_failures_total", "Connections to the node that failed.", "pool", "node")
	resetsDesc          = newDesc("node_connection_resets_total", "Connections to the node that were reset or closed before a whole response head.", "pool", "node")
	brokenDesc          = newDesc("node_broken_total", "The former name of roost_node_connection_resets_total.", "pool", "node")
	errorsDesc          = newDesc("node_errors_total", "Responses of the node with a status of 5xx, except 501 and 505.", "pool", "node")

	nodeDutyDesc = newDesc("node_duty", "1 for the node's admin state: up, joining, draining or down.", "pool", "node", "duty")

	reloadOKDesc   = newDesc("config_last_reload_success", "Whether the last reload was done; 0: the configuration in use is the one before.")
	reloadAtDesc   = newDesc("config_last_reload_timestamp_seconds", "When the last reload was tried, in seconds since 1970.")
	reloadsDesc    = newDesc("config_reloads_total", "Reloads, by who asked (signal, api, file) and by result (done, refused).", "by", "result")
	mistakesDesc   = newDesc("config_error_info", "The mistakes for which the last reload was refused, the first twenty.", "file", "line", "column", "code")
	storeUpDesc    = newDesc("store_up", "0 when the store takes no changes now. Traffic goes on.")
	revisionDesc   = newDesc("revision", "Counts the changes made through the API.")
	eventsDesc     = newDesc("events_total", "Operators' log lines of level info and above.", "level")
	adminCallsDesc = newDesc("admin_requests_total", "Answers of the admin listeners, by class of status.", "code_class")

	membersDesc   = newDesc("members", "Members of the cluster, by whether they are heard here (heard, silent).", "state")
	apartDesc     = newDesc("members_apart", "Members that are heard and have another table version than this balancer, or other routes or pools (epoch, config).", "in")
	leaderDesc    = newDesc("leader_info", "1 for who leads the cluster. Without it nobody does, and tables stay as they are.", "member")
	majorityDesc  = newDesc("majority", "0 when this balancer does not hear most of the voters, else 1.")
	manifestDesc  = newDesc("manifest_epoch", "Sequence number, within its term, of what is in force for the whole cluster.")
	termDesc      = newDesc("manifest_term", "Term of what is in force for the whole cluster: it rises with each new leader.")
	strangersDesc = newDesc("gossip_refused_total", "Messages of other balancers that were refused, by reason: a wrong key, cluster or protocol, replayed, garbled, or over a limit.", "reason")
	twinsDesc     = newDesc("gossip_twins", "Processes that share their name with an earlier one: they serve, and do not lead.")
	relayedDesc   = newDesc("relayed_total", "Exchanges and raw connections that went to their node through another balancer.")
	relaysDesc    = newDesc("relays_active", "Connections to nodes that are carried for other balancers.")
	abusesDesc    = newDesc("http2_abuses_total", "HTTP/2 connections that were ended with a GOAWAY for what their clients did, by reason.", "reason")
	relaysDone    = newDesc("relays_total", "Connections to nodes that other balancers asked for, by result: carried or refused.", "result")
	nodeViaDesc   = newDesc("node_relayed", "1 for a node that this balancer reaches through another one.", "pool", "node", "member")

	longestTurnDesc = newDesc("loop_longest_turn_seconds", "The longest that the event loop was at work without a look at who else waits, since it was last asked.", "loop")
	turnsDesc       = newDesc("loop_turns_total", "Batches of events that the event loop has worked off.", "loop")
	loopConnsDesc   = newDesc("loop_connections", "Open connections from clients on the event loop.", "loop")
	acceptedDesc    = newDesc("loop_accepted_total", "Connections that the event loop has accepted.", "loop")
	givenDesc       = newDesc("loop_given_total", "Of those, the ones that it gave to a loop with fewer connections.", "loop")
	passedDesc      = newDesc("loop_passed_total", "Always 0: event loops carry all connections themselves.", "loop")
	restingDesc     = newDesc("loop_idle_node_connections", "Idle connections to nodes on the event loop.", "loop")
	shakenDesc      = newDesc("loop_handshakes_total", "TLS handshakes of the event loop, by result: done, or failed, too slow or too many.", "loop", "result")
	shakingDesc     = newDesc("loop_handshakes_active", "TLS handshakes under way, or waiting for their turn.", "loop")

	spansSentDesc    = newDesc("trace_spans_sent_total", "Spans that the collector took.")
	spansDroppedDesc = newDesc("trace_spans_dropped_total", "Spans that were lost, by reason: the queue was full, or the collector did not take them (queue_full, export_failed).", "reason")

	droppedDesc = newDesc("access_log_dropped_total", "Lines that the access log lost.")
	configDesc  = newDesc("config_info", "Checksum of the configuration in use.", "digest")
	buildDesc   = newDesc("build_info", "Version of this balancer.", "version")
)

func newDesc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("roost_"+name, help, labels, nil)
}

// Describe sends nothing, because the set of series depends on the configuration. The registry
// validates each scrape instead.
func (m *Metrics) Describe(chan<- *prometheus.Desc) {}

// Collect sends the counters and the current values from Sources.
func (m *Metrics) Collect(ch chan<- prometheus.Metric) {
	m.collectCounts(ch)
	st := m.sources.Status()
	gauge(ch, buildDesc, 1, st.Version)
	gauge(ch, configDesc, 1, st.Config)
	m.collectReloads(ch, &st.Reload)
	gauge(ch, storeUpDesc, boolValue(st.Store.Fault == ""))
	gauge(ch, revisionDesc, float64(st.Revision))
	if m.sources.Events != nil {
		for level, n := range m.sources.Events.ring.levelCounts() {
			counter(ch, eventsDesc, n, level)
		}
	}
	for class := range m.admin {
		counterIfAny(ch, adminCallsDesc, &m.admin[class], className(class))
	}
	m.collectMembers(ch, &st.Members)
	collectCerts(ch, st.Listeners)
	collectStreamLimits(ch, st.Listeners)
	collectStale(ch, st.StaleFiles)
	collectRender(ch, st.Render)
	collectSources(ch, st.Pools)
	collectServices(ch, st.Services)
	collectAnnounced(ch, st.Announced)
	for i := range st.Pools {
		collectPool(ch, &st.Pools[i])
		m.collectCameHome(ch, &st.Pools[i])
		collectMoves(ch, &st.Pools[i])
	}
	if m.sources.Connections != nil {
		for name, n := range m.sources.Connections() {
			gauge(ch, connectionsDesc, float64(n), name)
		}
	}
	if m.sources.Loops != nil {
		collectLoops(ch, m.sources.Loops())
	}
	counter(ch, relayedDesc, m.relayed.Load())
	if m.sources.Abuses != nil {
		for reason, n := range m.sources.Abuses() {
			counter(ch, abusesDesc, n, reason)
		}
	}
	if m.sources.Relays != nil {
		open, carried, refused := m.sources.Relays()
		gauge(ch, relaysDesc, float64(open))
		counter(ch, relaysDone, carried, "carried")
		counter(ch, relaysDone, refused, "refused")
	}
	if m.sources.Spans != nil {
		sent, queueFull, failed := m.sources.Spans()
		counter(ch, spansSentDesc, sent)
		counter(ch, spansDroppedDesc, queueFull, "queue_full")
		counter(ch, spansDroppedDesc, failed, "export_failed")
	}
	if m.sources.LogDropped != nil {
		counter(ch, droppedDesc, m.sources.LogDropped())
	}
}

// collectCounts sends the counters of Observe. It omits series that are zero, or each route would
// have 84 of them.
func (m *Metrics) collectCounts(ch chan<- prometheus.Metric) {
	t := m.counters.Load()
	sent := map[*listener]bool{}
	for _, l := range t.listeners {
		if sent[l] {
			continue // listeners with the same name share counters
		}
		sent[l] = true
		for to, w := range l.rows {
			for class := range w.requests {
				for why := range w.requests[class] {
					counterIfAny(ch, requestsDesc, &w.requests[class][why], l.name, to.route, to.pool, className(class), roost.Why(why).String())
				}
			}
			counterIfAny(ch, bytesInDesc, &w.bytesIn, l.name, to.route, to.pool)
			counterIfAny(ch, bytesOutDesc, &w.bytesOut, l.name, to.route, to.pool)
		}
		counterIfAny(ch, refusalsDesc, &l.refusals[0], l.name, "other")
		for code, i := range m.reasons {
			counterIfAny(ch, refusalsDesc, &l.refusals[i], l.name, code)
		}
	}
	for route, h := range t.routes {
		h.collect(ch, wholeDesc, route)
	}
	for pool, p := range t.pools {
		p.node.collect(ch, nodeSecondsDesc, pool)
	}
}

func className(class int) string {
	switch class {
	case 0:
		return "none" // the client disconnected before a response
	case classes - 1:
		return "other"
	}
	return fmt.Sprintf("%dxx", class)
}

// maxMistakeSeries limits the number of series for an invalid configuration. The log and the API
// list all errors.
const maxMistakeSeries = 20

func (m *Metrics) collectReloads(ch chan<- prometheus.Metric, last *roost.ReloadStatus) {
	m.mu.Lock()
	counts := maps.Clone(m.reloads)
	m.mu.Unlock()
	for kind, n := range counts {
		result := "refused"
		if kind.ok {
			result = "done"
		}
		counter(ch, reloadsDesc, n, kind.by, result)
	}
	if last.At.IsZero() {
		return // no reload yet
	}
	gauge(ch, reloadOKDesc, boolValue(last.OK))
	gauge(ch, reloadAtDesc, float64(last.At.UnixMilli())/1000)
	sent := map[[4]string]bool{} // errors may repeat, but series must be unique
	for _, e := range last.Errors {
		labels := [4]string{e.File, lineOrNothing(e.Line), lineOrNothing(e.Column), e.Code}
		if !sent[labels] && len(sent) < maxMistakeSeries {
			gauge(ch, mistakesDesc, 1, labels[:]...)
			sent[labels] = true
		}
	}
}

// lineOrNothing formats a line or column number. It returns "" for 0, as in errors in flags.
func lineOrNothing(n int) string {
	if n == 0 {
		return ""
	}
	return strconv.Itoa(n)
}

func collectCerts(ch chan<- prometheus.Metric, listeners []roost.ListenerStatus) {
	// Series must be unique, but a file may be listed twice, and so is a listener whose address is
	// changing.
	sent := map[[2]string]bool{}
	for _, l := range listeners {
		for _, c := range l.Certificates {
			if labels := [2]string{l.Name, c.File}; !sent[labels] {
				gauge(ch, certDesc, float64(c.NotAfter.Unix()), l.Name, c.File)
				sent[labels] = true
			}
		}
	}
}

func collectStreamLimits(ch chan<- prometheus.Metric, listeners []roost.ListenerStatus) {
	reached := map[string]uint64{} // a listener is listed twice while its address changes
	for _, l := range listeners {
		reached[l.Name] += l.StreamLimitReached
	}
	for name, n := range reached {
		counter(ch, streamLimitDesc, n, name)
	}
}

func collectLoops(ch chan<- prometheus.Metric, loops []roost.LoopStats) {
	for i, l := range loops {
		loop := strconv.Itoa(i)
		gauge(ch, longestTurnDesc, l.LongestTurn.Seconds(), loop)
		counter(ch, turnsDesc, uint64(l.Turns), loop)
		gauge(ch, loopConnsDesc, float64(l.Connections), loop)
		counter(ch, acceptedDesc, uint64(l.Accepted), loop)
		counter(ch, givenDesc, uint64(l.Given), loop)
		counter(ch, passedDesc, uint64(l.Passed), loop)
		gauge(ch, restingDesc, float64(l.Resting), loop)
		counter(ch, shakenDesc, uint64(l.Shaken), loop, "done")
		counter(ch, shakenDesc, uint64(l.Unshaken), loop, "failed")
		gauge(ch, shakingDesc, float64(l.Shaking), loop)
	}
}

// collectMembers sends the cluster metrics. It sends nothing for a standalone balancer.
func (m *Metrics) collectMembers(ch chan<- prometheus.Metric, s *roost.MembersStatus) {
	if len(s.Members) > 0 {
		silent, epoch, config := s.Apart()
		gauge(ch, membersDesc, float64(len(s.Members)-len(silent)), "heard")
		gauge(ch, membersDesc, float64(len(silent)), "silent")
		gauge(ch, apartDesc, float64(len(epoch)), "epoch")
		gauge(ch, apartDesc, float64(len(config)), "config")
		gauge(ch, majorityDesc, boolValue(s.Majority))
		if s.Leader != "" {
			gauge(ch, leaderDesc, 1, string(s.Leader))
		}
		if _, term, seq, ok := epochOf(s.Epoch); ok {
			gauge(ch, termDesc, float64(term))
			gauge(ch, manifestDesc, float64(seq))
		}
	}
	collectSeeds(ch, s.Seeds)
	if m.sources.Gossip != nil {
		g := m.sources.Gossip()
		for reason, n := range g.Refused {
			counter(ch, strangersDesc, n, reason)
		}
		counter(ch, strangersDesc, g.Garbled, "garbled")
		counter(ch, strangersDesc, g.Dropped, "limit")
		gauge(ch, twinsDesc, float64(g.Twins))
	}
}

// epochOf parses the string form of a roost.Epoch.
func epochOf(text string) (era, term, seq uint64, ok bool) {
	_, err := fmt.Sscanf(text, "%d.%d.%d", &era, &term, &seq)
	return era, term, seq, err == nil
}

func boolValue(yes bool) float64 {
	if yes {
		return 1
	}
	return 0
}

func collectPool(ch chan<- prometheus.Metric, p *roost.PoolStatus) {
	pool := string(p.ID)
	gauge(ch, poolInFlightDesc, float64(p.InFlight), pool)
	gauge(ch, poolWaitingDesc, float64(p.Waiting), pool)
	counter(ch, spillsDesc, p.Spills, pool)
	counter(ch, retriesDesc, p.Retries, pool)
	counter(ch, noHealthyDesc, p.Panics, pool)
	counter(ch, panicsDesc, p.Panics, pool)
	gauge(ch, slotsDesc, float64(p.Slots), pool)
	if _, _, seq, ok := epochOf(p.Epoch); ok {
		gauge(ch, epochDesc, float64(seq), pool)
	}
	for i := range p.Nodes {
		n := &p.Nodes[i]
		node := string(n.ID)
		gauge(ch, nodeUpDesc, boolValue(n.Verdict != roost.Dead.String()), pool, node)
		gauge(ch, nodeDutyDesc, 1, pool, node, n.Duty)
		if n.Via != "" {
			gauge(ch, nodeViaDesc, 1, pool, node, string(n.Via))
		}
		gauge(ch, nodeWeightDesc, n.Effective, pool, node)
		gauge(ch, nodePressureDesc, n.Pressure, pool, node)
		gauge(ch, nodeInFlightDesc, float64(n.InFlight), pool, node)
		gauge(ch, nodeConnectionsDesc, float64(n.Connections), pool, node)
		counter(ch, nodeRequestsDesc, n.Requests, pool, node)
		counter(ch, connectFailuresDesc, n.ConnectFail, pool, node)
		counter(ch, resetsDesc, n.Broken, pool, node)
		counter(ch, brokenDesc, n.Broken, pool, node)
		counter(ch, errorsDesc, n.Errors, pool, node)
	}
}

func gauge(ch chan<- prometheus.Metric, d *prometheus.Desc, v float64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v, validUTF8(labels...)...)
}

func counter(ch chan<- prometheus.Metric, d *prometheus.Desc, n uint64, labels ...string) {
	ch <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, float64(n), validUTF8(labels...)...)
}

// counterIfAny sends a counter unless it is zero.
func counterIfAny(ch chan<- prometheus.Metric, d *prometheus.Desc, n *atomic.Uint64, labels ...string) {
	if n := n.Load(); n > 0 {
		counter(ch, d, n, labels...)
	}
}

// validUTF8 converts labels in place to valid UTF-8, which Prometheus requires.
func validUTF8(labels ...string) []string {
	for i, l := range labels {
		labels[i] = strings.ToValidUTF8(l, "\ufffd")
	}
	return labels
}
