package play

import (
	"fmt"
	"strings"

	"roost/sim/scenes/scene"
)

// These settings are the same for all scenes. The timeouts and counts are those that Roost has by default.
const (
	balanceFactor  = 125
	errorLimit     = 3
	checkRise      = 2
	checkFall      = 3
	retries        = 2
	connectTimeout = 2
)

// haproxyTuning holds the settings that depend on the application.
type haproxyTuning struct {
	hashes, sticks                        bool
	abortsOnClose                         bool // would drop the calls of clients that send and close
	interval, queueTimeout, serverTimeout float64
}

func haproxyTuningOf(s *scene.Scene) haproxyTuning {
	t := haproxyTuning{abortsOnClose: s.Beacons == 0, interval: 2, queueTimeout: 5, serverTimeout: 60}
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

// haproxyFile returns the file that the model stands for, without its servers.
func haproxyFile(s *scene.Scene, listen, socket string) string {
	t := haproxyTuningOf(s)
	lines := []string{"global", "stats socket " + socket + " level admin", "maxconn 4000", "nbthread 1",
		"listen app", "bind " + listen, "mode http", "timeout client 10m", fmt.Sprintf("timeout connect %ds", connectTimeout),
		fmt.Sprintf("timeout queue %gs", t.queueTimeout), fmt.Sprintf("timeout server %gs", t.serverTimeout),
		fmt.Sprint("retries ", retries), "option redispatch 1", "retry-on conn-failure empty-response",
		"http-request disable-l7-retry if METH_POST", "http-reuse always"}
	server := fmt.Sprintf("default-server weight 100 check inter %gs rise %d fall %d observe layer7 error-limit %d on-error mark-down",
		t.interval, checkRise, checkFall, errorLimit)
	if s.InFlight > 0 {
		server += fmt.Sprint(" maxconn ", s.InFlight)
	}
	if s.SlowStart > 0 {
		server += fmt.Sprintf(" slowstart %.0fms", 1000*s.SlowStart)
	}
	addIf := func(condition bool, more ...string) {
		if condition {
			lines = append(lines, more...)
		}
	}
	addIf(t.abortsOnClose, "option abortonclose")
	addIf(s.HTTPCheck, "option httpchk GET /health")
	addIf(t.hashes, "balance hdr(x-key)", "hash-type consistent", fmt.Sprint("hash-balance-factor ", balanceFactor))
	addIf(!t.hashes, "balance leastconn")
	addIf(t.sticks, "stick-table type string size 1m expire 1h", "stick on req.hdr(x-key)")
	addIf(s.Kind == scene.Cookie, "cookie lb insert indirect nocache")
	return strings.Join(append(lines, server), "\n") + "\n"
}
