package e2e

import (
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// TestAStickTableSplitsARoom runs examples/haproxy. Two guests stay in a room, and a third comes after HAProxy's entry has expired.
func TestAStickTableSplitsARoom(t *testing.T) {
	t.Parallel()
	nodes, heard := rooms(t, 2)
	with := func(args ...string) *exec.Cmd {
		return exec.Command("env", append([]string{"N1=" + nodes[0], "N2=" + nodes[1]}, args...)...)
	}
	b := launchCommand(t, with("LISTEN=127.0.0.1:0", roostBinary(t), "serve", "-c", "../examples/haproxy/roost.yaml"), shortDir(t), "")
	b.serving(t, 1)
	haproxy := porttest.Free(t)
	stats := filepath.Join(shortDir(t), "stats")
	start(t, with("LISTEN="+haproxy, "STATS="+stats, "EXPIRE=2s", program(t, "haproxy"), "-db", "-f", "../examples/haproxy/haproxy.cfg")).listens(t, haproxy)

	enter := func(addr string) (node string) {
		conn := dialRoom(t, "ws://"+addr+"/rooms/standup")
		t.Cleanup(func() { conn.CloseNow() })
		return (<-heard.sockets).node
	}
	ours := []string{enter(b.addr), enter(b.addr)}
	var theirs []string
	waittest.Until(t, func() string { // on a busy machine the entry may expire between two guests
		if theirs = []string{enter(haproxy), enter(haproxy)}; theirs[0] != theirs[1] {
			return fmt.Sprintf("HAProxy sent two consecutive guests of one room to %v, want the same node", theirs)
		}
		return ""
	})
	waittest.Until(t, func() string {
		conn, err := net.Dial("unix", stats)
		if err != nil {
			return err.Error()
		}
		defer conn.Close()
		fmt.Fprintln(conn, "show table")
		if table, _ := io.ReadAll(conn); !strings.Contains(string(table), "used:0") {
			return "the entry in HAProxy's stick table has not expired:\n" + string(table)
		}
		return ""
	})
	theirs, ours = append(theirs, enter(haproxy)), append(ours, enter(b.addr))
	t.Logf("the guests of one room are at %v with HAProxy, and at %v with Roost", theirs, ours)
	if len(slices.Compact(theirs)) == 1 || len(slices.Compact(ours)) != 1 || len(heard.closes) > 0 {
		t.Errorf("the room is on %q with HAProxy and on %q with Roost, and %d guests were disconnected; want two nodes, one node and 0", theirs, ours, len(heard.closes))
	}
}

// TestGroupsSurviveLossOfAServerThatAlsoRunsABalancer runs examples/beside, and kills broker and balancer of one server.
func TestGroupsSurviveLossOfAServerThatAlsoRunsABalancer(t *testing.T) {
	t.Parallel()
	runConcurrently(t, []string{"the leader", "another"}, killServerWithBalancer)
}

func BenchmarkGroupsOfDeadServer(b *testing.B) {
	for _, who := range []string{"the leader", "another"} {
		b.Run(who, func(b *testing.B) { benchmark(b, func(t testing.TB) { killServerWithBalancer(t, who) }) })
	}
}

func killServerWithBalancer(t testing.TB, who string) {
	read := func(file string) string {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	names := []string{"s1", "s2", "s3"}
	s := newDeviceSite(t, names...)
	s.addMembers(t, names)
	for _, m := range s.members {
		s.brokers[m.name] = read("../examples/beside/mosquitto.conf")
		s.startServer(t, m.name)
	}
	for _, m := range s.members {
		h := s.hosts[m.name]
		file := filepath.Join(m.state, "roost.yaml")
		replaceFile(t, file, strings.NewReplacer("10.0.0.", "10.77.0.", "rate: 500/s", "rate: 500/s, grace: 0s").Replace(read("../examples/beside/roost.yaml")))
		replaceFile(t, filepath.Join(m.state, "gossip.key"), read(m.key))
		m.balancer = launchCommand(t, h.command("env", "NAME="+m.name, "ADDRESS="+h.ip, roostBinary(t), "serve", "-c", file), m.state, m.admin)
		m.dial = m.reach
	}
	for _, m := range s.members {
		m.serving(t, 1)
	}
	s.awaitCluster(t)
	s.startDevices(t, s.evenGroups(t, 3), 6, "paho sub")
	before := s.settle(t)

	victim := agree(t, s.members)
	if who == "another" {
		victim = but(s.members, victim)[0]
	}
	dead := slices.Index(s.members, victim)
	began := time.Now()
	victim.kill()
	s.killServer(victim.name)
	s.members = but(s.members, victim)
	s.moveEntry(dead, victim.name, s.members[0].name)
	after := s.settle(t)
	reconnects(t, before, after, func(d device, moved bool) int { return ifMoved(2)(d, moved || d.balancer == dead) })
	_, last := after.arrivals(began)
	measureTime(t, "recovery", last.Sub(began), 6*time.Second+clientDelay)
}
