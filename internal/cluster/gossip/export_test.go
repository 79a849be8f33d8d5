package gossip

import (
	"context"
	"net"

	"roost/internal/core"
)

// OpenAt is Open to whoever answers at an address.
func (c *Cluster) OpenAt(ctx context.Context, to core.MemberID, address string) (net.Conn, error) {
	return c.open(ctx, to, address)
}
