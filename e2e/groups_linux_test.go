package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
)

// TestGroupsOfRealClientsStayTogether runs 24 groups, each with a client of every kind, against mosquitto and mochi-mqtt while nodes and
// balancers join, fail and upgrade. After each step, every group must be on one node and every client must receive its messages.
func TestGroupsOfRealClientsStayTogether(t *testing.T) {
	t.Parallel()
	s := startGroups(t, groupsSetup{nodes: 3, spares: 1, mosquitto: true, when: "needed"})
	s.startDevices(t, s.evenGroups(t, 8), 7, allClients)
	before := s.settle(t)
	step := func(name string, may func(device, bool) int, do func(t *testing.T)) {
		if !t.Run(name, func(t *testing.T) {
			do(t)
			after := s.settle(t)
			reconnects(t, before, after, may)
			before = after
		}) {
			t.FailNow()
		}
	}
	step("join", ifMoved(1), func(t *testing.T) { s.join(t, "n4") })
	step("crash", ifMoved(2), func(*testing.T) { s.killServer("n1") })
	step("return", ifMoved(1), func(t *testing.T) {
		s.startServer(t, "n1")
		s.awaitDevicesAt(t, "n1")
	})
	step("drain", ifMoved(1), func(t *testing.T) { s.drain(t, "n2") })

	leader := agree(t, s.members)
	dead := slices.Index(s.members, leader)
	step("leading balancer killed", func(d device, _ bool) int {
		if d.balancer == dead {
			return 2
		}
		return 0
	}, func(t *testing.T) {
		leader.kill()
		s.members = but(s.members, leader)
		s.moveEntry(dead, leader.name, s.members[0].name)
	})
	boot(t, leader)
	s.members = append(s.members, leader)
	agree(t, s.members)

	for _, m := range s.members {
		m.upgrade(t)
		agree(t, s.members)
	}
	step("upgrade", ifMoved(0), func(*testing.T) {})
	step("drain with all connections in older processes", ifMoved(1), func(t *testing.T) { s.drain(t, "n3") })
	step("drained node killed", ifMoved(0), func(t *testing.T) {
		s.killServer("n3")
		waittest.Until(t, func() string {
			if n := s.members[0].nodeStatus(t, "n3"); n.Health != "unhealthy" {
				return fmt.Sprintf("the killed node n3 has the verdict %q, want dead", n.Health)
			}
			return ""
		})
	})
	step("join with connections in older processes", ifMoved(1), func(t *testing.T) {
		s.members[0].must(t, "nodes", "undrain", "n2")
		s.awaitDevicesAt(t, "n2")
	})
}

// TestGroupsReuniteAfterAPartition cuts lb1 and n1 from the other balancers and nodes, while clients reach all balancers.
func TestGroupsReuniteAfterAPartition(t *testing.T) {
	t.Parallel()
	runConcurrently(t, []string{"available", "strict"}, splitGroups)
}

func BenchmarkGroupsAfterSplit(b *testing.B) {
	for _, owner := range []string{"available", "strict"} {
		b.Run(owner, func(b *testing.B) { benchmark(b, func(t testing.TB) { splitGroups(t, owner) }) })
	}
}

func splitGroups(t testing.TB, owner string) {
	s := startGroups(t, groupsSetup{nodes: 3, mosquitto: true, owner: owner})
	s.startDevices(t, s.evenGroups(t, 4), 7, allClients)
	before := s.settle(t)
	was, _ := before.homes()
	s.partSides([]string{"lb1", "n1"}, []string{"lb2", "lb3", "n2", "n3"})
	cut := time.Now()
	var group string // of n1
	r := s.await(t, func(r roll) string {
		for _, d := range r {
			if was[d.group] != "n1" || d.balancer == 0 {
				continue
			}
			if group = d.group; d.stays[len(d.stays)-1].node == "n1" {
				return "the majority has not moved this device off n1: " + d.String()
			}
		}
		status := s.members[0].status(t)
		if silent, _, _ := status.Members.Apart(); len(silent) < 2 || status.Pools[0].Minority != (owner == "strict") {
			return "lb1 has not detected that it is in the minority: " + status.Members.Summary
		}
		return ""
	})
	_, split := r.homes()
	t.Logf("%d groups are on both sides after %v", len(split), time.Since(cut).Round(time.Millisecond))

	late := group + "-late"
	s.startDevice(t, "meter", device{name: late, group: group})
	s.await(t, func(r roll) string {
		if d := r[late]; len(d.stays) == 0 && (owner == "available" || d.tries < 2) {
			return "the new device has been neither served nor, with strict: true, refused: " + d.String()
		}
		return ""
	})
	if long() || isBenchmark(t) {
		time.Sleep(time.Until(cut.Add(time.Minute))) // the duration of the partition
	}
	for _, d := range s.roll() {
		for _, stay := range d.stays {
			if owner == "strict" && d.balancer == 0 && stay.from.After(cut) {
				t.Errorf("the minority accepted a connection despite strict: true: %v", d)
			}
		}
	}

	s.heal()
	healed := time.Now()
	s.awaitCluster(t)
	s.await(t, func(r roll) string {
		for _, d := range r {
			if open := d.open(); d.balancer != 0 && slices.ContainsFunc(open, func(s stay) bool { return s.node == "n1" && s.from.After(healed) }) {
				return ""
			}
		}
		return "no group has returned to n1 since the partition healed"
	})
	reconnects(t, before, s.settle(t), func(device, bool) int { return 2 }) // away from n1, and back
	measureTime(t, "regrouping", time.Since(healed), time.Minute)
}

