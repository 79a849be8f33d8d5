package main

import (
	"fmt"
	"time"
)

// checkInterval is the default interval of health checks, in both Roost and HAProxy.
const checkInterval = 2 * time.Second

// nodeAddresses returns the addresses of the nodes in a case without Pools. Each of many nodes has its own loopback
// address, and one of the upstream's ports.
func (s setup) nodeAddresses() (addresses []string) {
	if s.c.Nodes == 0 {
		for _, port := range s.nodes {
			addresses = append(addresses, fmt.Sprintf("127.0.0.1:%d", port))
		}
	}
	for i := range s.c.Nodes {
		addresses = append(addresses, fmt.Sprintf("127.1.%d.%d:%d", i/250, i%250+1, s.nodes[i%len(s.nodes)]))
	}
	return addresses
}

// hasHTTPChecks reports whether the proxies request healthPath from their nodes.
func (c Case) hasHTTPChecks() bool { return c.Realistic || c.HTTPChecks }

// checkRate returns an error unless a proxy in a Checking case has made about as many checks as its settings require.
func (c Case) checkRate(checks int64, took time.Duration) error {
	want := float64(c.Nodes+poolNodes*c.Pools) * took.Seconds() / checkInterval.Seconds()
	if ratio := float64(checks) / want; ratio < 0.9 || ratio > 1.1 {
		return fmt.Errorf("%d health checks in %.1f s instead of %.0f", checks, took.Seconds(), want)
	}
	return nil
}
