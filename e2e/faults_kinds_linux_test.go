package e2e

import (
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

// A fault is injected at a victim, which some faults ignore.
type fault struct {
	name   string
	traits faultTraits
	inject func(c *faultCluster, victim *faultMachine) (repair func())
}

type faultTraits uint

const (
	removesBalancer faultTraits = 1 << iota // the others lose contact with the victim, but not with each other
	cutsBalancers                           // balancers that serve clients cannot communicate reliably
	cutsNodes                               // the victim cannot reach the nodes
	cutsStore                               // applies only to a shared store
	needsStore                              // cannot be repaired while the shared store is down
	runsAlone                               // is never combined with another fault
)

func allFaults() []fault {
	return []fault{
		{"none", 0, func(*faultCluster, *faultMachine) func() { return func() {} }},
		{"kill", removesBalancer, restartBalancer(syscall.SIGKILL, func(*faultMachine) {})},
		{"stop", removesBalancer, restartBalancer(syscall.SIGTERM, func(*faultMachine) {})},
		{"empty-disk", removesBalancer | needsStore, restartBalancer(syscall.SIGKILL, (*faultMachine).eraseDisk)},
		{"old-disk", removesBalancer, restartBalancer(syscall.SIGKILL, (*faultMachine).restoreDisk)},
		{"pause", removesBalancer, pauseBalancer},
		{"upgrade", 0, upgradeBalancer},
		{"reload", 0, reloadBalancers},
		{"full-disk", 0, fillDisk},
		{"replace", runsAlone, replaceMachines},
		{"isolate", removesBalancer | cutsBalancers, isolateBalancer},
		{"no-input", cutsBalancers, onEachLink(func(s *site, victim, peer string) { s.cut(peer, victim) })},
		{"no-output", cutsBalancers, onEachLink(func(s *site, victim, peer string) { s.cut(victim, peer) })},
		{"one-link", cutsBalancers, cutOneLink},
		{"packet-loss", cutsBalancers, onEachLink(losePackets)},
		{"no-nodes", cutsNodes, cutFromNodes},
		{"no-store", cutsStore, cutFromStore},
		{"store-down", cutsStore, stopStore},
		{"node-crash", 0, crashNode},
		{"node-silent", 0, silenceNode},
		{"node-blip", runsAlone, silenceStatefulNode(2 * time.Second)},
		{"node-away", runsAlone, silenceStatefulNode(tenantGrace - 5*time.Second)},
		{"network-blip", runsAlone, cutAllFromNodes(1500 * time.Millisecond)},
		{"network-down", runsAlone, cutAllFromNodes(tenantGrace + 10*time.Second)},
		{"agent-crash", 0, crashAgent},
		{"agent-stop", 0, stopAgent},
	}
}

// faultsFor returns the faults that apply to a store. names, unless empty, selects some of them.
func faultsFor(t testing.TB, store, names string) []fault {
	all := allFaults()
	var chosen []fault
	for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == ',' }) {
		i := slices.IndexFunc(all, func(f fault) bool { return f.name == name })
		if i < 0 {
			t.Fatalf("unknown fault %q; allFaults in faults_kinds_linux_test.go lists the names", name)
		}
		chosen = append(chosen, all[i])
	}
	if chosen == nil {
		chosen = all
	}
	chosen = slices.DeleteFunc(chosen, func(f fault) bool { return store == "gossip" && f.traits&cutsStore != 0 })
	if len(chosen) == 0 {
		t.Skipf("SKIP: %s needs a shared store", names)
	}
	return chosen
}

func (f fault) combinesWith(other fault) bool {
	both := f.traits | other.traits
	return both&runsAlone == 0 && both&(cutsStore|needsStore) != cutsStore|needsStore
}

func restartBalancer(signal syscall.Signal, changeDisk func(*faultMachine)) func(*faultCluster, *faultMachine) func() {
	return func(c *faultCluster, m *faultMachine) func() {
		back := c.traffic.withdraw(m)
		m.stop(signal)
		return func() {
			changeDisk(m)
			c.startUnderLoad(m, back)
		}
	}
}

func pauseBalancer(c *faultCluster, m *faultMachine) func() {
	back := c.traffic.withdraw(m)
	m.signal(syscall.SIGSTOP)
	return func() {
		m.signal(syscall.SIGCONT)
		back()
	}
}

// upgradeBalancer upgrades the victim at the start of the round, and again at its end.
func upgradeBalancer(c *faultCluster, m *faultMachine) func() {
	upgrade := func() { c.traffic.focus(m, m.upgrade) }
	upgrade()
	return upgrade
}

