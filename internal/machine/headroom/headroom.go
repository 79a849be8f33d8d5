// Package headroom warns before the process runs out of file descriptors, or of local ports for
// connections to a node.
//
// It reads counters and never lists sockets, so a check costs no more for a million connections
// than for ten. The figures are therefore estimates: all ports of a node are counted together, and
// sockets in TIME_WAIT or of other processes are not counted.
package headroom

import (
	"fmt"
	"log/slog"
	"math"
	"net/netip"
	"os"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"roost/internal/core"
)

// CheckEvery is how often to call [Watcher.Check].
const CheckEvery = time.Second

const (
	warnPercent = 80
	repeatAfter = 10 * time.Minute
	// dynamicPorts is the number of ports from 49152 up, the ephemeral range on macOS.
	dynamicPorts = 1 << 14
)

// Watcher logs a warning when descriptors or ports run low. All exported fields must be set.
type Watcher struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	Clients  func() int64 // returns the number of open client connections
	Log      *slog.Logger

	warnedOfPorts, warnedOfDescriptors time.Time
}

// Check compares the current use with the limits. It is not safe for concurrent use.
func (w *Watcher) Check() {
	if w.Clients() > 0 {
		w.check(time.Now(), int64(Descriptors()), localPorts())
	}
}

func (w *Watcher) check(now time.Time, descriptors, ports int64) {
	due := func(warned *time.Time, used, limit int64) bool {
		if used*100 < limit*warnPercent || now.Sub(*warned) < repeatAfter {
			return false
		}
		*warned = now
		return true
	}
	open := w.Clients()
	pools := w.Snapshot.Load().Pools
	for i := range pools {
		pool := &pools[i]
		for j := range pool.Nodes {
			node := &pool.Nodes[j]
			conns := node.Live.Conns.Load()
			if pool.Settings.Protocol != core.ProtocolH2C {
				conns += node.Live.InFlight.Load()
			}
			open += conns
			if limit := ports * sources(pool, node); !strings.HasPrefix(node.Addr, "unix:") && due(&w.warnedOfPorts, conns, limit) {
				w.Log.Warn("local ports to a node may run out: give its pool more addresses under source, or widen net.ipv4.ip_local_port_range",
					"pool", string(pool.ID), "node", string(node.ID), "connections", conns, "limit_per_port", limit)
			}
		}
	}
	if due(&w.warnedOfDescriptors, open, descriptors) {
		w.Log.Warn("file descriptors may run out: raise the limit (LimitNOFILE, ulimit -n), or add a balancer", "sockets", open, "limit", descriptors)
	}
}

// sources returns the number of source addresses from which node is dialed. If the node's address
// is a host name, it assumes the address family with fewer source addresses.
func sources(pool *core.PoolView, node *core.NodeView) int64 {
	if pool.Settings.Source == nil {
		return 1
	}
	var v4, v6 int64
	for _, from := range *pool.Settings.Source {
		if from.Is4() {
			v4++
		} else {
			v6++
		}
	}
	switch to, err := netip.ParseAddrPort(node.Addr); {
	case err != nil && v4 > 0 && v6 > 0:
		return min(v4, v6)
	case err != nil:
		return max(1, v4, v6)
	case to.Addr().Unmap().Is4():
		return max(1, v4)
	}
	return max(1, v6)
}

// Descriptors returns the process's limit on open file descriptors.
func Descriptors() int {
	var limit syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}

func localPorts() int64 {
	var first, last int64
	text, _ := os.ReadFile("/proc/sys/net/ipv4/ip_local_port_range")
	if _, err := fmt.Sscan(string(text), &first, &last); err != nil {
		return dynamicPorts
	}
	return last - first + 1
}
