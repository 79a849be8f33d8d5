package problems

import (
	"fmt"
	"slices"
	"strings"

	"roost/internal/admin/api"
	"roost/internal/core"
	"roost/internal/format/human"
)

// shards reports the nodes of a pool that keeps data whose tenants are refused.
func (f *finder) shards(p *core.PoolStatus) {
	flag := PoolFlag(f.status, p.ID)
	for i := range p.NotReady {
		n := &p.NotReady[i]
		if !p.Data.HasKeys(n.ID) {
			continue
		}
		cause := "is absent"
		if n.Reason != core.ReasonUnlisted {
			cause = "is not ready"
		}
		fix := "Start it under that name, or compare the name with 'roost nodes" + flag + "'. If it is lost, restore its data on a node with the same name."
		if len(p.Notes) > 0 {
			fix = "First see whether edit_ignored below gives the cause. Otherwise: " + fix
		}
		f.errorf("shard_absent", poolSubject(p.ID, n.ID), "Node %s of pool %s %s, so %s", n.ID, p.ID, cause, refusedTenants(p, n.ID)).fix("%s", fix)
	}
	for i := range p.Nodes {
		n := &p.Nodes[i]
		if !p.Data.HasKeys(n.ID) {
			continue
		}
		subject := poolSubject(p.ID, n.ID)
		switch {
		case n.Held != nil:
			f.errorf("shard_drained", subject, "Node %s of pool %s is %s, so %s", n.ID, p.ID, n.AdminState, refusedTenants(p, n.ID)).
				since(n.Held.Since).fix("%s", howToEndHold(n, flag))
		case State(n) == api.StateUnhealthy:
			f.errorf("shard_failed", subject, "Node %s of pool %s is unhealthy, so %s%s", n.ID, p.ID, refusedTenants(p, n.ID), because(n.Reason)).
				since(n.Since).fix("Check the program at %s. If it is lost, restore its data on a node with the same name.", location(n))
		}
	}
}

func refusedTenants(p *core.PoolStatus, id core.NodeID) string {
	if !slices.Contains(p.Data.Shards, id) {
		return "the tenants that are pinned to it are refused"
	}
	return fmt.Sprintf("its tenants, about %s of all, are refused", human.PercentClamped(1/float64(len(p.Data.Shards)), 0))
}

func howToEndHold(n *core.NodeStatus, flag string) string {
	const noMove = " A drain moves no tenant of this pool."
	switch n.Held.Cause {
	case core.CauseConfiguration:
		return "Remove its drain: true from the file." + noMove
	case core.CauseTerminating, core.CauseAgent:
		return "It is shutting down. Start it again under the same name."
	}
	return fmt.Sprintf("Run 'roost nodes undrain%s %s'.", flag, n.ID) + noMove
}

// missingPins reports a balancer that refuses the tenants of a pool, because it has started without its state.
func (f *finder) missingPins(p *core.PoolStatus) {
	cause := "the other balancers have not sent theirs yet"
	fix := "Run 'roost members', and check the network between the balancers and their clocks."
	if missing := f.status.Members.MissingSeeds; len(missing) > 0 {
		cause = "nothing responds at " + human.FirstFew(missing)
		fix = "Start the other balancers. If they are gone for good, remove them from gossip.join, and restart this one."
	}
	f.errorf("pins_missing", poolSubject(p.ID, ""), "This balancer refuses the tenants of pool %s: it has started without state and may lack pins, and %s", p.ID, cause).
		fix("%s", fix)
}

// otherShards reports the pools in which another balancer sends tenants to other nodes.
func (f *finder) otherShards(m *core.MemberStatus) {
	describe := func(shards []core.NodeID) string {
		if len(shards) == 0 {
			return "does not keep data"
		}
		var names []string
		for _, id := range shards {
			names = append(names, string(id))
		}
		return "has the shards " + strings.Join(names, ", ")
	}
	for _, theirs := range m.OtherShards {
		i := slices.IndexFunc(f.status.Pools, func(p core.PoolStatus) bool { return p.ID == theirs.Pool })
		if i < 0 {
			continue
		}
		var ours []core.NodeID
		if data := f.status.Pools[i].Data; data != nil {
			ours = data.Shards
		}
		d := f.errorf("shards_differ", poolSubject(theirs.Pool, ""), "Member %s has other shards in pool %s, so a tenant without a pin may write to two nodes", m.ID, theirs.Pool).
			fix("Give all balancers the same file, and run 'roost reload --remap' where it has changed. Create no tenants until then.")
		d.Details = []string{
			fmt.Sprintf("Here, the pool %s.", describe(ours)),
			fmt.Sprintf("On %s, it %s.", m.ID, describe(theirs.Shards)),
		}
	}
}
