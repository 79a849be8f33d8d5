package control

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestAbsentPartnerKeepsOnlyItsOwnNodesAndOnlyForAWhile(t *testing.T) {
	for _, voters := range []string{"me p", "p me"} {
		s := joined(t, savedBy("me", voters), cacheConfig("ab"), "p")
		s.from("p", listsWith("abc"))
		s.reach("")
		s.do(Configured{cacheConfig("a")})
		s.want("table after the reload", s.tableNodes(), "a c")
		s.want("ReachesAllBalancers", s.ReachesAllBalancers(), false)

		s.run(voterSilence + time.Second)
		s.want("table after ten minutes", s.tableNodes(), "a")
		s.want("ReachesAllBalancers after ten minutes", s.ReachesAllBalancers(), true)
		s.want("members", s.members(), "[me p]")
		s.want("term", s.disk.manifest.Epoch.Term, savedTerm)

		s.reach("p")
		s.run(syncTimeout + time.Second)
		s.want("table after the same process has returned", s.tableNodes(), "a b c")
	}
}

func TestReloadBeforeThePartnersFailureIsNoticedTakesEffect(t *testing.T) {
	for _, voters := range []string{"me p", "p me"} {
		for noticedAfter, want := range map[time.Duration]string{6 * time.Second: "a", time.Minute: "a b"} {
			s := joined(t, savedBy("me", voters), cacheConfig("ab"), "p")
			s.from("p", listsWith("ab"))
			s.run(time.Minute)
			s.do(Configured{cacheConfig("a")})
			s.run(noticedAfter)
			s.reach("")
			s.run(time.Second)
			s.want("table if the partner is lost after "+noticedAfter.String(), s.tableNodes(), want)
		}
	}
}

func TestAbsentPartnersDrainAppliesUntilTheNodeIsEditedHere(t *testing.T) {
	s := joined(t, savedBy("me", "me p"), cacheConfig("ab"), "p")
	lists := listsWith("ab")
	lists.Pools[0].Intent.Nodes[1].Holds = []core.Hold{{Kind: core.Draining, Cause: core.CauseConfiguration}}
	s.from("p", lists)
	s.run(time.Minute)
	s.want("b drains while both run", s.node("b").Draining, true)
	s.reach("")
	s.run(time.Minute)
	s.do(Configured{cacheConfig("abc")})
	s.want("b drains after another node was added", s.node("b").Draining, true)
	s.do(Configured{cacheConfig("abc", func(p *core.Pool) { p.Intent.Nodes[1].Weight = 2000 })})
	s.want("b drains after its own edit", s.node("b").Draining, false)
}

func TestClientsEarnMoreCreditThanAMonitor(t *testing.T) {
	creditAt := func(rate uint64) uint64 {
		s := joined(t, savedBy("me", "p me"), cacheConfig("a"), "")
		for range 30 {
			s.node("a").Live.Requests.Add(rate)
			s.node("a").Live.NoteData(s.now)
			s.run(time.Second)
		}
		return s.disk.manifest.Epoch.Seq
	}
	monitor := creditAt(1)
	if clients, burst := creditAt(3), creditAt(1000); clients < 2*monitor || burst > 2*maxUses*monitor {
		t.Errorf("credit for 1, 3 and 1,000 requests a second = %d, %d and %d; want it to grow at first, and then to be limited", monitor, clients, burst)
	}
}

func TestAbandonedConnectionsEarnLessCreditThanNewOnes(t *testing.T) {
	creditFor := func(abandoned, opened int64) uint64 {
		s := joined(t, savedBy("me", "p me"), cacheConfig("a"), "")
		live := s.node("a").Live
		live.Conns.Add(abandoned)
		s.run(2 * time.Second)
		live.Conns.Add(opened)
		live.Requests.Add(uint64(opened))
		for range 30 {
			live.NoteData(s.now)
			s.run(time.Second)
		}
		return s.disk.manifest.Epoch.Seq
	}
	if cutOff, serving := creditFor(100, 0), creditFor(0, 3); serving < 2*cutOff {
		t.Errorf("credit for 100 abandoned and 3 new connections = %d and %d; want at least twice as much for the new ones", cutOff, serving)
	}
}

func TestThirdBalancerIsAdmittedOnlyAfterASplitHasSettled(t *testing.T) {
	s := joined(t, savedBy("me", "p me"), cacheConfig("a"), "p")
	s.reach("")
	s.meet("q")
	s.run(time.Minute)
	s.reach("p q") // p's State is still the one from before the split
	s.want("term before the partner has reported its tables", s.disk.manifest.Epoch.Term, savedTerm)
	s.run(settleTime + time.Second)
	s.want("voters", s.disk.manifest.Voters, "[p me q]")
}

func TestFirstOfTwoVotersHandsOverTheTieAtItsShutdown(t *testing.T) {
	s := joined(t, savedBy("me", "p me"), cacheConfig("a", withStrictOwners), "p")
	s.report("p", "draining lends-to=me")
	s.reach("")
	s.run(voterSilence + time.Second)
	s.want("voters", s.disk.manifest.Voters, "[me p]")
	s.want("Minority", s.pool().Minority, false)
	s.want("BreaksTie", s.Status().Members.Members[0].BreaksTie, true)
}

func TestStrictOwnersLetOnlyTheFirstOfTwoVotersPrevail(t *testing.T) {
	for voters, isFirst := range map[string]bool{"me p": true, "p me": false} {
		s := joined(t, savedBy("me", voters), cacheConfig("a"), "")
		s.run(time.Minute)
		s.do(Configured{cacheConfig("a", withStrictOwners)})
		s.want(voters+": Minority", s.pool().Minority, !isFirst)
		s.want(voters+": the term has risen", s.disk.manifest.Epoch.Term > savedTerm, isFirst)
	}
}

func TestTimeOfServiceTakesFewManifests(t *testing.T) {
	s := joined(t, savedBy("me", "p me"), cacheConfig("a"), "")
	const seconds = 3600
	epochs := map[core.Epoch]bool{}
	for range seconds {
		s.node("a").Live.NoteData(s.now)
		s.run(time.Second)
		epochs[s.disk.manifest.Epoch] = true
	}
	if got := s.disk.manifest.Epoch.Seq / servedSecond; got < seconds*3/4 || got > seconds || len(epochs) > 40 {
		t.Errorf("%d manifests record %d s of service, want at most 40, and nearly %d s", len(epochs), got, seconds)
	}
}

func TestIsCutOff(t *testing.T) {
	for name, c := range map[string]struct {
		silent string
		peer   Reach // of node a; Unknown if there is no peer
		want   bool
	}{
		"no node and no peer":      {"ab", Unknown, true},
		"one node responds":        {"a", Unknown, false},
		"the peer finds the same":  {"ab", NoAnswer, false},
		"only the peer has a node": {"ab", Reached, true},
	} {
		s := joined(t, savedBy("me", "me p"), cacheConfig("ab", func(p *core.Pool) { p.Settings.Relay = core.RelayOff }), "p")
		s.from("p", listsWith("ab"))
		s.from("p", reportOnA(c.peer))
		if c.peer == Unknown {
			s.reach("")
		}
		s.silence(c.silent, 10*time.Second)
		s.want(name, s.World().IsCutOff(s.now), c.want)
		s.check("b", core.ProbeResult{MachineAnswered: true, Reason: "refused"})
		s.want(name+", and then a node refuses", s.World().IsCutOff(s.now), false)
	}
}
