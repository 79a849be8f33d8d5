package e2e

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"time"
)

// orderRetryTime covers the first two retries of a failed order, after 10 s and after another minute.
const orderRetryTime = 90 * time.Second

// expect polls check until it returns "", and ends the test if that takes longer than limit. It polls slowly, because the checks
// load the balancers.
func (c *faultCluster) expect(goal string, limit time.Duration, check func() string) {
	c.t.Helper()
	tick := time.NewTicker(200 * time.Millisecond)
	defer tick.Stop()
	var last string
	for began := time.Now(); ; <-tick.C {
		waited := time.Since(began) // read first, so that a stall during the check cannot fail the test
		state := check()
		if state == "" {
			if waited > 5*time.Second {
				c.logf("%s took %v, because: %s", goal, waited.Round(time.Second), last)
			}
			return
		}
		last = state
		if waited > limit {
			c.errorf("%s: not within %v: %s", goal, limit, state)
			c.t.FailNow()
		}
	}
}

// checkRepaired waits until the cluster has recovered from all faults.
func (c *faultCluster) checkRepaired() {
	c.t.Helper()
	repaired := time.Now()
	c.expect("agreement", c.limit, func() string {
		for _, check := range []func() string{c.tablesDiffer, c.operator.editsDiffer, func() string { return c.agentNodesDiffer("a1", "a2") }, c.routesDiffer} {
			if state := check(); state != "" {
				return state
			}
		}
		return ""
	})
	agreed := time.Since(repaired)
	c.expect("certificates", orderRetryTime, c.certificatesDiffer)
	c.expect("a status without problems", promptly, c.problems)
	c.logf("agreement after %v, no problems after %v", agreed.Round(time.Millisecond), time.Since(repaired).Round(time.Millisecond))
	c.traffic.visitStatefulKeys() // finds moves, under the allowances of this round
	c.traffic.endRound()
	c.traffic.visitStatefulKeys() // records the homes for the next round
	c.operator.endRound()
	c.expect("no leak", promptly, c.leaks)
}

// tablesDiffer checks that the balancers reach each other, and have the same leader and tables.
func (c *faultCluster) tablesDiffer() string {
	var first string
	for i, m := range c.machines {
		s := m.api.status(c.t).Members
		reached := []string{m.name}
		for _, member := range s.Members {
			if member.Heard {
				reached = append(reached, string(member.ID))
			}
		}
		if s.Leader == "" || slices.ContainsFunc(c.peersOf(m), func(peer string) bool { return !slices.Contains(reached, peer) }) {
			return m.name + " lacks a leader or cannot reach a peer: " + s.Summary
		}
		view := fmt.Sprintf("epoch %s and leader %s", s.Epoch, s.Leader)
		if i == 0 {
			first = view
		}
		if view != first {
			return fmt.Sprintf("%s has %s, but %s has %s", c.machines[0].name, first, m.name, view)
		}
	}
	return ""
}

// routesDiffer checks that the balancers that serve clients send each key to the same node.
func (c *faultCluster) routesDiffer() string {
	targets := c.traffic.targets()
	pools := faultPools()
	states := make([]string, len(pools))
	var all sync.WaitGroup
	for i, pool := range pools {
		if pool != "strict" || len(targets) == len(c.machines) { // otherwise it may refuse keys; faultTraffic checks those refusals
			all.Go(func() { states[i] = c.poolRoutesDiffer(pool, targets) })
		}
	}
	all.Wait()
	return cmp.Or(states...)
}

func (c *faultCluster) poolRoutesDiffer(pool string, targets []*faultMachine) string {
	for key := range faultKeys {
		path := c.traffic.path(pool, key)
		var nodes []string
		for _, m := range targets {
			var result call
			exchange(c.t.Context(), c.traffic.client, "http://"+m.ip+path, nil, &result)
			if result.failed() {
				return fmt.Sprintf("GET %s at %s: status %d, error %v; want 200", path, m.name, result.status, result.err)
			}
			nodes = append(nodes, result.node)
		}
		if slices.Min(nodes) != slices.Max(nodes) {
			return fmt.Sprintf("the balancers, starting with %s, route %s to %v; want the same node", targets[0].name, path, nodes)
		}
	}
	return ""
}

