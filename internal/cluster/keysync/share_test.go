package keysync

import (
	"testing"

	"roost/internal/cluster/peers"
	"roost/internal/cluster/peers/peerstest"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
)

func TestNewBalancerFetchesMillionsOfKeys(t *testing.T) {
	count := core.KeyHash(2_000_000)
	if testing.Short() {
		count = 60_000
	}
	const spread = 0x9e3779b97f4a7c15
	o, onA := newOptions(t, "")
	now := mono.Now()
	for i := range count {
		onA.Put(i*spread, 1, 0, now)
	}
	onA.TakeUnsent(now) // so that no update carries them
	a := peerstest.Balancer(t, 'a', func(p *peers.Peers) {
		o.Peers = p
		New(o)
	})
	b, keys, onB := startRecalling(t, 'b')
	peerstest.Join(t, a, b.Cluster())
	waittest.For(t, "b has fetched the last page", func() (done bool) {
		keys.withSharer(func(s *keymemory.Sharer, now mono.Time) { done = len(keys.balancers) == 1 && len(s.Gaps(now)) == 0 })
		return done && nodeOf(onB, spread) == 1 // a failed first request also leaves no gap
	})
	for i := range count {
		if got := onB.Get(i*spread, now).Node; got != 1 {
			t.Fatalf("node of key %d = %d, want 1", i, got)
		}
	}
}
