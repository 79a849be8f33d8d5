package control

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/catchup"
)

func TestTablesAreFetchedFromAllPeersThatHaveTheNewest(t *testing.T) {
	for peers, want := range map[string]string{
		"p, q":                          "[]",
		"p next-table, q, r next-table": "[p r]",
		"p next-table, q later-term, r next-table": "[q]",
	} {
		s := joined(t, savedBy("p", "me p"), noPools(), peers)
		s.want("sources with "+peers, s.fetchesFrom(catchup.Tables), want)
	}
}

func TestEditsAreFetchedOncePerVersionThatMayBeNewer(t *testing.T) {
	for _, store := range []core.StoreID{{}, sharedStore} {
		s := newStage(t, Origin{Self: member("me"), Store: store})
		s.meet("p other-edits")
		s.want("sources before the own edits are loaded", s.fetchesFrom(catchup.Edits), "[]")
		s.do(editsOf(core.PoolEdits{Homes: 2}))
		s.meet("k, p other-edits, q other-edits, r other-edits other-store, s no-edits")
		s.want("sources", s.fetchesFrom(catchup.Edits), "[p q]")
		s.want("versions", len(s.wants[catchup.Edits]), 1)
		s.from("q", State{Store: store, Rev: 7, Edits: core.Digest{7}})
		s.want("versions once the peers differ", len(s.wants[catchup.Edits]), 2)

		own := lastSent[State](s)
		hasStore := store == sharedStore
		s.want("a revision is published", own.Rev != 0, hasStore)
		s.want("a digest is published", own.Edits != core.Digest{}, !hasStore)
		s.reach("p q")
		s.from("p", State{Store: store, Rev: 7, Edits: own.Edits})
		s.from("q", State{Store: store, Edits: core.Digest{7}})
		s.want("sources if p has a later revision and q another digest", s.fetchesFrom(catchup.Edits), map[bool]string{true: "[p]", false: "[q]"}[hasStore])
	}
}

func TestLaggingBalancerIsNotReadyOnlyIfAPeerCanTakeItsClients(t *testing.T) {
	for peers, want := range map[string]bool{"p next-table": true, "p next-table behind": false, "p next-table behind, q other-store": false} {
		s := joined(t, savedBy("p", "me p"), noPools(), peers)
		s.run(behindAfter)
		s.want(peers+": reported as behind", lastSent[State](s).Behind, true)
		s.run(tickEvery)
		s.want(peers+": OutOfSync", s.OutOfSync(), want)
	}
}

func TestBalancerThatFollowsManyTablesStaysReady(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("a"))
	for range 3 {
		s.report("p", "next-table next-table")
		s.run(2 * time.Second)
		s.want("OutOfSync", s.OutOfSync(), false)
		s.do(s.laterManifest(1, cacheConfig("a")))
	}
}

func TestStartupWaitsForTheStateOfEveryReachablePeer(t *testing.T) {
	for peers, want := range map[string]bool{"": false, "p": true, "p, q silent": false, "p, agent silent": true} {
		s := newStage(t, Origin{Self: member("me")})
		s.meet(peers)
		s.want("KnowsPeers with "+peers, s.World().KnowsPeers(), want)
	}
}
