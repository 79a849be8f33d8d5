package play

import (
	"fmt"
	"strings"

	"roost/sim/scenes/scene"
)

// These settings are the same for all scenes. The timeouts and counts are those that Roost has by default.
const (
	checkRise      = 2
	checkFall      = 3
	retries        = 2
	connectTimeout = 2
	fastInterval   = 0.5 // between the checks of a server that is down, or has failed one
	outageRetries  = 5
	turnAround     = 1 // HAProxy's fixed pause before it connects to the same server again
)

// haproxyTuning holds the settings that depend on the application.
type haproxyTuning struct {
	hashes, sticks                        bool
	abortsOnClose                         bool // would drop the calls of clients that send and close
	interval, queueTimeout, serverTimeout float64
	factor                                int // hash-balance-factor
}

func haproxyTuningOf(s *scene.Scene) haproxyTuning {
	t := haproxyTuning{abortsOnClose: s.Beacons == 0, interval: 2, queueTimeout: 5, serverTimeout: 60, factor: 150}
	if s.InFlight > 0 {
		// This loses fewer calls than a larger factor, even with hash-preserve-affinity. While all servers are full,
		// that setting queues every key on the same one.
		t.factor = 125
	}
	switch s.Kind {
	case scene.Cache, scene.Functions:
		t.hashes = s.Keys > 0
	case scene.Session:
		t.sticks = true
	case scene.Conversations:
		t.sticks = true
		t.queueTimeout = 120
		t.serverTimeout = 600
	}
	return t
}

// haproxyFile returns the file that the model stands for. servers holds the server lines of each backend.
//
// Only failed connections mark a server down, because one broken key would otherwise mark them all. While all are
// down, a second backend without checks keeps trying, where the first would return 503 at once.
func haproxyFile(s *scene.Scene, listen, socket, servers string) string {
	t := haproxyTuningOf(s)
	var lines []string
	add := func(more ...string) { lines = append(lines, more...) }
	addIf := func(condition bool, more ...string) {
		if condition {
			add(more...)
		}
	}
	add("global", "stats socket "+socket+" level admin", "maxconn 4000", "nbthread 1")

	add("defaults", "mode http", "balance leastconn", "timeout client 10m", fmt.Sprintf("timeout connect %ds", connectTimeout),
		fmt.Sprintf("timeout queue %gs", t.queueTimeout), fmt.Sprintf("timeout server %gs", t.serverTimeout))
	addIf(t.abortsOnClose, "option abortonclose")
	addIf(s.Kind == scene.Cookie, "cookie lb insert indirect nocache")

	add("listen app", "bind "+listen, fmt.Sprint("retries ", retries), "option redispatch 1", "retry-on all-retryable-errors",
		"http-request disable-l7-retry if METH_POST", "http-reuse always", "use_backend outage if { nbsrv(app) eq 0 }")
	addIf(s.HTTPCheck, "option httpchk GET /health")
	addIf(t.hashes, "balance hdr(x-key)", "hash-type consistent", fmt.Sprint("hash-balance-factor ", t.factor))
	addIf(t.sticks, "stick-table type string size 1m expire 1h", "stick on req.hdr(x-key)")
	add(fmt.Sprintf("default-server weight 100 check inter %gs rise %d fall %d", t.interval, checkRise, checkFall),
		fmt.Sprintf("default-server fastinter %gms downinter %[1]gms", 1000*fastInterval),
		"default-server observe layer4 error-limit 1 on-error mark-down")
	addIf(s.InFlight > 0, fmt.Sprint("default-server maxconn ", s.InFlight))
	addIf(s.SlowStart > 0, fmt.Sprintf("default-server slowstart %.0fms", 1000*s.SlowStart))
	add(servers)

	add("backend outage", fmt.Sprint("retries ", outageRetries))
	addIf(t.sticks, "stick match req.hdr(x-key) table app")
	add(servers)
	return strings.Join(lines, "\n") + "\n"
}
