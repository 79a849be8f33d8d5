package gossip_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/cluster/gossip/gossiptest"
	"roost/internal/core"
)

func ips(all []*member) (ips []string) {
	for _, m := range all {
		ips = append(ips, m.ip)
	}
	return ips
}

// allSee reports whether each member lists count members, including itself.
func allSee(all []*member, count int) bool {
	return !slices.ContainsFunc(all, func(m *member) bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		return len(m.members) != count
	})
}

func TestClusterRecoversFromPartition(t *testing.T) {
	for _, c := range []struct {
		split time.Duration
		of    int // size of one side
	}{{5 * time.Second, 2}, {time.Minute, 2}, {time.Minute, 1}, {10 * time.Minute, 1}, {10 * time.Minute, 3}} {
		t.Run(fmt.Sprint(c.split, " ", c.of), func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				n := gossiptest.New(2, lan)
				// The first member is the only seed, so healing relies on the addresses that members remember.
				all := group(t, n, 4)
				timeUntil(t, 5*time.Second, "four members", agree(all, "m01 m02 m03 m04"))
				time.Sleep(5 * time.Second)
				one := all[:c.of]
				other := all[c.of:]
				n.Split(ips(one), ips(other))
				timeUntil(t, 8*time.Second, "both sides notice the partition", func() bool {
					return one[0].names() != "m01 m02 m03 m04" && other[0].names() != "m01 m02 m03 m04"
				})
				for _, m := range all {
					m.PublishTopic("where", []byte("split"))
				}
				time.Sleep(c.split)
				n.Heal()
				took := timeUntil(t, 10*time.Second, "members agree again", agree(all, "m01 m02 m03 m04"))
				took += timeUntil(t, 10*time.Second-took, "topics agree again", func() bool {
					return !slices.ContainsFunc(all, func(m *member) bool { return len(m.receivedTopics()) != 3 })
				})
				t.Logf("after %v", took)
			})
		})
	}
}

func TestCrashAndLeaveAreDetectedInTime(t *testing.T) {
	for _, count := range []int{2, 3, 5, 10, 50} {
		t.Run(fmt.Sprint(count), func(t *testing.T) {
			if count > 10 && testing.Short() {
				t.Skip("slow; run make long")
			}
			bubble(t, func(t *testing.T) {
				n := gossiptest.New(3, lan)
				all := group(t, n, count)
				timeUntil(t, 10*time.Second, "all members", func() bool {
					return allSee(all, count)
				})
				time.Sleep(20 * time.Second)
				gone := all[count-1]
				rest := all[:count-1]
				n.Split([]string{gone.ip}, ips(rest))
				within := 6 * time.Second
				soon := time.Second
				if count > 10 { // with few confirmations, detection takes a probe and three suspicion timeouts; each rumor misses a member
					within = 9 * time.Second
					soon = 3 * time.Second
				}
				last := timeUntil(t, within, "the crash is noticed", func() bool {
					return allSee(rest, count-1)
				})
				t.Logf("crash: %v", last)
				if count == 2 {
					return
				}
				gone = rest[count-2]
				rest = rest[:count-2]
				go gone.stop()
				last = timeUntil(t, soon, "the leave message arrives", func() bool {
					return allSee(rest, count-2)
				})
				t.Logf("leave: %v", last)
			})
		})
	}
}

