package control

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func TestBalancersChooseTheSameLeaderWithoutAStore(t *testing.T) {
	for _, c := range []struct {
		author              core.MemberID
		voters, peers, want string
	}{
		{"q", "p me q", "p, q", "q"},
		{"q", "p me q", "p, q gone", "p"},
		{"q", "p me q", "p read-only, q draining", "me"},
		{"q", "q", "k, q gone", "k"},
		{"q", "p me q", "p next-table, q", ""},
		{"q", "p me q", "p next-table other-store, q", "q"},
		{"p@2", "p me", "p, p@2", "p"},
		{"p@2", "p me", "p read-only, p@2", "p@2"},
		{"p@2", "p me", "p@2, p@3", "p@2"},
	} {
		s := joined(t, savedBy(c.author, c.voters), noPools(), c.peers)
		s.want(fmt.Sprintf("leader of %+v", c), s.Status().Members.Leader, c.want)
	}
}

func TestLeaseHolderProposesOnlyWithTheNewestState(t *testing.T) {
	for name, c := range map[string]struct {
		peers            string
		term, storeAhead uint64
		proposals        int
	}{
		"up to date":               {"p", savedTerm + 1, 0, 1},
		"without the lease":        {"p", 0, 0, 0},
		"with an outdated lease":   {"p", savedTerm - 1, 0, 0},
		"behind the store":         {"p", savedTerm + 1, 1, 0},
		"behind a peer":            {"p next-table", savedTerm + 1, 0, 0},
		"without the peer's nodes": {"p silent", savedTerm + 1, 0, 0},
	} {
		s := joined(t, withStore(savedBy("p", "me p")), noPools(), c.peers)
		stored := s.disk.manifest.Epoch
		stored.Seq += c.storeAhead
		s.do(LeaseChanged{c.term, stored})
		s.want("proposals "+name, len(s.proposals), c.proposals)
		s.wantLogged("backup was restored", 0)
	}
	s := joined(t, withStore(Origin{Self: member("me")}), cacheConfig("a"), "")
	s.want("proposals to an empty store without its lease", len(s.proposals), 0)
}

func TestLeaderWaitsFiveSecondsForANewPeersNodesAndEdits(t *testing.T) {
	for peer, waits := range map[string]bool{"p": false, "p silent": true, "p other-edits": true, "p other-edits other-store": false} {
		o := savedBy("me", "me p")
		o.SavedPeers = []SavedPeer{{Member: member("p")}}
		s := joined(t, o, cacheConfig("a"), peer)
		s.run(4 * time.Second)
		s.want(peer+": no table is stored after 4 s", s.disk.table("fn") == nil, waits)
		s.run(time.Second)
		s.want(peer+": no table is stored after 5 s", s.disk.table("fn") == nil, false)
	}
	s := joined(t, savedBy("me", "me p"), cacheConfig("a"), "p other-edits")
	s.report("p", "")
	s.want("a table is stored as soon as the edits agree", s.disk.table("fn") != nil, true)
}

func TestFollowerAppliesItsChangeAsSoonAsTheLeaderIsReadOnly(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	s.do(Configured{cacheConfig("a")})
	s.want("table as a follower", s.tableNodes(), "a b")
	s.report("p", "read-only")
	s.want("table as the leader", s.tableNodes(), "a")
}

func TestBalancerThatIsWritableAgainLeadsAtOnce(t *testing.T) {
	s := ledBy(t, "me", cacheConfig("ab"))
	s.do(Tick{Condition{ReadOnly: true}}, Configured{cacheConfig("a")})
	s.want("table while read-only", s.tableNodes(), "a b")
	s.do(Tick{})
	s.want("table", s.tableNodes(), "a")
}