func reloadBalancers(c *faultCluster, _ *faultMachine) func() {
	c.generation++
	c.reload()
	return func() {}
}

func fillDisk(c *faultCluster, m *faultMachine) func() {
	c.traffic.allow(refusedEdit, m)
	return m.fillDisk()
}

// replaceMachines replaces all machines as an autoscaling group does: it starts a new one, and then stops an old one.
func replaceMachines(c *faultCluster, _ *faultMachine) func() {
	if c.database != nil {
		c.traffic.allow(strictRefusal, nil) // while the lease changes hands
	}
	old := c.machines
	for _, m := range old {
		added := c.addMachine()
		joined := c.traffic.allow(strictRefusal, added)
		c.startUnderLoad(added, func() { c.traffic.setTargets(c.machines) })
		c.expect("the new balancer joins", c.limit, c.tablesDiffer)
		joined()
		added.backUpDisk()
		c.operator.work(c.round.duration / 3)
		c.traffic.withdraw(m)
		m.stop(syscall.SIGTERM)
		c.machines = c.machines[1:]
	}
	return func() {
		for _, m := range old {
			if status, _, body := c.machines[0].api.tell(c.t, http.MethodDelete, "/api/v1/members/"+m.name); status != http.StatusOK {
				c.errorf("DELETE of member %s: status %d, body %q; want 200", m.name, status, body)
			}
		}
	}
}

// onEachLink returns a fault that affects the links between the victim and each other balancer.
func onEachLink(damage func(s *site, victim, peer string)) func(*faultCluster, *faultMachine) func() {
	return func(c *faultCluster, m *faultMachine) func() {
		for _, peer := range c.peersOf(m) {
			damage(c.site, m.name, peer)
		}
		return c.site.heal
	}
}

func losePackets(s *site, a, b string) {
	const share = " numgen random mod 100 < 30"
	s.drop(a, "ip saddr "+s.hosts[b].ip+share)
	s.drop(b, "ip saddr "+s.hosts[a].ip+share)
}

func isolateBalancer(c *faultCluster, m *faultMachine) func() {
	c.site.partSides([]string{m.name}, append(c.peersOf(m), "agents"))
	return c.site.heal
}

func cutOneLink(c *faultCluster, m *faultMachine) func() {
	c.site.part(m.name, c.peersOf(m)[0])
	return c.site.heal
}

func cutFromNodes(c *faultCluster, m *faultMachine) func() {
	c.traffic.allow(movedConversation, nil)
	if c.round.has(removesBalancer | cutsBalancers) {
		c.traffic.allow(anyFailure, m) // its relay may be gone too
	}
	c.site.part(m.name, "nodes")
	return c.site.heal
}

func cutFromStore(c *faultCluster, m *faultMachine) func() {
	c.traffic.allow(refusedEdit, m)
	c.site.drop(m.name, "tcp dport "+portIn(c.database.address))
	return c.site.heal
}

func stopStore(c *faultCluster, _ *faultMachine) func() {
	c.traffic.allow(refusedEdit, nil)
	c.database.stop()
	return c.database.start
}

func crashNode(c *faultCluster, _ *faultMachine) func() {
	c.failNode(c.fragile.kill)
	return c.startFragileNode
}

func silenceNode(c *faultCluster, _ *faultMachine) func() {
	c.failNode(func() { c.site.drop("nodes", "tcp dport "+portIn(c.fragile.addr)) })
	return c.site.heal
}

// failNode makes n1 fail. Its keys in pools with an owner may fail until the balancers agree, which another fault can prevent.
func (c *faultCluster) failNode(fail func()) {
	agreed := c.traffic.allow(ownerFailure, nil)
	fail()
	if len(c.round.faults) == 1 {
		c.expect("the keys of the failed node move", c.limit, c.routesDiffer)
		agreed()
	}
}

// crashAgent kills an agent. Its node must keep its keys.
func crashAgent(c *faultCluster, _ *faultMachine) func() {
	c.agents["a1"].kill()
	return func() { c.startAgent("a1") }
}

func stopAgent(c *faultCluster, _ *faultMachine) func() {
	c.traffic.allow(movedAgentKey, nil)
	agent := c.agents["a2"]
	agent.signal(c.t, syscall.SIGTERM)
	if code := agent.wait(c.t, patience); code != 0 {
		c.errorf("agent's exit code after SIGTERM = %d, want 0", code)
	}
	if len(c.round.faults) == 1 {
		c.expect("the agent's node is removed", c.limit, func() string { return c.agentNodesDiffer("a1") })
	}
	return func() { c.startAgent("a2") }
}