// With a round trip of 1 ms and 1 % loss, 95 % of updates arrive within 200 ms, and 99.9 % within 1 s.
// The second figure needs more than 1,000 deliveries of each size.
func TestUpdatesReachFiftyMembersQuickly(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(4, lan)
		all := group(t, n, 50)
		timeUntil(t, time.Minute, "fifty members", func() bool { // usually 2 s; a member that misses a join waits for the next state sync
			return allSee(all, 50)
		})
		time.Sleep(10 * time.Second)
		for size, times := range map[int]int{500: 40, 200_000: 21} {
			var took []time.Duration
			for i := range times {
				from := all[rand.IntN(len(all))]
				body := fmt.Appendf(nil, "%0*d", size, i)
				published := time.Now()
				from.PublishTopic("news", body)
				time.Sleep(3 * time.Second)
				for _, m := range all {
					if m == from {
						continue
					}
					name := string(from.Self().ID) + " news"
					m.mu.Lock()
					if m.bodies[name] == string(body) {
						took = append(took, m.at[name].Sub(published))
					} else {
						took = append(took, time.Hour)
					}
					m.mu.Unlock()
				}
			}
			slices.Sort(took)
			part := func(p float64) time.Duration { return took[int(p*float64(len(took)))] }
			t.Logf("%d bytes: half %v, 95 %% %v, 99.9 %% %v, all %v", size, part(0.5), part(0.95), part(0.999), took[len(took)-1])
			if part(0.95) > 200*time.Millisecond || part(0.999) > time.Second {
				t.Errorf("delivery of %d bytes: p95 = %v, p99.9 = %v; want at most 200ms and 1s", size, part(0.95), part(0.999))
			}
		}
	})
}

func TestReplayedPacketsChangeNothing(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(5, gossiptest.Link{Delay: time.Millisecond, Jitter: 5 * time.Millisecond, Loss: 0.01, Duplicate: 0.2})
		var mu sync.Mutex
		var recorded []gossiptest.Packet
		n.Watch(func(p gossiptest.Packet) {
			mu.Lock()
			defer mu.Unlock()
			recorded = append(recorded, p)
		})
		all := group(t, n, 4)
		timeUntil(t, 5*time.Second, "four members", agree(all, "m01 m02 m03 m04"))
		for i := range 50 {
			for _, m := range all {
				m.PublishTopic("count", fmt.Appendf(nil, "%d", i))
			}
			time.Sleep(100 * time.Millisecond)
		}
		// A split long enough for memberlist to forget that a member was dead, and a member that leaves for good.
		n.Split([]string{"10.0.0.3"}, []string{"10.0.0.1", "10.0.0.2", "10.0.0.4"})
		time.Sleep(time.Minute)
		n.Heal()
		timeUntil(t, 10*time.Second, "four members again", agree(all, "m01 m02 m03 m04"))
		all[3].stop()
		all = all[:3]
		time.Sleep(time.Minute)
		timeUntil(t, time.Second, "three members", agree(all, "m01 m02 m03"))

		type state struct{ calls, topicCalls int }
		seen := func() (s []state) {
			for _, m := range all {
				m.mu.Lock()
				s = append(s, state{m.calls, m.topicCalls})
				m.mu.Unlock()
			}
			return s
		}
		before := seen()
		mu.Lock()
		again := recorded
		mu.Unlock()
		t.Logf("%d packets", len(again))
		for _, p := range again {
			for _, m := range all { // regardless of the original recipient
				p.To = netipOf(m)
				n.Send(p)
			}
			time.Sleep(200 * time.Microsecond)
		}
		time.Sleep(30 * time.Second)
		if after := seen(); !slices.Equal(before, after) {
			t.Errorf("calls of Members and OnTopic after the replay = %v, want %v as before", after, before)
		}
	})
}

func TestRestartedMemberRejoinsAtOnce(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(6, gossiptest.Link{Delay: lan.Delay}) // no loss, because a lost packet would delay the rejoin
		all := group(t, n, 3)
		timeUntil(t, 5*time.Second, "three members", agree(all, "m01 m02 m03"))
		all[2].PublishTopic("life", []byte("first"))
		time.Sleep(5 * time.Second)
		for i, ip := range []string{"10.0.0.4", "10.0.0.3"} { // at a new address, then at the original one
			n.Split([]string{all[2].ip}, []string{all[0].ip, all[1].ip, ip}) // simulates a crash
			old := all[2]
			all[2] = start(t, n, "m03", ip, func(o *gossip.Options) { o.Known = all[0].Known() })
			all[2].PublishTopic("life", fmt.Appendf(nil, "%d", i))
			took := timeUntil(t, time.Second, "the others see the restarted member and its topic", func() bool {
				for _, m := range all[:2] {
					m.mu.Lock()
					ok := len(m.members) == 3 && m.members[2] == all[2].Self() && m.bodies["m03 life"] == fmt.Sprint(i)
					m.mu.Unlock()
					if !ok {
						return false
					}
				}
				return true
			})
			t.Logf("after %v", took)
			old.stop()
			n.Heal()
			time.Sleep(20 * time.Second)
		}
		if known := all[0].Known(); !slices.Equal(known, []string{"10.0.0.2:7946", "10.0.0.3:7946"}) {
			t.Errorf("Known() = %v, want 10.0.0.2:7946 and 10.0.0.3:7946", known)
		}
	})
}