// TestNodeUnderMemoryPressureShedsGroups makes one node report 98 % memory use while new groups arrive.
func TestNodeUnderMemoryPressureShedsGroups(t *testing.T) {
	t.Parallel()
	relieveFullNode(t)
}

func BenchmarkGroupsOfFullNode(b *testing.B) { benchmark(b, relieveFullNode) }

func relieveFullNode(t testing.TB) {
	s := startGroups(t, groupsSetup{nodes: 3, health: "probe: /health, port: web", when: "needed"})
	s.startDevices(t, s.evenGroups(t, 30), 6, goClients)
	before := s.settle(t)
	get(t, s.web, "http://"+s.hosts["n2"].ip+":8081/fill/0.4")
	get(t, s.web, "http://"+s.hosts["n3"].ip+":8081/fill/0.4")
	full := "http://" + s.hosts["n1"].ip + ":8081"
	get(t, s.web, full+"/fill/0.98")
	began := time.Now()
	next := 10_000
	var report struct{ Memory float64 }
	s.await(t, func(roll) string {
		s.startDevices(t, groupNames(next, next+1), 3, goClients)
		next++
		if _, body := get(t, s.web, full+"/health"); json.Unmarshal([]byte(body), &report) != nil || report.Memory >= 0.85 {
			return "n1 reports " + body + ", want memory below 0.85"
		}
		return ""
	})
	measureTime(t, "relief", time.Since(began), time.Minute)
	measure(t, "memory-%", 100*report.Memory, 85)
	after := s.settle(t)
	reconnects(t, before, after, ifMoved(1))
	if n := after.refusals() - before.refusals(); n > 0 {
		t.Errorf("%d connections were refused while the full node shed groups, want 0", n)
	}
}

// TestRealClientsFollowRedirects checks that clients connect directly to their servers, either from the start or after their group moves.
// MQTT 3.1.1 has no redirect, so the balancers keep proxying those clients.
func TestRealClientsFollowRedirects(t *testing.T) {
	t.Parallel()
	const text = `"MOVED {node.host} {node.port}\n"`
	runConcurrently(t, []string{"move", "start"}, func(t testing.TB, when string) {
		setup := groupsSetup{nodes: 3, mosquitto: true, auto: "redirect_to_node: auto", text: "redirect_to_node: " + text}
		if when == "start" {
			setup.auto = "redirect_to_node: { when: start }"
			setup.text = "redirect_to_node: { when: start, text: " + text + " }"
		}
		s := startGroups(t, setup)
		s.role = "followers"
		s.startDevices(t, s.evenGroups(t, 4), 6, goClients+" js4 js5 jsws")
		r := s.settle(t)
		was, _ := r.homes()
		if before := r; when == "move" {
			s.drain(t, "n1")
			r = s.settle(t)
			reconnects(t, before, r, ifMoved(1))
		}
		followed := 0
		for _, d := range r {
			want := (when == "start" || was[d.group] == "n1") && !strings.Contains(d.name, "js4")
			if s.unproxied(d) != want || d.tries > 2 {
				t.Errorf("device connects from %s; want a direct connection: %t, and at most 2 attempts: %v", d.open()[0].peer, want, d)
			} else if want {
				followed++
			}
		}
		t.Logf("%d of %d devices followed", followed, len(r))
	})
}
