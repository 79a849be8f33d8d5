package control

import (
	"testing"

	"roost/internal/core"
)

func withShards(letters string) poolChange {
	return func(p *core.Pool) {
		p.Settings.Keeps = core.KeepsData
		p.Settings.Moves = core.MoveSettings{}
		for _, r := range letters {
			p.Intent.Shards = append(p.Intent.Shards, core.NodeID(r))
		}
	}
}

func TestFollowerPlacesDataByItsOwnShards(t *testing.T) {
	s := ledBy(t, "p", roomsConfig("abc", withShards("ab")))
	s.do(s.laterManifest(1, roomsConfig("abc")))
	s.want("shards", s.pool().Table.Shards(), []core.NodeID{"a", "b"})
	s.from("p", listsWith("abc"))
	var others []core.PoolShards
	for _, m := range s.Status().Members.Members {
		if m.ID == "p" {
			others = m.OtherShards
		}
	}
	s.want("other shards", others, []core.PoolShards{{Pool: "fn", Shards: []core.NodeID{}}})
}

func TestLeaderKeepsTheTableOfPeersThatHaveYetToSwitchToData(t *testing.T) {
	s := joined(t, savedBy("me", "me p"), roomsConfig("abc", withTenants), "p")
	s.from("p", listsWith("abc"))
	before := s.pool().Table.Digest
	s.do(Configured{roomsConfig("abc", withShards("abc"))})
	s.want("its own table has shards", s.pool().Table.Sharded, true)
	s.want("the cluster's table", s.World().cluster.manifest.Tables["fn"], before)

	switched := listsWith("abc")
	switched.Pools[0].Intent.Shards = []core.NodeID{"a", "b", "c"}
	s.from("p", switched)
	s.want("the cluster's table after the switch", s.World().cluster.manifest.Tables["fn"], s.pool().Table.Digest)
}

func TestAbsentShardKeepsItsKeysAndLosesItsAddress(t *testing.T) {
	s := standalone(t, roomsConfig("", withShards("ab"), fromPods))
	s.do(pods("ab", "", ""))
	s.passChecks()
	before := s.pool().Table.Digest
	s.do(pods("b", "", ""))
	s.want("table", s.pool().Table.Digest, before)
	s.want("the node may be dialed", s.node("a").Reachable, false)
	s.want("nodes that are not ready", len(s.poolStatus().NotReady), 1)
}