// The only balancer restarts without saved addresses, so its agents must reconnect.
func TestAgentRejoinsSoonAfterBalancerRestart(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(16, gossiptest.Link{Delay: lan.Delay})
		lb := start(t, n, "lb", "10.0.0.1", nil)
		agent := start(t, n, "agent", "10.0.0.2", func(o *gossip.Options) {
			o.Self.Roles = core.Agent
			seeds("10.0.0.1:7946")(o)
		})
		timeUntil(t, 5*time.Second, "two members", agree([]*member{lb, agent}, "agent lb"))
		time.Sleep(20 * time.Second)
		lb.stop()
		time.Sleep(time.Second)
		lb = start(t, n, "lb", "10.0.0.1", nil)
		took := timeUntil(t, 2*time.Second, "two members again", agree([]*member{lb, agent}, "agent lb"))
		t.Logf("after %v", took)
	})
}

// Duplicate names come from cloned machines, or from containers with the same host name.
func TestOlderMemberKeepsADuplicateName(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(7, gossiptest.Link{Delay: lan.Delay})
		all := group(t, n, 3)
		timeUntil(t, 5*time.Second, "three members", agree(all, "m01 m02 m03"))
		time.Sleep(20 * time.Second)
		calls := func() int { all[0].mu.Lock(); defer all[0].mu.Unlock(); return all[0].calls }
		before := calls()
		twin := start(t, n, "m03", "10.0.0.9", seeds("10.0.0.1:7946"))
		twin.PublishTopic("lists", []byte("nodes"))
		const second = "m03@10.0.0.9:7946"
		timeUntil(t, 5*time.Second, "the cluster lists the duplicate with its address", agree(all, "m01 m02 m03 "+second))
		timeUntil(t, 5*time.Second, "the duplicate lists the original with its address", agree([]*member{twin}, "m01 m02 m03 m03@10.0.0.3:7946"))
		time.Sleep(time.Minute)
		if after := calls(); after != before+1 {
			t.Errorf("the member list changed %d times, want 1", after-before)
		}
		taken := func(m *member) (names []core.MemberID) {
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, x := range m.members {
				if x.NameTaken {
					names = append(names, x.ID)
				}
			}
			return names
		}
		for _, m := range append(all, twin) {
			want := core.MemberID(second)
			if m == twin {
				want = "m03"
			}
			if s, got := m.Stats(), taken(m); s.Duplicates != 1 || !slices.Equal(got, []core.MemberID{want}) {
				t.Errorf("%s at %s has %d duplicates and NameTaken on %v, want 1 and [%s]", m.Self().ID, m.ip, s.Duplicates, got, want)
			}
		}
		if topics := all[0].receivedTopics(); topics[second+" lists"] != "nodes" {
			t.Errorf("topics = %v, want the duplicate's topic under %s", topics, second)
		}
		if _, err := all[0].Call(t.Context(), second, nil); err == nil || !strings.Contains(err.Error(), "does not handle requests") {
			t.Errorf("Call(%s) = %v, want the duplicate to reply that it does not handle requests", second, err)
		}

		all[2].stop() // the duplicate takes over the name immediately
		now := append(all[:2:2], twin)
		took := timeUntil(t, time.Second, "the duplicate has taken over the name", func() bool { return agree(now, "m01 m02 m03")() && len(taken(twin)) == 0 })
		t.Logf("after %v", took)
		if topics := all[0].receivedTopics(); topics["m03 lists"] != "nodes" {
			t.Errorf("topics = %v, want the former duplicate's topic under m03", topics)
		}
	})
}

