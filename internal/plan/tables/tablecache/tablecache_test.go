package tablecache

import (
	"testing"
	"time"

	"roost/internal/core"
)

func TestEarlierTablesExpireAfterTheLastChange(t *testing.T) {
	var c Cache
	now := time.Unix(1, 0)
	for _, d := range []core.Digest{{1}, {2}} {
		c.Put(&core.Manifest{Tables: map[core.PoolID]core.Digest{"p": d}}, []*core.Table{{Digest: d}})
		c.Expire(now)
		now = now.Add(keepPrevious)
	}
	if !c.Has(core.Digest{1}) {
		t.Error("the earlier table expired right after a change")
	}
	c.Expire(now)
	if earlier, current := c.Has(core.Digest{1}), c.Has(core.Digest{2}); earlier || !current {
		t.Errorf("Has = %v for the earlier table and %v for the current one, want false and true", earlier, current)
	}
}
