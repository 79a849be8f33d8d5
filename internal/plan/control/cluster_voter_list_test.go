package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func TestMajorityCountsEachVoteOnce(t *testing.T) {
	for _, c := range []struct {
		voters, peers string
		want          bool
	}{
		{"me p", "p gone", true},
		{"p me", "p gone", false},
		{"p me", "p leaving gone", true},
		{"p", "p leaving gone", true},
		{"me p q", "p silent", false},
		{"me p q", "p later-term", false},
		{"me p q", "p later-term other-store", true},
		{"me p q", "p lends-to=me gone", true},
		{"q me p", "p lends-to=me leaving gone", true},
		{"me p q", "p lends-to=me other-store gone", false},
		{"me p q", "p lends-to=q", false},
		{"p me q", "p lends-to=q, q leaving gone", true},
		{"me p q", "r formerly=p", true},
		{"me p q", "k formerly=p, p silent", false},
	} {
		s := newStage(t, savedBy("me", c.voters))
		s.meet(c.peers)
		s.want(fmt.Sprintf("majority of %+v", c), s.World().cluster.hasMajority(), c.want)
	}
}

func TestLeaderAdmitsAndRetiresVotersWithoutRiskingTheMajority(t *testing.T) {
	for name, c := range map[string]struct{ voters, peers, want string }{
		"a newcomer joins":                       {"me p", "p, q", "[me p q] []"},
		"newcomers join one by one":              {"me", "p, q", "[me p] []"},
		"a voter lacks the list":                 {"me p", "p earlier-term, q", "[me p] []"},
		"a minority lacks the list":              {"me p q", "p, q earlier-term, r", "[me p q r] []"},
		"a voter will never get the list":        {"me p", "p earlier-term other-store, q", "[me p q] []"},
		"the newcomer drains":                    {"me p", "p, q draining", "[me p] []"},
		"the newcomer has lent its vote":         {"me p", "p, q lends-to=p", "[me p] []"},
		"a draining voter makes room":            {"me p", "p draining, q", "[me q] [p]"},
		"a draining voter need not make room":    {"me p q", "p, q draining, r", "[me p q r] []"},
		"most voters drain":                      {"me p q", "p draining, q draining, r", "[me p q r] []"},
		"one of four has stopped":                {"me p q r", "p, q, r draining gone", "[me p q] [r]"},
		"one of four has crashed":                {"me p q r", "p, q, r gone", "[me p q r] [r]"},
		"two of five have crashed":               {"me p q s r", "p, q", "[me p q s r] [r s]"},
		"one of three has stopped":               {"me p q", "p, q draining gone", "[me p q] [q]"},
		"a voter has left for good":              {"me p q", "p, q leaving gone", "[me p] []"},
		"a voter was renamed":                    {"me p q", "p, r formerly=q", "[me p r] []"},
		"a lent vote outweighs a crashed voter":  {"q me p", "p lends-to=me draining gone, q gone", "[me] [p q]"},
		"a lent vote outweighs a draining voter": {"q me p", "p lends-to=me draining gone, q draining", "[me] [p q]"},
		"a stopped voter goes first":             {"me p q r s", "p lends-to=me gone, q lends-to=me gone, r gone, s draining gone", "[me r] [p q r s]"},
	} {
		s := joined(t, savedBy("me", c.voters), noPools(), c.peers)
		s.want(name+": voters and unreachable", fmt.Sprint(s.disk.manifest.Voters, s.disk.manifest.Unreachable), c.want)
	}
}

func TestLeaseHolderChangesVotersWithoutAMajority(t *testing.T) {
	for _, c := range []struct{ voters, peers, want string }{
		{"me", "p, q", "[me p q] []"},
		{"me p q", "p gone, q gone", "[me p q] [p q]"},
		{"me p q", "p draining gone, q draining gone", "[me q] [p q]"},
		{"me p q", "p draining, q draining gone", "[me p q] [q]"},
	} {
		s := joined(t, withStore(savedBy("me", c.voters)), noPools(), c.peers)
		s.takeLease()
		s.commit()
		s.want(c.peers+": voters and unreachable", fmt.Sprint(s.disk.manifest.Voters, s.disk.manifest.Unreachable), c.want)
	}
}

