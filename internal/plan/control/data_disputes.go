package control

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"maps"
	"slices"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// While two balancers have different layouts for a pool that keeps data, both refuse the tenants whose nodes differ. Nothing
// shows which of them is right. A member that is unreachable counts for as long as its lists do, because it may still serve.
// Package intent applies the same rule to the addresses of nodes.

// maxTenantLists is the number of bytes that the pins and routes of all pools may take in a balancer's lists, before they are encoded.
// It has room for 100,000 pins. Further pools send only digests, and a difference there refuses all their tenants.
const maxTenantLists = 1 << 20

// TenantList holds the parts of a layout that are not in a PoolList's Intent.
type TenantList struct {
	// Pins has the hashes of the keys that the file pins to each node: eight bytes of the core.ShardHash, in big-endian order.
	Pins       map[core.NodeID][]byte `json:"Pins,omitempty"`
	PinsDigest core.Digest            `json:"PinsDigest"`
	// Routes is from core.Config.TenantRoutes.
	Routes       string      `json:"Routes,omitempty"`
	RoutesDigest core.Digest `json:"RoutesDigest"`
	// Abridged is set if Pins and Routes are left out.
	Abridged bool `json:"Abridged,omitempty"`
}

func newTenantList(pins []core.PinIntent, routes string) *TenantList {
	l := &TenantList{Pins: map[core.NodeID][]byte{}, Routes: routes, RoutesDigest: sha256.Sum256([]byte(routes))}
	hashed := hashPins(pins)
	for _, key := range slices.Sorted(maps.Keys(hashed)) {
		l.Pins[hashed[key]] = binary.BigEndian.AppendUint64(l.Pins[hashed[key]], uint64(key))
	}
	text, _ := json.Marshal(l.Pins) // cannot fail for this type
	l.PinsDigest = sha256.Sum256(text)
	return l
}

func hashPins(pins []core.PinIntent) map[core.KeyHash]core.NodeID {
	hash := core.ShardHash()
	hashed := make(map[core.KeyHash]core.NodeID, len(pins))
	for _, pin := range pins {
		if len(pin.Nodes) > 0 {
			hashed[hash.Sum([]byte(pin.Key))] = pin.Nodes[0]
		}
	}
	return hashed
}

// pinsWith returns the pins of l, overridden by those by command, which all balancers share.
func (l *TenantList) pinsWith(byCommand []core.PinIntent) map[core.KeyHash]core.NodeID {
	pins := map[core.KeyHash]core.NodeID{}
	for _, id := range slices.Sorted(maps.Keys(l.Pins)) {
		for rest := l.Pins[id]; len(rest) >= 8; rest = rest[8:] {
			pins[core.KeyHash(binary.BigEndian.Uint64(rest))] = id
		}
	}
	maps.Copy(pins, hashPins(byCommand))
	return pins
}

// within returns l, or its digests if it exceeds the remaining bytes. It subtracts the size of the result from those.
func (l *TenantList) within(remaining *int) *TenantList {
	size := len(l.Routes)
	for id, keys := range l.Pins {
		size += len(id) + len(keys)
	}
	if size > *remaining {
		return &TenantList{PinsDigest: l.PinsDigest, RoutesDigest: l.RoutesDigest, Abridged: true}
	}
	*remaining -= size
	return l
}

// tenantLists returns the TenantList of each pool of cfg that keeps data.
func tenantLists(cfg *core.Config) map[core.PoolID]*TenantList {
	all := map[core.PoolID]*TenantList{}
	for i := range cfg.Pools {
		if p := &cfg.Pools[i]; p.KeepsData() {
			all[p.ID] = newTenantList(p.Intent.Pins, cfg.TenantRoutes[p.ID])
		}
	}
	return all
}

// dispute is the result of comparing a pool's layout with that of one member.
type dispute struct {
	inputs disputeInputs
	rival  *core.Rival // nil if the layouts agree
	status core.PoolShards
}

// disputeInputs identifies all that a dispute depends on, so that it is not computed again in each rebuild.
type disputeInputs struct {
	ours          *TenantList
	theirs        *PoolList
	edits         *core.Edits
	table, shared *core.Table
}