func TestShutdownIsQuickWhenPeersAreUnreachable(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(14, lan)
		all := group(t, n, 3)
		timeUntil(t, 5*time.Second, "three members", agree(all, "m01 m02 m03"))
		n.Split([]string{"10.0.0.1"}, []string{"10.0.0.2", "10.0.0.3"})
		all[0].PublishTopic("large", make([]byte, 1<<20))
		callErr := make(chan error)
		go func() { _, err := all[0].Call(t.Context(), "m02", nil); callErr <- err }()
		time.Sleep(100 * time.Millisecond)
		began := time.Now()
		all[0].stop()
		if took := time.Since(began); took > 1500*time.Millisecond {
			t.Errorf("shutdown took %v, want at most 1.5s", took)
		}
		if err := <-callErr; err == nil {
			t.Error("Call to an unreachable member succeeded")
		}
	})
}

// A member publishes a last update and leaves while the receiver's OnTopic is still busy.
func TestLastUpdateIsDeliveredBeforeLeaveEvent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(18, gossiptest.Link{Delay: lan.Delay})
		names := make(chan string, 1) // the member list at the time of the update
		var a *member
		a = start(t, n, "a", "10.0.0.1", func(o *gossip.Options) {
			onTopic := o.OnTopic
			o.OnTopic = func(from core.Member, topic string, body []byte) {
				time.Sleep(20 * time.Millisecond)
				onTopic(from, topic, body)
				if topic == "state" {
					names <- a.names()
				}
			}
		})
		b := start(t, n, "b", "10.0.0.2", seeds("10.0.0.1:7946"))
		c := start(t, n, "c", "10.0.0.3", seeds("10.0.0.1:7946"))
		timeUntil(t, 5*time.Second, "three members", agree([]*member{a, b, c}, "a b c"))
		time.Sleep(20 * time.Second)
		c.PublishTopic("other", []byte("x"))
		time.Sleep(time.Millisecond)
		b.PublishTopic("state", []byte("leaves"))
		time.Sleep(5 * time.Millisecond)
		b.stop()
		timeUntil(t, time.Second, "b has left", func() bool { return a.names() == "a c" })
		select {
		case got := <-names:
			if got != "a b c" {
				t.Errorf("members during the last update = %q, want a b c", got)
			}
		default:
			t.Error("the last update was not delivered")
		}
	})
}

func TestUpdateThatTheLeaveHasOvertakenIsDeliveredUnlessItIsObsolete(t *testing.T) {
	for then, want := range map[string]int{"stays away": 1, "restarts": 0, "is forgotten": 0} {
		bubble(t, func(t *testing.T) {
			quick := gossiptest.Link{Delay: lan.Delay}
			n := gossiptest.New(18, quick)
			late := make(chan string, 10)
			a := start(t, n, "a", "10.0.0.1", func(o *gossip.Options) {
				o.OnLateTopic = func(_ core.Member, topic string, _ []byte) { late <- topic }
			})
			b := start(t, n, "b", "10.0.0.2", seeds("10.0.0.1:7946"))
			timeUntil(t, 5*time.Second, "two members", agree([]*member{a, b}, "a b"))
			time.Sleep(20 * time.Second)

			n.Set(b.ip, a.ip, gossiptest.Link{Delay: 10 * time.Second})
			b.PublishTopic("state", []byte("leaves"))
			time.Sleep(time.Second) // until the rumor is no longer repeated
			n.Set(b.ip, a.ip, quick)
			b.stop()
			timeUntil(t, time.Second, "b has left", func() bool { return a.names() == "a" })
			switch then {
			case "restarts":
				start(t, n, "b", "10.0.0.3", seeds("10.0.0.1:7946"))
			case "is forgotten":
				a.Forget(t.Context(), "b")
			}
			time.Sleep(20 * time.Second)
			if len(late) != want {
				t.Errorf("member %s: OnLateTopic was called %d times, want %d", then, len(late), want)
			}
		})
	}
}

