package control

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// After a partition, the winning side's table may lack a node that was added here.
func TestProbeOfANodeThatLeftTheRosterIsIgnored(t *testing.T) {
	w := NewWorld(newOrigin(1))
	w.Step(0, Configured{twoNodes(1)})
	p := w.poolOf("fn")
	shorter, err := place.Build(nil, place.Input{Pool: "fn", Hash: p.table.Hash, Policy: p.table.Policy, Nodes: p.conf.Intent.Nodes[:1]})
	if err != nil {
		t.Fatal(err)
	}
	gone := p.conf.Intent.Nodes[1]
	w.cluster.tables["fn"] = shorter
	w.updatePools(1, nil, nil)
	w.Step(2, Probed{core.ProbeResult{Pool: "fn", Node: gone.ID, Addr: gone.Addr, Reason: "timeout"}})
	if nodes := p.view.Nodes; len(nodes) != 1 || nodes[0].Health == core.Unhealthy {
		t.Errorf("nodes = %+v, want one that the failed probe of %s has not affected", nodes, gone.ID)
	}
}

// leaseHolder returns the leader of a cluster with a shared store.
func leaseHolder(t *testing.T, cfg *core.Config) *stage {
	s := joined(t, withStore(withTable(t, savedBy("p", "me p"), cfg)), cfg, "p")
	s.takeLease()
	s.want("tables in a proposal that changes none", len(s.proposals[0].Tables), 0)
	s.commit()
	s.report("p", "")
	s.run(settledAfter)
	return s
}

func TestTablesTakeEffectOneByOneAsTheStoreAcceptsThem(t *testing.T) {
	s := leaseHolder(t, cacheConfig("ab"))
	s.do(Configured{cacheConfig("abc")}, Configured{cacheConfig("abcd")})
	s.do(ManifestReceived{Manifest: s.disk.manifest}, Configured{cacheConfig("abcd")})
	s.want("pending proposals", len(s.proposals), 1)
	s.want("table before the commit", s.tableNodes(), "a b")
	s.commit()
	s.want("table after the first commit", s.tableNodes(), "a b c")
	s.commit()
	s.want("table after the second commit", s.tableNodes(), "a b c d")
	s.want("epoch of the table", s.pool().Table.Epoch, s.disk.manifest.Epoch)
	s.want("further proposals", len(s.proposals), 0)
	s.want("seats saved beside a store", s.seats, "[]")
}

func TestFailedProposalIsRepeatedAfterTwoSeconds(t *testing.T) {
	s := leaseHolder(t, cacheConfig("ab"))
	earlier := ProposalFailed{s.disk.manifest.Epoch}
	s.do(earlier, Configured{cacheConfig("a")}, earlier)
	s.run(3 * time.Second)
	s.want("proposals after the failure of an earlier one", len(s.proposals), 1)
	s.do(ProposalFailed{s.proposals[0].Epoch})
	s.run(time.Second)
	s.want("proposals after 1 s", len(s.proposals), 1)
	s.run(time.Second)
	s.want("proposals after 2 s", len(s.proposals), 2)
}

func TestTablesAreStoredAgainAfterABackupWasRestored(t *testing.T) {
	s := leaseHolder(t, cacheConfig("ab"))
	s.do(LeaseChanged{0, core.Epoch{}}, LeaseChanged{savedTerm + 1, core.Epoch{Era: 1, Term: 1}})
	s.wantLogged("backup was restored", 1)
	if len(s.proposals) != 1 || !slices.Equal(s.proposals[0].Tables, []*core.Table{s.pool().Table}) {
		t.Errorf("proposals = %v, want one with the table in use", s.proposals)
	}
}

func TestOutdatedOrIncompleteManifestIsIgnored(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	current := s.disk.manifest
	older := s.laterManifest(0, cacheConfig("a"))
	incomplete := s.laterManifest(1, cacheConfig("a"))
	older.Epoch.Term--
	incomplete.Tables = nil
	s.do(older, incomplete, ManifestReceived{Manifest: current})
	s.wantLogged("the same version", 0)
	s.do(s.laterManifest(0, cacheConfig("a")))
	s.wantLogged("the same version", 1)
	s.want("manifest", s.disk.manifest, current)
}

func TestPoolKeepsServingUnderAManifestThatLacksIt(t *testing.T) {
	s := ledBy(t, "p", cacheConfig("ab"))
	m := *s.disk.manifest
	m.Epoch.Seq++
	m.Tables = nil
	s.do(ManifestReceived{Manifest: &m})
	s.want("epoch", s.disk.manifest.Epoch, m.Epoch)
	s.want("table", s.tableNodes(), "a b")
}

// When a partition heals, the tables with the higher term win.
func TestTermRisesOnlyWhenAMajorityLosesOrChangesAVoter(t *testing.T) {
	for peers, want := range map[string]int{
		"p, q":                    savedTerm,
		"p, q gone":               savedTerm + 1,
		"p, q, r":                 savedTerm + 1,
		"p gone, q gone":          savedTerm,
		"p misses-others, q gone": savedTerm,
		"p, q later-term gone":    savedTerm + 2,
	} {
		s := joined(t, savedBy("me", "me p q"), cacheConfig("a"), peers)
		s.want("term with "+peers, s.disk.manifest.Epoch.Term, want)
	}
	s := joined(t, Origin{Self: member("me")}, noPools(), "p, q")
	s.want("first term of three that start together", s.disk.manifest.Epoch.Term, 3)
}

func TestBalancerThatLeavesGossipDropsTheVoters(t *testing.T) {
	o := savedBy("p", "me p q")
	o.Self = core.Member{}
	s := newStage(t, o)
	s.do(Configured{noPools()})
	s.want("voters", s.disk.manifest.Voters, "[]")
	s.want("messages to peers", s.sent, "[]")
}

func TestTablesOfTheMostRecentlyChangedRemovedPoolsAreKept(t *testing.T) {
	o := savedBy("me", "me")
	o.Manifest.Tables = map[core.PoolID]core.Digest{}
	for i := range uint64(2 * maxUnusedTables) {
		table := &core.Table{Pool: core.PoolID(fmt.Sprint(i)), Epoch: core.Epoch{Seq: i}}
		o.Tables = append(o.Tables, table)
		o.Manifest.Tables[table.Pool] = table.Digest
	}
	s := joined(t, o, noPools(), "")
	for i, table := range o.Tables {
		_, kept := s.disk.manifest.Tables[table.Pool]
		s.want(fmt.Sprintf("table %d is kept", i), kept, i >= maxUnusedTables)
	}
}