// findDisputes compares the layout of p with those of the other balancers. before is the last result.
func (w *World) findDisputes(p *pool, before map[core.MemberID]dispute) map[core.MemberID]dispute {
	id := p.conf.ID
	all := map[core.MemberID]dispute{}
	for _, member := range w.cluster.knownMembers() {
		theirs := w.cluster.poolListOf(member, id)
		if theirs == nil {
			continue
		}
		inputs := disputeInputs{w.tenantLists[id], theirs, w.edits, p.table, w.cluster.tables[id]}
		all[member] = before[member]
		if all[member].inputs != inputs {
			all[member] = w.compareLayouts(p, inputs)
		}
	}
	return all
}

// chainRivals returns the first of the layouts that differ from ours, or nil.
func chainRivals(disputes map[core.MemberID]dispute) (first *core.Rival) {
	for _, d := range disputes {
		if d.rival != nil {
			first = &core.Rival{Slots: d.rival.Slots, Pins: d.rival.Pins, ComparesLists: d.rival.ComparesLists, Next: first}
		}
	}
	return first
}

// poolListOf returns a pool as another balancer has it, or nil if that balancer's version does not count.
func (c *clusterState) poolListOf(member core.MemberID, pool core.PoolID) *PoolList {
	p := c.peers[member]
	if member == c.self.ID || p.lists == nil || p.member.Roles&core.Balancer == 0 || c.isAbsentPartner(member) {
		return nil
	}
	return p.lists.pool(pool)
}

func (w *World) compareLayouts(p *pool, in disputeInputs) dispute {
	d := dispute{inputs: in, status: core.PoolShards{Pool: p.conf.ID, Shards: append([]core.NodeID{}, in.theirs.Intent.Shards...)}}
	theirs := in.theirs.Tenants
	if theirs == nil { // the pool keeps no data there
		theirs = newTenantList(in.theirs.Intent.Pins, in.ours.Routes)
	}
	rival := &core.Rival{Slots: slotsOfPeer(p, &in.theirs.Intent, in.shared), ComparesLists: in.theirs.Tenants != nil}
	if rival.Slots != p.table {
		d.status.Differs = append(d.status.Differs, "shards")
	}
	if theirs.PinsDigest != in.ours.PinsDigest || rival.Slots != p.table {
		byCommand := cmp.Or(in.edits, &core.Edits{}).Pools[p.conf.ID].Pins
		ours := in.ours.pinsWith(byCommand)
		rival.Pins = ours
		if theirs.PinsDigest != in.ours.PinsDigest {
			rival.Pins = theirs.pinsWith(byCommand)
			if theirs.Abridged {
				rival.Slots = nil
			}
			if theirs.Abridged || !maps.Equal(rival.Pins, ours) {
				d.status.Differs = append(d.status.Differs, "pins")
			}
		}
	}
	if theirs.RoutesDigest != in.ours.RoutesDigest && !w.routesAgree(in.ours.Routes, theirs.Routes) {
		d.status.Differs = append(d.status.Differs, "routes")
		rival.Slots = nil
	}
	if d.status.Differs != nil {
		d.rival = rival
		d.status.AllRefused = rival.Slots == nil
	}
	return d
}

// slotsOfPeer returns a table by which a peer places the keys of p that have no pin, or nil if there is none. It is
// p.table if that does the same. shared is the cluster's table.
func slotsOfPeer(p *pool, theirs *core.Intent, shared *core.Table) *core.Table {
	isFrozen := p.conf.Intent.Frozen
	switch {
	case theirs.Unhashed: // it refuses those keys, and package tenants compares the ones that it lists
		return p.table
	case len(theirs.Shards) > 0 && !isFrozen && slices.Equal(theirs.Shards, p.conf.Intent.Shards):
		return p.table
	case len(theirs.Shards) > 0:
		t, _ := place.ShardTable(theirs.Shards) // nil for invalid names
		return t
	case theirs.Policy.Owner == core.Shared:
		return nil
	case isFrozen:
		return p.table
	case shared.CanFreeze():
		return shared
	}
	return nil
}

// routesAgree reports whether two values of core.Config.TenantRoutes give each tenant the same node.
func (w *World) routesAgree(a, b string) bool {
	return a == b || (w.compareRoutes != nil && w.compareRoutes(a, b))
}

// describeDisputes completes the status of the members with the pools in which their layouts differ from ours.
func (w *World) describeDisputes(s *core.MembersStatus) {
	for _, p := range w.pools {
		for i := 0; i < len(s.Members) && p.view.Rival != nil; i++ {
			if d := w.tenancies[p.conf.ID].disputes[s.Members[i].ID]; d.rival != nil {
				s.Members[i].OtherShards = append(s.Members[i].OtherShards, d.status)
			}
		}
	}
}
