package core

import (
	"testing"
	"time"

	"roost/internal/core/mono"
)

func TestNewKeysHalveEachPeriod(t *testing.T) {
	for keeps, period := range map[Keeps]int64{KeepsSessions: 1 << 34, KeepsConversations: 1 << 31} {
		p := PoolView{Table: &Table{}, Settings: PoolSettings{Keeps: keeps}}
		p.Seal()
		start := mono.Time(100_000_000 << 34)
		var node Live
		for range 8 {
			p.AddNewKey(&node, start)
		}
		for after, want := range map[int64]uint64{-period: 8, period - 1: 8, period: 4, 3 * period: 1, 1000 * period: 0} {
			if got := p.NewKeys(&node, start.Add(time.Duration(after))); got != want {
				t.Errorf("%v: count after %d ns = %d, want %d", keeps, after, got, want)
			}
		}
	}
}