func TestWaitingNewcomerIsAdmittedAsSoonAsThatIsSafe(t *testing.T) {
	s := joined(t, savedBy("me", "me"), noPools(), "p, q")
	s.report("p", "")
	s.want("voters once p has the list", s.disk.manifest.Voters, "[me p q]")

	s = joined(t, savedBy("me", "me p"), noPools(), "p gone, q")
	s.want("voters while p may still report a shutdown", s.disk.manifest.Voters, "[me p]")
	s.run(lastStateDelay)
	s.want("voters a second later", s.disk.manifest.Voters, "[me p q]")
}

func TestVoterListFollowsAPeersSeatAtOnce(t *testing.T) {
	s := joined(t, savedBy("me", "me p q"), noPools(), "p, q draining")
	s.report("q", "draining lends-to=me")
	s.want("voters after q lent its vote", s.disk.manifest.Voters, "[me p]")

	s = joined(t, savedBy("me", "me p q"), noPools(), "p, r")
	s.report("r", "formerly=q")
	s.want("voters after r took over from q", s.disk.manifest.Voters, "[me p r]")
}

func TestVoterThatNeverAppearsIsRemovedAfterTenMinutes(t *testing.T) {
	s := joined(t, savedBy("me", "me p q"), noPools(), "q")
	s.run(voterSilence - time.Second)
	s.want("ReachesAllBalancers", s.ReachesAllBalancers(), false)
	s.run(2 * time.Second)
	s.want("members", s.members(), "[me q]")
	s.want("ReachesAllBalancers after ten minutes", s.ReachesAllBalancers(), true)
}

func TestBalancersThatMissDifferentVotersReportDifferentViews(t *testing.T) {
	seen := map[uint64]string{}
	for _, reachable := range []string{"p q pq", "p q", "pq", "p pq", "q pq"} {
		s := newStage(t, savedBy("me", "me p q pq"))
		s.reach(reachable)
		view := lastSent[State](s).UnreachableVoters
		if other, taken := seen[view]; taken {
			t.Errorf("UnreachableVoters is the same with %q and with %q reachable", reachable, other)
		}
		seen[view] = reachable
	}
	if seen[0] != "p q pq" {
		t.Errorf("UnreachableVoters is 0 with %q reachable, want that with all", seen[0])
	}
}

func TestReturningVoterIsNoLongerListedAsUnreachable(t *testing.T) {
	s := joined(t, savedBy("me", "me p q"), noPools(), "p, q gone")
	s.meet("p, q")
	s.want("unreachable voters", s.disk.manifest.Unreachable, "[]")
}

func TestFollowerForgetsAVoterThatTheLeaderRemoved(t *testing.T) {
	s := joined(t, savedBy("p", "me p q"), noPools(), "p, q gone")
	without := savedBy("p", "me p").Manifest
	without.Epoch.Term++
	s.do(ManifestReceived{Manifest: without})
	s.want("members", s.members(), "[me p]")
}

func TestPeerVotesAsSoonAsItsManifestHasArrived(t *testing.T) {
	s := joined(t, savedBy("p", "p me"), noPools(), "p later-term")
	later := *s.disk.manifest
	later.Epoch.Term++
	s.do(ManifestReceived{Manifest: &later})
	s.want("Majority", s.Status().Members.Majority, true)
}

func TestBalancerWithoutGossipIsNeitherAVoterNorAMinority(t *testing.T) {
	cfg := cacheConfig("a", withStrictOwners)
	o := withStore(withTable(t, savedBy("p", "p"), cfg))
	o.Self = core.Member{}
	s := newStage(t, o)
	s.do(Configured{cfg})
	s.want("Minority", s.pool().Minority, false)
	s.takeLease()
	s.commit()
	s.want("voters", s.disk.manifest.Voters, "[p]")
}

func TestReachableVotersKeepTheirOrderForGood(t *testing.T) {
	s := joined(t, savedBy("me", "q p me"), noPools(), "p, q")
	s.run(voterSilence + time.Second)
	s.want("voters", s.disk.manifest.Voters, "[q p me]")
}
