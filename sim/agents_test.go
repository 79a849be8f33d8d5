package sim

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"roost/internal/config"
	"roost/internal/core"
	"roost/internal/plan/announcements"
	"roost/internal/plan/control"
)

// 100 agents start within two seconds, while a tenth of all messages is lost. Each balancer learns of them
// in a different order. A service has five agents, and in every seventh service one agent disagrees.
func TestAHundredAgentsWithTenServicesAgreeWithinTenSeconds(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	const agents, each, services = 100, 10, 200
	sim := newSimulation(1)
	sim.setUp(3, 6, false, false)
	for _, b := range sim.balancers {
		b.boot()
	}
	began := 10 * time.Second
	sim.runUntil(began)
	for _, b := range sim.balancers {
		serveAnnounced(t, b)
	}
	sim.loss = 0.1
	nodes := 0
	for i := range agents {
		member := core.Member{ID: core.MemberID(fmt.Sprint("app", i)), Roles: core.Agent, Incarnation: core.Incarnation{1, byte(i)}}
		start := sim.randomTime(0, 2*time.Second)
		var announcements control.Announcements
		for j := range each {
			n := (i*each + j) % services
			a := core.Announcement{Service: core.ServiceID(fmt.Sprint("s", n)), Domains: []string{fmt.Sprintf("s%d.example.com", n)}, Protocol: "http",
				Addr: fmt.Sprintf("10.1.0.%d:%d", i+1, 3000+j), Weight: core.WeightOne, Since: int64(start)}
			if n%7 == 0 && i*each < services {
				a.Protocol = "h2c"
			} else {
				nodes++
			}
			announcements.Services = append(announcements.Services, a)
			sim.nodes = append(sim.nodes, &node{id: core.NodeID(a.Addr), site: sim.nodes[0].site, up: true})
		}
		for _, b := range sim.balancers { // gossip forwards the new member, and its large topic follows over a connection
			joined := start + sim.latency() + sim.randomTime(0, 2*forwardEvery)
			b.after(joined, func() { b.agents = append(b.agents, member); b.updateMembers() })
			b.after(joined+3*sim.latency()+sim.retransmitDelay(connectRetry)+sim.retransmitDelay(sendRetry), func() { b.step(control.PeerMessage{From: member, Body: announcements}) })
		}
	}
	view := func(b *balancer) (text string, takers int) {
		var all strings.Builder
		for _, r := range b.snap.Listeners[0].Routes {
			p := &b.snap.Pools[r.Pool]
			fmt.Fprintln(&all, r.Name, r.Match.Hosts, p.ID, p.Settings.Protocol, p.Table.Digest, p.Table.Epoch)
			takers += p.ActiveNodes
		}
		return all.String(), takers
	}
	for took := time.Duration(0); took <= 10*time.Second && sim.check.failure == ""; took += tickEvery {
		sim.runUntil(began + took)
		first, _ := view(sim.balancers[0])
		agreed := true
		for _, b := range sim.balancers {
			text, takers := view(b)
			agreed = agreed && text == first && takers == nodes
		}
		if agreed && sim.check.failure == "" {
			t.Logf("%v after the first agent started, all balancers have the same routes and tables, with %d nodes", took, nodes)
			return
		}
	}
	t.Errorf("the balancers did not agree on routes, tables and %d active nodes within 10 s; checker failure: %q", nodes, sim.check.failure)
}

// serveAnnounced models package announced in virtual time.
func serveAnnounced(t *testing.T, b *balancer) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "key"), []byte(strings.Repeat("abcd", 10)+"abc="), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, diags := config.Parse(filepath.Join(dir, "roost.yaml"), []byte(`{ gossip: { key: key, member: lb }, state: state, admin: "off", announced: [ { domains: "*.example.com" } ] }`))
	if cfg == nil {
		t.Fatalf("parse the configuration: %v", diags)
	}
	b.step(control.Configured{Config: cfg})
	base := config.NewBase(cfg)
	var pending []core.Announcer
	var served announcements.Outcome
	b.announced = func(all []core.Announcer) { pending = all }
	b.every(tickEvery, tickEvery/10, func() {
		if pending != nil {
			next := base.Extend(pending)
			listed := next.Listings(&served)
			pending = nil
			served = next.Outcome
			b.step(control.ConfiguredAndListed{Configured: control.Configured{Config: next.Config()}, Listed: listed})
		}
	})
}
