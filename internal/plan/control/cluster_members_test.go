package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/catchup"
)

func TestOnlyAnUnreachableMemberCanBeForgotten(t *testing.T) {
	s := newStage(t, savedBy("me", "me p q"))
	s.meet("p")
	s.want("forgetting p", s.Step(MemberForgotten{"p"}), "p is still reachable: stop it first")
	s.do(MemberForgotten{"stranger"}, MemberForgotten{"q"}, Configured{noPools()})
	s.want("voters", s.disk.manifest.Voters, "[me p]")
	s.wantLogged("removed from the cluster", 1)
}

func TestMessagesCountFromBeforeGossipListsAProcessUntilItIsReplaced(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "")
	newer := State{Epoch: core.Epoch{Era: 2}}
	restarted := MembersChanged{[]core.Member{s.self, nextProcess("p")}}
	s.from("p", newer)
	s.from("p", Lists{})
	s.reach("p")
	s.want("sources after an early message", s.fetchesFrom(catchup.Tables), "[p]")
	s.do(restarted)
	s.from("p", newer)
	s.want("sources after a message of the previous process", s.fetchesFrom(catchup.Tables), "[]")
	s.reach("")
	s.from("p", newer)
	s.reach("p")
	s.want("sources after an early message of another process", s.fetchesFrom(catchup.Tables), "[p]")
}

func TestConnectionsOfARestartedPeerAreNoLongerCounted(t *testing.T) {
	for _, sendsFirst := range []bool{false, true} {
		s := ledBy(t, "q", roomsConfig("a"))
		s.from("p", Groups{Pools: []core.Census{{Pool: "fn", Waiting: 3}}})
		if sendsFirst {
			s.reach("q")
			s.do(PeerMessage{nextProcess("p"), listsWith("")})
		}
		s.do(MembersChanged{[]core.Member{s.self, nextProcess("p"), member("q")}})
		s.run(time.Second)
		s.want("waiting connections", s.poolStatus().Moves.Waiting, 0)
	}
}

func TestRenamedAgentKeepsItsServicesAndReports(t *testing.T) {
	s := joined(t, savedBy("me", "me"), roomsConfig("a"), "agent")
	s.from("agent", announcing("shop"))
	s.from("agent", []core.MemoryReport{{Pool: "fn", Node: "a", Used: 0.5}})
	renamed := member("agent")
	renamed.ID = "agent@2"
	s.do(MembersChanged{[]core.Member{s.self, renamed}})
	s.run(time.Second)
	s.want("announcers", s.announced[len(s.announced)-1], []core.Announcer{{Member: renamed, Reachable: true, Services: announcing("shop").Services}})
	s.want("memory", s.poolStatus().Moves.Nodes[0].Memory, 0.5)
}

func TestPeerWithAnotherStoreIsLoggedOncePerStore(t *testing.T) {
	s := joined(t, withStore(savedBy("me", "me")), noPools(), "p silent")
	s.from("p", State{Config: "first"})
	s.from("p", State{Config: "second"})
	s.wantLogged("must share one store", 1)
	s.report("p", "other-store")
	s.wantLogged("must share one store", 2)
}

func TestPeersLearnOfALeaveAndOfADuplicateName(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "")
	s.sent = nil
	s.do(Leaving{})
	s.run(time.Second)
	s.want("messages", len(s.sent), 1)
	s.want("Leaving", lastSent[State](s).Leaving, true)
	first := member("me@2")
	first.NameTaken = false
	s.self.NameTaken = true
	s.do(MembersChanged{[]core.Member{s.self, first}})
	s.want("ReadOnly under a duplicate name", lastSent[State](s).ReadOnly, true)
	s.want("Yields", s.Yields(), true)
	s.do(PeerMessage{first, State{Condition: Condition{Draining: true}}})
	s.want("Yields once the first one drains", s.Yields(), false)
}

func TestFirstNodeReportIsSentAtOnceAndFurtherOnesWithTheTick(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("bcd"))
	s.do(Configured{cacheConfig("abcd")}, s.laterManifest(1, cacheConfig("abcd")))
	s.deliverCheck("b", checkIsRefused)
	s.deliverCheck("a", checkIsRefused)
	s.do(Edited{})
	s.want("reports before the tick", allSent[[]NodeReport](s), "[[{fn b refused false false false}]]")
	s.Tick()
	s.run(time.Second)
	s.want("reports after it", allSent[[]NodeReport](s)[1:], "[[{fn a refused false false false} {fn b refused false false false}]]")
}

// In a large cluster, each balancer sends a State after every table and every edit.
func TestRoutineStatesOfPeersCauseNoRebuild(t *testing.T) {
	for _, voters := range []string{"me p", "me p r s t"} {
		s := joined(t, savedBy("p", voters), noPools(), "p, q draining")
		s.rebuilds = 0
		s.report("p", "earlier-term")
		s.now = s.now.Add(syncTimeout)
		s.report("p", "other-edits")
		s.want("rebuilds with the voters "+voters, s.rebuilds, 0)
	}
	s := joined(t, savedBy("p", "me p"), noPools(), "p, q")
	s.rebuilds = 0
	s.report("p", "behind")
	s.want("rebuilds while q awaits its admission", s.rebuilds, 0)
}

func TestLostVoterIsRecordedAsSoonAsAMajorityMissesIt(t *testing.T) {
	s := joined(t, savedBy("me", "me p q"), noPools(), "p misses-others, q gone")
	s.want("unreachable voters while p disagrees", s.disk.manifest.Unreachable, "[]")
	s.report("p", "")
	s.want("unreachable voters", s.disk.manifest.Unreachable, "[q]")
}

func TestStateCarriesTheConfigurationAndTheFeaturesOfTheRelease(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "")
	s.want("State", lastSent[State](s), State{Epoch: s.disk.manifest.Epoch, Config: noPools().ClusterDigest.String()})
	s.want("own time in the status", s.Status().Members.Members[0].Since, s.offset.UTC(s.now))
}
