package e2e

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

// brokerTimes holds the durations in which the two tests of independent brokers differ.
type brokerTimes struct {
	commands time.Duration // between two commands to a device
	reboot   time.Duration
	every    time.Duration // moves.every
}

// defaultEvery is the default of moves.every.
const defaultEvery = 5 * time.Minute

// TestBrokersLoseNoMessage has a short reboot, and sets a short moves.every.
func TestBrokersLoseNoMessage(t *testing.T) {
	t.Parallel()
	loseNoMessage(t, brokerTimes{commands: 500 * time.Millisecond, reboot: 8 * time.Second, every: time.Second})
}

// TestBrokersLoseNoMessageWithRealisticTimes adds no setting to the pool, and so takes about nine minutes.
func TestBrokersLoseNoMessageWithRealisticTimes(t *testing.T) {
	t.Parallel()
	loseNoMessage(t, brokerTimes{commands: 3 * time.Second, reboot: 2 * time.Minute, every: defaultEvery})
}

// loseNoMessage takes independent brokers through the events of a fleet's life, while backends send commands to connected and sleeping
// devices. No event may move an organisation, and in the end every acknowledged message must arrive.
func loseNoMessage(t *testing.T, times brokerTimes) {
	s := newBrokerSite(t, releasedBinary(t))
	for range 36 {
		s.arrive()
	}
	dormant := s.all()[:12] // all their clients sleep
	s.joinUnderRelease("b3", dormant)

	stopCommands := s.every(times.commands, func() { s.forEach(s.all(), s.command) })
	s.awaitCommands()
	s.letSleep(dormant)
	step := func(name string, event func()) (logins int) {
		began := time.Now()
		event()
		s.awaitCommands()
		logins, moved := s.logins.flush()
		if len(moved) > 0 {
			t.Errorf("%s: %d organisations changed their broker, want none:\n%s", name, len(moved), strings.Join(moved[:min(len(moved), 5)], "\n"))
		}
		t.Logf("%s: took %v, with %d organisations at its end", name, time.Since(began).Round(time.Second), len(s.all()))
		return logins
	}

	upgraded := map[*member]int{} // the PIDs of the new processes
	if logins := step("upgrade", func() {
		for _, m := range s.members {
			install(t, roostBinary(t), m.bin)
			upgraded[m] = m.upgrade(t).PID
			agree(t, s.members)
		}
		time.Sleep(afterJoin)
	}); logins > 0 {
		t.Errorf("upgrade: %d clients reconnected, want 0", logins)
	}
	step("join", func() {
		s.fill("b4", func() { s.members[1].must(t, "nodes", "add", s.node("b4")) })
	})
	memory := fileWith(t, "0.3")
	step("join by an agent", func() {
		s.fill("b5", func() {
			h := s.hosts["b5"]
			startAgent(t, h.command, "b5-agent", h.ip+":7946", s.members[0], "--pool", "fleet", "--nodes", s.node("b5"), "--memory", memory)
		})
	})
	step("lack of memory", func() {
		replaceFile(t, memory, "0.98")
		s.awaitLoad("b5", "full", func(n core.NodeLoad) bool { return n.Full && n.Memory > 0.95 })
		time.Sleep(plannerSteps)
		replaceFile(t, memory, "0.3")
		s.awaitLoad("b5", "no longer full", func(n core.NodeLoad) bool { return !n.Full })
	})
	step("uneven load for moves.every", func() { s.overload("b1", times.every) })
	step("change of the leader", func() {
		defer s.every(arrivalInterval, s.arrive)()
		leader := agreeBeside(t, s.members, 1)
		if err := syscall.Kill(upgraded[leader], syscall.SIGKILL); err != nil {
			t.Fatalf("kill the leader %s: %v", leader.name, err)
		}
		leader.kill() // the process of the release, which still has connections
		waittest.For(t, "another balancer leads", func() bool {
			id := string(but(s.members, leader)[0].status(t).Members.Leader)
			return id != "" && id != leader.name
		})
		boot(t, leader)
		agreeBeside(t, s.members, 1)
	})
	step("reboot", func() {
		if len(s.on("b2", dormant)) == 0 || len(s.on("b2", s.all()[len(dormant):])) == 0 {
			t.Fatal("b2 lacks dormant or connected organisations, want both")
		}
		s.reboot("b2", times.reboot)
	})
	step("all devices wake", func() {
		s.forEach(s.all(), func(o *organisation) { s.wake(o.backend, o.online, o.sleeper, o.spare) })
	})

	stopCommands()
	waittest.Until(t, func() string {
		if acked, _, lost := s.fleet.counts(); lost > 0 {
			return fmt.Sprintf("%d of %d acknowledged messages have not arrived, want 0", lost, acked)
		}
		return ""
	})
	acked, _, _ := s.fleet.counts()
	t.Logf("all %d acknowledged messages of %d organisations have arrived", acked, len(s.all()))
}

