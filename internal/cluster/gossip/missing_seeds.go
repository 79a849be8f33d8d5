package gossip

import (
	"context"
	"net/netip"
	"slices"

	"roost/internal/core"
)

// MissingSeeds returns the seeds that do not resolve or respond, and then the members that are reachable.
func (c *Cluster) MissingSeeds(ctx context.Context) (missing []string, members []core.MemberID) {
	var seeds []string
	if c.opts.Seeds != nil {
		seeds = c.opts.Seeds(ctx)
	}
	for _, seed := range seeds[:min(len(seeds), maxSeeds)] {
		addresses := resolve(ctx, []string{seed})
		c.mu.Lock()
		responds := c.contacts.respondInOneFamily(addresses, c.address)
		c.mu.Unlock()
		if !responds && !slices.Contains(missing, seed) {
			missing = append(missing, seed)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		if p.reachable && !p.left { // Options.Members may report it only later
			members = append(members, p.member.ID)
		}
	}
	return missing, members
}

// respondInOneFamily reports whether members respond at all IPv4 or all IPv6 addresses of a name. They may listen on
// only one of the two. own is this member's address.
func (cs contacts) respondInOneFamily(addresses []string, own string) bool {
	allRespond := map[bool]bool{} // by whether the family is IPv6
	for _, address := range addresses {
		isV6 := netip.MustParseAddrPort(address).Addr().Is6()
		c := cs[address]
		responds := address == own || (c != nil && (c.reachable || c.alias))
		soFar, seen := allRespond[isV6]
		allRespond[isV6] = responds && (soFar || !seen)
	}
	return allRespond[false] || allRespond[true]
}
