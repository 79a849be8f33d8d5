package core

// Rival is the layout that another balancer has for a pool that keeps data, if it differs from this balancer's.
type Rival struct {
	// Slots has the nodes of the keys without a pin. If it is nil, any key may have another node there.
	Slots *Table
	Pins  map[KeyHash]NodeID // by the ShardHash of the key
	// ComparesLists is set if the pool keeps data on that balancer too. That balancer then refuses the listed tenants that it would misplace.
	ComparesLists bool
	Next          *Rival // the layout of a further balancer, or nil
}

// IsDisputed reports whether another balancer may give a key of p another node than that of t.
func (p *PoolView) IsDisputed(key []byte, t Tenant) bool {
	for r := p.Rival; r != nil; r = r.Next {
		if r.Slots == nil || (!(t.IsListed && r.ComparesLists) && r.nodeOf(key) != t.Name) {
			return true
		}
	}
	return false
}

func (r *Rival) nodeOf(key []byte) NodeID {
	hash := ShardHash()
	if id, isPinned := r.Pins[hash.Sum(key)]; isPinned {
		return id
	}
	return r.Slots.NodeWithoutPin(key)
}
