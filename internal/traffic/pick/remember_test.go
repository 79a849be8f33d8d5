package pick_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/machine/budgettest"
	"roost/internal/traffic/pick"
)

// remembering returns a pool of four nodes that remembers keys, a key, and that key's order.
func remembering(t testing.TB) (*core.PoolView, *core.Key, []core.NodeRef) {
	p, k := pool(t, shared, equal(4)...), key("conversation")
	p.Settings.Remember = time.Minute
	choices.Configure(p.Live, time.Minute, false, 0)
	return p, k, order(p, k)
}

func turn(t *testing.T, p *core.PoolView, k *core.Key, node core.NodeRef, why core.Why) {
	t.Helper()
	a := begin(t, p, k, &core.Tried{}, node, why)
	pick.Release(&a)
}

// placedAtLast returns the values of remembering, after the key has chosen the last node of its order.
func placedAtLast(t *testing.T) (*core.PoolView, *core.Key, []core.NodeRef) {
	p, k, o := remembering(t)
	for _, ref := range o[:3] {
		load(p, ref, 1)
	}
	turn(t, p, k, o[3], core.WhyLeastBusy)
	return p, k, o
}

func TestNewKeyFollowsTheTableInAnIdlePool(t *testing.T) {
	p, k, o := remembering(t)
	turn(t, p, k, o[0], core.WhyLeastBusy)
}

func TestRememberedKeyStaysUntilItsNodeIsAtItsLimit(t *testing.T) {
	p, k, o := placedAtLast(t)
	load(p, o[3], 3)
	turn(t, p, k, o[3], core.WhyRemembered)
	load(p, o[3], 1000)
	turn(t, p, k, o[0], core.WhyHome)
	load(p, o[3], -1003)
	turn(t, p, k, o[0], core.WhyRemembered)
}

func TestDrainsFailuresAndPinsOverrideARememberedNode(t *testing.T) {
	p, k, o := placedAtLast(t)
	out(p, o[3])
	turn(t, p, k, o[0], core.WhyHome)

	p, k, o = placedAtLast(t)
	var tried core.Tried
	begin(t, p, k, &tried, o[3], core.WhyRemembered)
	begin(t, p, k, &tried, o[0], core.WhyRetry)
	turn(t, p, k, o[0], core.WhyRemembered)

	p, k, o = placedAtLast(t)
	with(p, k, core.Pin, o[1])
	turn(t, p, k, o[1], core.WhyPin)
}

func TestNewBodyBytesMakeANodeBusyUntilItResponds(t *testing.T) {
	p, k, o := remembering(t)
	long := &core.Key{Bytes: k.Bytes, Size: 400 << 10}
	a := begin(t, p, long, &core.Tried{}, o[0], core.WhyLeastBusy)
	for _, ref := range o[1:] {
		load(p, ref, 2)
	}
	if got := open(t, p, key("second"), 1)[0]; got.Node == o[0] {
		t.Error("a new key went to the node that is reading a long prompt")
	}
	pick.BodyBegan(&a)
	begin(t, p, key("third"), &core.Tried{}, o[0], core.WhyLeastBusy)
	pick.Release(&a)
	if n := a.Live.NewBytes.Load(); n != 0 {
		t.Errorf("%d new bytes remain", n)
	}
}

func TestKeyPlacedByTheTableStaysWhenChoicesAreFreeAgain(t *testing.T) {
	p, k, o := remembering(t)
	m, _ := choices.Of(p)
	m.SetByTable(true)
	load(p, o[0], 2)
	turn(t, p, k, o[0], core.WhyHome)
	m.SetByTable(false)
	turn(t, p, k, o[0], core.WhyRemembered)
}

func TestRememberingAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p, k, _ := remembering(t)
	k.Size = 100 << 10
	if n := testing.AllocsPerRun(1000, func() {
		k.Hash += 0x9e3779b97f4a7c15
		for range 2 {
			var tried core.Tried
			a, _ := pick.Begin(p, k, &tried, 1, now)
			pick.Release(&a)
		}
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
