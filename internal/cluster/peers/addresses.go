package peers

import (
	"context"
	"slices"

	"roost/internal/core"
)

// seeds returns the addresses at which peers may be found: those in the configuration and those
// registered in the store. It first takes any newer gossip keys from the store, which a join needs.
func (p *Peers) seeds(ctx context.Context) []string {
	seeds := slices.Clone(p.o.Config.Gossip.Join)
	if p.o.Store == nil {
		return seeds
	}
	cluster := p.Cluster()
	if p.storeKeys != nil {
		p.storeKeys.sync(ctx, cluster) // the next call retries
	}
	self := cluster.Self()
	// The store holds one address per name. Read it before writing ours, which would overwrite the
	// address of another balancer with the same name.
	for _, m := range []core.Member{{ID: "self"}, self} { // the first call writes no address
		members, err := p.registerMember(ctx, m)
		if err != nil {
			break
		}
		for _, m := range members {
			switch {
			case m.Addr == "" || m.Addr == self.Addr:
			case cluster.Departed(m.Addr):
				// Balancers that start later must not dial it either. A new process at that
				// address joins by itself, and registers again.
				p.registerMember(ctx, core.Member{ID: m.ID})
			case !slices.Contains(seeds, m.Addr):
				seeds = append(seeds, m.Addr)
			}
			if m.Addr != "" {
				p.known.mention(m.ID) // it may reach the store, but no peer
			}
		}
	}
	return seeds
}

func (p *Peers) registerMember(ctx context.Context, m core.Member) ([]core.Member, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return p.o.Store.RegisterMember(ctx, m)
}
