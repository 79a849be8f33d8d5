package headroom

import (
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
)

func TestWarningsAreEarlyAndRateLimited(t *testing.T) {
	two := &[]netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	for _, c := range []struct {
		addr   string
		source *[]netip.Addr
		conns  int64
		want   string
	}{
		{"192.0.2.9:1", nil, 79, ""},
		{"192.0.2.9:1", nil, 80, "under source"},
		{"192.0.2.9:1", two, 159, ""},
		{"node.test:1", two, 159, ""},
		{"192.0.2.9:1", two, 160, "limit_per_port=200"},
		{"[2001:db8::9]:1", two, 80, "limit_per_port=100"},
		{"unix:/node", nil, 399, ""},
		{"unix:/node", nil, 400, "LimitNOFILE"},
	} {
		var log strings.Builder
		w := Watcher{Snapshot: &atomic.Pointer[core.Snapshot]{}, Clients: func() int64 { return c.conns }, Log: slog.New(slog.NewTextHandler(&log, nil))}
		node := core.NodeView{Addr: c.addr, Live: &core.Live{}}
		node.Live.Conns.Store(c.conns)
		w.Snapshot.Store(&core.Snapshot{Pools: []core.PoolView{{Settings: core.PoolSettings{Source: c.source}, Nodes: []core.NodeView{node}}}})
		for _, after := range []time.Duration{0, time.Minute, repeatAfter} {
			w.check(time.Unix(0, 0).Add(after), 1000, 100)
		}
		if (c.want == "" && log.Len() > 0) || (c.want != "" && strings.Count(log.String(), c.want) != 2) {
			t.Errorf("log with %d connections to %s = %q, want %q twice, or no log if that is empty", c.conns, c.addr, log.String(), c.want)
		}
	}
}