// arrivalInterval is the time between two new organisations.
const arrivalInterval = 100 * time.Millisecond

// joinUnderRelease adds a broker while the release runs and some organisations sleep. The release may move the others, so it comes
// before the first message. Afterwards all clients have subscribed at their brokers.
func (s *brokerSite) joinUnderRelease(broker string, dormant []*organisation) {
	s.awaitOnline()
	s.awaitCounted(3 * len(s.all()))
	s.letSleep(dormant)
	m := s.members[0]
	m.by(s.t, m.bin, "nodes", "add", s.node(broker))
	waittest.For(s.t, "the release has moved organisations to "+broker, func() bool { return len(s.on(broker, s.all())) > 0 })
	s.awaitOnline()
	s.forEach(dormant, func(o *organisation) { s.wake(o.clients()...) })
	s.awaitOnline()
	s.awaitCounted(3 * len(s.all()))
	s.logins.flush()
}

func (s *brokerSite) letSleep(orgs []*organisation) {
	s.forEach(orgs, func(o *organisation) { s.sleep(o.clients()...) })
}

// awaitCounted waits until each balancer has counted the connections of all.
func (s *brokerSite) awaitCounted(want int) {
	s.t.Helper()
	waittest.Until(s.t, func() string {
		for _, m := range s.members {
			if got := m.status(s.t).Pools[0].Moves.Connections; got != want {
				return fmt.Sprintf("%s counts %d connections, want %d", m.name, got, want)
			}
		}
		return ""
	})
}

// awaitLoad waits until all balancers report a state of a broker.
func (s *brokerSite) awaitLoad(broker, state string, reached func(core.NodeLoad) bool) {
	s.t.Helper()
	waittest.Until(s.t, func() string {
		for _, m := range s.members {
			if !reached(loadOf(m.status(s.t), broker)) {
				return fmt.Sprintf("%s does not report %s as %s", m.name, broker, state)
			}
		}
		return ""
	})
}

// fill calls join while new organisations arrive. They go on arriving until the broker has got some, and other brokers get them again,
// so they meet both changes of the empty slots.
func (s *brokerSite) fill(broker string, join func()) {
	const some = 10
	before := len(s.all())
	defer s.every(arrivalInterval, s.arrive)()
	join()
	waittest.Until(s.t, func() string {
		arrived := s.all()[before:]
		got := s.on(broker, arrived)
		if len(got) < some {
			return fmt.Sprintf("%s has %d new organisations, want %d", broker, len(got), some)
		}
		later := arrived[slices.Index(arrived, got[some-1]):]
		if elsewhere := len(later) - len(s.on(broker, later)) - len(s.on("", later)); elsewhere < some {
			return fmt.Sprintf("other brokers have got %d organisations since, want %d", elsewhere, some)
		}
		return ""
	})
}

// overload adds devices to the organisations of a broker, until it is far enough above its share for a periodic rebalance. Then it
// lets moves.every pass, and disconnects those devices.
func (s *brokerSite) overload(broker string, every time.Duration) {
	const devices = 250
	if every != defaultEvery {
		for _, m := range s.members {
			m.more = fmt.Sprintf("    moves: { every: %v }\n", every)
			m.write(s.t)
			m.must(s.t, "reload")
		}
	}
	awake := slices.DeleteFunc(s.on(broker, s.all()), func(o *organisation) bool { return !s.isReady(o.backend) })
	var added []*mqttClient
	s.forEach(awake, func(o *organisation) {
		for i := range devices/len(awake) + 1 {
			c := s.newClient(o.name, i)
			s.wake(c)
			added = append(added, c)
		}
	})
	s.awaitLoad(broker, "over 100 connections above its share", func(n core.NodeLoad) bool { return n.Connections > n.Share+100 })
	time.Sleep(every + plannerSteps)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sleep(added...)
}
