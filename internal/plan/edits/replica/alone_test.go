package replica

import (
	"fmt"
	"testing"
	"time"

	"roost/internal/core"
)

func TestTombstonesExpireWithoutAMerge(t *testing.T) {
	const began = uint64(20_000 * day)
	key := func(n int) core.EditKey { return core.EditKey{Kind: "node", Pool: "p", Name: fmt.Sprint(n)} }
	for name, c := range map[string]struct {
		lastMerge uint64
		after     time.Duration
		want      int
	}{
		"never had peers":    {0, 40 * day, 0},
		"too early":          {0, 29 * day, 1500},
		"has lost its peers": {began, 40 * day, 1000},
		"still merges":       {began + uint64(20*day), 40 * day, 1500},
	} {
		e := &core.Edits{LastMerge: c.lastMerge, Stamps: map[core.EditKey]core.Stamp{},
			Pools: map[core.PoolID]core.PoolEdits{"p": {Nodes: []core.Node{{ID: "0", Addr: "10.0.0.1:80", Weight: core.WeightOne}}}}}
		for n := range 1 + 1500 {
			e.Stamps[key(n)] = core.Stamp{Wall: began + uint64(n), By: "lb"}
		}
		marked, err := Mark(e, e, int64(began)+int64(c.after), "lb")
		if err != nil {
			t.Fatal(err)
		}
		if got := len(marked.Stamps) - 1; got != c.want || marked.Stamps[key(0)] != e.Stamps[key(0)] || marked.Stamps[key(c.want)] != e.Stamps[key(c.want)] {
			t.Errorf("%s: %d tombstones are left; want the oldest %d, and the mark of the node that exists", name, got, c.want)
		}
	}
}
