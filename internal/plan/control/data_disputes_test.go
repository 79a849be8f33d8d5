package control

import (
	"encoding/json"
	"fmt"
	"testing"

	"roost/internal/core"
)

func withPin(key string, node core.NodeID) poolChange {
	return func(p *core.Pool) {
		p.Intent.Pins = append(p.Intent.Pins, core.PinIntent{Key: key, Nodes: []core.NodeID{node}})
	}
}

// listsFor returns the lists that a balancer with cfg sends.
func listsFor(cfg *core.Config) Lists {
	return new(clusterState).ownLists(cfg, nil, tenantLists(cfg))
}

// refusedTenants returns those of 300 keys that are disputed.
func (s *stage) refusedTenants() (keys []string) {
	for i, node := range s.nodesOfTenants() {
		if key := fmt.Sprint("org", i); s.pool().IsDisputed([]byte(key), core.Tenant{Name: node}) {
			keys = append(keys, key)
		}
	}
	return keys
}

func TestBalancersRefuseExactlyTheTenantsWhoseNodesDiffer(t *testing.T) {
	ours := roomsConfig("abcd", withShards("abc"), withPin("org1", "d"))
	for name, theirs := range map[string]*core.Config{
		"the same":      roomsConfig("abcd", withShards("abc"), withPin("org1", "d")),
		"a missing pin": roomsConfig("abcd", withShards("abc")),
		"a further pin": roomsConfig("abcd", withShards("abc"), withPin("org1", "d"), withPin("org2", "d")),
		"a new shard":   roomsConfig("abcd", withShards("abcd"), withPin("org1", "d"), withPin("org2", "a"), withPin("org3", "b")),
	} {
		s := ledBy(t, "p", ours)
		var want []string
		for i, node := range standalone(t, theirs).nodesOfTenants() {
			if node != s.nodesOfTenants()[i] {
				want = append(want, fmt.Sprint("org", i))
			}
		}
		s.from("q", listsFor(ours))
		s.from("p", listsFor(theirs))
		s.want(name+": refused tenants", s.refusedTenants(), want)
		s.from("p", listsFor(ours))
		s.want(name+": refused tenants once the files agree", s.refusedTenants(), []string(nil))
	}
}

// A peer on which the pool still keeps rooms reads no tenants file, and serves every tenant by the cluster's table.
func TestListedTenantsAreComparedWithTheTableOfAPeerThatKeepsRooms(t *testing.T) {
	ours := roomsConfig("abc", withShards("ab"))
	rooms := roomsConfig("abc")
	s := ledBy(t, "p", ours)
	s.from("q", listsFor(ours))
	s.do(s.laterManifest(1, rooms))
	key := []byte("org1")
	undisputedNodes := func() (nodes []core.NodeID) {
		for _, node := range []core.NodeID{"a", "b", "c"} {
			if !s.pool().IsDisputed(key, core.Tenant{Name: node, IsListed: true}) {
				nodes = append(nodes, node)
			}
		}
		return nodes
	}
	s.from("p", listsFor(rooms))
	s.want("nodes that a line may name beside rooms", undisputedNodes(), []core.NodeID{s.World().cluster.tables["fn"].NodeWithoutPin(key)})
	s.from("p", listsFor(roomsConfig("abc", withShards("abc"))))
	s.want("nodes that a line may name beside other shards", undisputedNodes(), []core.NodeID{"a", "b", "c"})
}

func TestOtherRoutesRefuseAllTenantsUnlessThePeerHoldsItsPool(t *testing.T) {
	ours := roomsConfig("ab", withShards("ab"))
	s := ledBy(t, "p", ours)
	s.from("q", listsFor(ours))
	theirs := roomsConfig("ab", withShards("ab"))
	theirs.TenantRoutes = map[core.PoolID]string{"fn": "other"}
	s.from("p", listsFor(theirs))
	s.want("refused tenants", len(s.refusedTenants()), 300)
	theirs.Pools[0].Held = true
	s.from("p", listsFor(theirs))
	s.want("refused tenants while the peer holds the pool", len(s.refusedTenants()), 0)
}

func TestPinsBeyondTheLimitOfTheListsStillCount(t *testing.T) {
	pinned := func(last core.NodeID) *core.Config {
		cfg := roomsConfig("ab", withShards("ab"))
		for i := range 10_000 {
			withPin(fmt.Sprint("tenant", i), "a")(&cfg.Pools[0])
		}
		withPin("org1", last)(&cfg.Pools[0])
		for i := range 20 {
			other := cfg.Pools[0]
			other.ID = core.PoolID(fmt.Sprint("other", i))
			cfg.Pools = append(cfg.Pools, other)
		}
		cfg.Pools[0], cfg.Pools[20] = cfg.Pools[20], cfg.Pools[0]
		return cfg
	}
	lastPool := func(l Lists) Lists { return Lists{Pools: l.Pools[20:]} }
	same := listsFor(pinned("a"))
	if text, err := json.Marshal(same); err != nil || len(text) > 2*maxTenantLists {
		t.Errorf("the lists have %d bytes, and the error %v; want at most %d bytes", len(text), err, 2*maxTenantLists)
	}
	ours := pinned("a")
	ours.Pools = ours.Pools[20:]
	s := ledBy(t, "p", ours)
	s.from("q", lastPool(same))
	s.from("p", lastPool(same))
	s.want("refused tenants", len(s.refusedTenants()), 0)
	s.from("p", lastPool(listsFor(pinned("b"))))
	s.want("refused tenants with another pin", len(s.refusedTenants()), 300)
}
