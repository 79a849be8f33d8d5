package discover

import (
	"context"
	"net"
	"net/netip"
	"time"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
	"roost/internal/machine/hostnames"
)

const (
	// resolveEvery is how often the host name of a node is resolved. The system's resolver does not report TTLs.
	resolveEvery = 5 * time.Second
	// resolveTimeout is below firstAnswer, so that a resolver that hangs delays a start less than a node source.
	resolveTimeout = time.Second
)

// hostName is the Source for an element of core.Pool.HostNames. Once the name has had several addresses, it lists
// even a single one. Otherwise the last replica would become another node, and lose its sessions.
type hostName struct {
	conf       core.NodeSource
	lookUp     func(ctx context.Context, host string, timeout time.Duration) ([]netip.Addr, error)
	hadSeveral bool
}

// Resume implements resumer.
func (h *hostName) Resume(nodes []core.Node) { h.hadSeveral = len(nodes) > 0 }

// Follow implements Source.
func (h *hostName) Follow(ctx context.Context, onAnswer func(nodelist.Answer)) error {
	for {
		addrs, err := h.lookUp(ctx, h.conf.Name, resolveTimeout)
		if err != nil && h.hadSeveral { // before that, the node's own health shows the failure
			return err
		}
		servers := hostnames.Servers(addrs)
		h.hadSeveral = h.hadSeveral || len(servers) > 1
		if !h.hadSeveral {
			servers = nil
		}
		answer := nodelist.Answer{Expires: resolveEvery}
		for _, ip := range servers {
			answer.Entries = append(answer.Entries, nodelist.Entry{Address: net.JoinHostPort(ip.String(), h.conf.Port)})
		}
		onAnswer(answer)
		select {
		case <-time.After(resolveEvery):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