func TestMemberReportsWhetherLeaveWasAcknowledged(t *testing.T) {
	for _, count := range []int{1, 2, 5, 12} {
		for _, cut := range []bool{false, true} {
			bubble(t, func(t *testing.T) {
				n := gossiptest.New(19, lan)
				others := group(t, n, count-1)
				log, text := record()
				last := start(t, n, "last", "10.0.1.1", func(o *gossip.Options) {
					o.Log = log
					o.Self.Roles = core.Agent
					seeds("10.0.0.1:7946")(o)
				})
				timeUntil(t, 10*time.Second, "all members", func() bool { return allSee(append(others, last), count) })
				time.Sleep(20 * time.Second)
				if cut {
					n.Split([]string{last.ip}, ips(others))
				}
				began := time.Now()
				last.stop()
				took := time.Since(began)
				if alone := strings.Contains(text(), "no peer acknowledged"); alone != (cut && count > 1) {
					t.Errorf("%d members, cut off = %v: unacknowledged leave logged = %v, want %v", count, cut, alone, !alone)
				}
				if !cut && took > time.Second/2 {
					t.Errorf("shutdown with %d members took %v, want at most 500ms", count, took)
				}
				if !cut {
					timeUntil(t, 100*time.Millisecond, "the others have dropped the member that left", func() bool { return allSee(others, count-1) })
				}
			})
		}
	}
}

func TestTopicsAreRedeliveredWhenMemberReturns(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(15, lan)
		all := group(t, n, 2)
		all[1].PublishTopic("lists", []byte("nodes"))
		timeUntil(t, 5*time.Second, "the topic arrives", func() bool { return all[0].receivedTopics()["m02 lists"] == "nodes" })
		n.Split([]string{all[0].ip}, []string{all[1].ip})
		timeUntil(t, 8*time.Second, "both members notice the partition", func() bool { return allSee(all, 1) })
		all[0].mu.Lock()
		clear(all[0].bodies) // like a subscriber that drops the topics of a lost member
		all[0].mu.Unlock()
		n.Heal()
		timeUntil(t, 10*time.Second, "the topic is delivered again", func() bool { return all[0].receivedTopics()["m02 lists"] == "nodes" })
	})
}

// Agents and balancers both default to the host name, but only a balancer needs its name to lead or vote.
func TestBalancerWinsNameConflictWithAgent(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := gossiptest.New(7, gossiptest.Link{Delay: lan.Delay})
		agent := start(t, n, "m01", "10.0.0.9", func(o *gossip.Options) {
			o.Self.Roles = core.Agent
			seeds("10.0.0.1:7946")(o)
		})
		time.Sleep(time.Second)
		all := group(t, n, 2)
		timeUntil(t, 10*time.Second, "the balancers have their names", agree(all, "m01 m01@10.0.0.9:7946 m02"))
		time.Sleep(time.Minute)
		for _, m := range append(all, agent) {
			m.mu.Lock()
			for _, x := range m.members {
				if x.NameTaken != (x.Roles == core.Agent) {
					t.Errorf("%s at %s lists %+v, want NameTaken only on the agent", m.Self().ID, m.ip, x)
				}
			}
			m.mu.Unlock()
		}
	})
}

func TestOnlyAReplacedBalancerCountsAsAHandover(t *testing.T) {
	for _, how := range []string{"replaced", "stopped", "crashed"} {
		bubble(t, func(t *testing.T) {
			n := gossiptest.New(20, lan)
			replaced := make(chan struct{})
			a := start(t, n, "a", "10.0.0.1", seeds("10.0.0.2:7946"))
			b := start(t, n, "b", "10.0.0.2", func(o *gossip.Options) { o.Replaced = replaced })
			timeUntil(t, 5*time.Second, "two members", agree([]*member{a, b}, "a b"))
			switch how {
			case "replaced":
				close(replaced)
			case "crashed":
				n.Split([]string{a.ip}, []string{b.ip})
			}
			b.stop()
			timeUntil(t, 10*time.Second, "b is gone", func() bool { return a.names() == "a" })
			if got := !a.LastHandover().IsZero(); got != (how == "replaced") {
				t.Errorf("after a peer was %s: handover = %t", how, got)
			}
		})
	}
}