// agentNodesDiffer checks that on each balancer, exactly these nodes of agents have keys.
func (c *faultCluster) agentNodesDiffer(want ...string) string {
	for _, m := range c.machines {
		var got []string
		for _, n := range nodesInPool(m.api.status(c.t), "agents") {
			if n.Slots > 0 && n.Effective > 0 {
				got = append(got, string(n.ID))
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return fmt.Sprintf("%s uses the agents' nodes %v, want %v", m.name, got, want)
		}
	}
	return ""
}

// certificatesDiffer checks that all balancers serve the same valid certificate for each name.
func (c *faultCluster) certificatesDiffer() string {
	for _, m := range c.machines { // first without handshakes, whose failures would be reported as a problem
		s := m.api.status(c.t)
		for _, cert := range s.ACME.Certificates {
			if cert.NotAfter == nil {
				return fmt.Sprintf("%s has no certificate for %s; %+v", m.name, cert.Name, s.Problems)
			}
		}
	}
	for _, name := range c.names {
		var first *x509.Certificate
		for i, m := range c.machines {
			cert, err := c.handshake(m, name)
			if err != nil {
				return fmt.Sprintf("TLS handshake for %s at %s: %v", name, m.name, err)
			}
			if i == 0 {
				first = cert
			}
			if !cert.Equal(first) {
				return fmt.Sprintf("%s and %s have different certificates for %s", c.machines[0].name, m.name, name)
			}
		}
	}
	return ""
}

func (c *faultCluster) handshake(m *faultMachine, name string) (*x509.Certificate, error) {
	conn, err := c.site.hosts["client"].dial(c.t.Context(), "tcp", m.ip+":443")
	if err != nil {
		return nil, err
	}
	client := tls.Client(conn, &tls.Config{ServerName: name, RootCAs: c.authority.Roots})
	defer client.Close()
	client.SetDeadline(time.Now().Add(patience))
	if err := client.Handshake(); err != nil {
		return nil, err
	}
	return client.ConnectionState().PeerCertificates[0], nil
}

// checkOrders reports needless orders of certificates in a round.
func (c *faultCluster) checkOrders(orders int) {
	allowed := 0
	switch {
	case !c.round.newName:
	case c.round.has(cutsBalancers | removesBalancer | cutsStore):
		allowed = 6 // each side's leader may try three times, since the authority can reach a balancer that lacks the challenge
	default:
		allowed = 1
	}
	if orders > allowed {
		c.errorf("%d certificates were ordered, want at most %d", orders, allowed)
	}
}

func (c *faultCluster) problems() string {
	for _, m := range c.machines {
		for _, p := range m.api.status(c.t).Problems {
			if p.Severity != "info" {
				return fmt.Sprintf("%s reports the problem %s: %s", m.name, p.Code, p.Text)
			}
		}
	}
	return ""
}

// leaks compares each balancer's goroutines and descriptors with the highest counts at the first call.
func (c *faultCluster) leaks() string {
	highest := map[string]float64{}
	for _, m := range c.machines {
		_, _, metrics := m.api.ask(c.t, "/metrics")
		for _, name := range []string{"go_goroutines", "process_open_fds"} {
			match := regexp.MustCompile(`(?m)^` + name + ` (\S+)$`).FindStringSubmatch(metrics)
			if match == nil {
				return m.name + " lacks the metric " + name
			}
			value, err := strconv.ParseFloat(match[1], 64)
			m.check(err)
			if c.baseline != nil && value > c.baseline[name]+20 {
				return fmt.Sprintf("%s of %s has grown from %v to %v, want at most 20 more", name, m.name, c.baseline[name], value)
			}
			highest[name] = max(highest[name], value)
		}
	}
	if c.baseline == nil {
		c.baseline = highest
	}
	return ""
}

// agreementTime is the time in which docs/reference/clusters.md promises agreement after a repair.
const agreementTime = 10 * time.Second
