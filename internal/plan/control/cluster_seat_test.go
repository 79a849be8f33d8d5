package control

import (
	"fmt"
	"testing"

	"roost/internal/core"
)

func TestStoppingVoterLendsItsVoteOnlyIfTheOthersNeedIt(t *testing.T) {
	for name, c := range map[string]struct{ voters, peers, want string }{
		"the others are a majority":       {"me p q", "p, q", ""},
		"the other breaks the tie":        {"p me", "p", ""},
		"this one breaks the tie":         {"me p", "p", "p"},
		"a voter has crashed":             {"me p q", "p gone, q", "q"},
		"a voter stops too":               {"me p q", "p draining, q", "q"},
		"a voter has lent it a vote":      {"me p q", "p lends-to=me, q", "q"},
		"the other has another store":     {"me p", "p other-store", ""},
		"it has no majority":              {"me p q r s", "p", ""},
		"it has no vote":                  {"p q", "p draining, q", ""},
		"a newcomer may be admitted":      {"me p q", "p, q, r", "p"},
		"a newcomer has just stopped":     {"me p q", "p, q, r draining gone", "p"},
		"an agent will never be admitted": {"me p q", "p, q, agent", ""},
	} {
		s := newStage(t, savedBy("p", c.voters))
		s.meet(c.peers)
		s.do(Tick{Condition{Draining: true}})
		seat := s.World().FinalSeat(s.now)
		s.want(name+": FinalSeat", seat, Seat{Member: "me", Stopped: true, Delegate: core.MemberID(c.want)})
		s.do(Stopping{seat})
		s.want(name+": published delegate", lastSent[State](s).Delegate, c.want)
		s.want(name+": seats saved besides the final one", s.seats, []Seat{{Member: "me"}})
		s.wantLogged("lending this balancer's vote", len(c.want))
	}
}

func TestVoteIsNotLentBesideAStoreOrTwice(t *testing.T) {
	lent := savedBy("p", "me p q")
	lent.Seat = Seat{Member: "me", Delegate: "q"}
	for want, o := range map[string]Origin{"": withStore(lent), "q": lent} {
		s := newStage(t, o)
		s.meet("p, q draining misses-others, r silent")
		s.do(Tick{Condition{Draining: true}})
		s.want("delegate", s.World().FinalSeat(s.now).Delegate, want)
		s.want("MayBeAdmitted", s.World().MayBeAdmitted(), false)
	}
}

func TestFormerVoterCountsAsANewcomerOnlyWhileItCouldBeAdmitted(t *testing.T) {
	for r, want := range map[string]string{"r": "p", "r gone": "", "r draining": ""} {
		s := joined(t, savedBy("p", "me p q r"), noPools(), "p, q, "+r)
		without := savedBy("p", "me p q").Manifest
		without.Epoch.Seq++
		without.Unreachable = memberIDs("r")
		s.do(ManifestReceived{Manifest: without})
		s.condition.Draining = true
		s.run(syncTimeout)
		s.want("delegate with "+r, s.World().FinalSeat(s.now).Delegate, want)
	}
}

func TestShutdownWaitsWhileTheListOfVotersMayChange(t *testing.T) {
	for _, c := range []struct {
		voters, peers string
		want          bool
	}{{"me p", "p", false}, {"p", "p", true}, {"p", "p gone", false}, {"me p", "p later-term", true}} {
		s := joined(t, savedBy("p", c.voters), noPools(), c.peers)
		s.want(fmt.Sprintf("MayBeAdmitted of %+v", c), s.World().MayBeAdmitted(), c.want)
	}
}

func TestRestartedBalancerKeepsItsSavedSeatUntilThatIsObsolete(t *testing.T) {
	own := Seat{Member: "me"}
	lent := Seat{Member: "me", Delegate: "p"}
	renamed := Seat{Member: "k", Stopped: true}
	renamedAndLent := Seat{Member: "k", Stopped: true, Delegate: "p"}
	for name, c := range map[string]struct {
		voters, peers string
		saved, want   Seat
	}{
		"the delegate is unreachable":       {"me p", "", lent, lent},
		"the delegate has a later list":     {"me p", "p next-table", lent, lent},
		"the delegate misses a voter":       {"me p", "p misses-others", lent, lent},
		"the delegate has not used it":      {"me p", "p", lent, own},
		"the delegate was removed":          {"me q", "", lent, own},
		"the balancer was retired":          {"p", "", lent, own},
		"its former name votes":             {"p k", "p", renamed, renamed},
		"its former name has lent a vote":   {"p k", "p", renamedAndLent, renamedAndLent},
		"its former name is in use":         {"p k", "k", renamed, own},
		"both names vote":                   {"k me", "", renamed, own},
		"the state may be a copy of a peer": {"k p", "", Seat{Member: "k"}, own},
	} {
		o := savedBy("p", c.voters)
		o.Seat = c.saved
		s := newStage(t, o)
		s.meet(c.peers)
		s.want(name+": saved seat", s.seats[len(s.seats)-1], c.want)
	}
}

func TestCopyOfTheOnlyVoterGetsNoVoteIfThatHadPeers(t *testing.T) {
	for peer, want := range map[core.MemberID]Seat{"p": {Member: "me"}, "agent": {Member: "k"}} {
		o := savedBy("k", "k")
		o.SavedPeers = []SavedPeer{{Member: member(peer)}}
		s := newStage(t, o)
		s.Tick()
		s.want("seats with the saved peer "+string(peer), s.seats, []Seat{want})
	}
}

func TestStrictKeysFollowTheVoteAtOnce(t *testing.T) {
	cfg := cacheConfig("a", withStrictOwners)
	o := withTable(t, savedBy("p", "me p"), cfg)
	s := joined(t, o, cfg, "p gone")
	s.do(Stopping{Seat{Member: "me", Stopped: true, Delegate: "p"}})
	s.want("Minority after lending the vote", s.pool().Minority, true)
}
