package rate

import (
	"reflect"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

const firstSlots = firstSets * setSlots

func perDay(n int) core.Rate { return core.Rate{Count: n, Per: 24 * time.Hour, Burst: n} }

// visit sends n requests for each of the first clients, and returns how many pass. It lets the table
// grow to maxBytes, with a delay.
func visit(l *Limiter, rt *core.Route, clients, n int, maxBytes int64) (passed int) {
	for i := range clients {
		passed += admitted(l, rt, numbered(i), n, mono.Time(second))
		if i%2000 == 0 && len(l.Crowded()) > 0 {
			<-l.Crowded()
			l.Grow(maxBytes)
		}
	}
	return passed
}

func TestTableGrowsOnDemandWithinItsMemory(t *testing.T) {
	for _, c := range []struct {
		clients      int
		memory, want int64
		fit          bool
	}{
		{20_000, 1 << 30, 3 << 20, true},
		{100_000, 1 << 30, 12 << 20, true},
		{300_000, 24 << 20, 24 << 20, true},
		{150_000, 6 << 20, 6 << 20, false},
	} {
		l := enabled(1)
		rt := routeWith(perDay(1))
		visit(l, rt, c.clients, 1, c.memory)
		again := visit(l, rt, c.clients, 1, c.memory)
		var size int64
		for _, lv := range *l.table.Load().levels.Load() {
			size += int64(len(lv)) * int64(reflect.TypeFor[set]().Size())
		}
		if size != c.want || (again == 0) != c.fit {
			t.Errorf("the table has %d bytes, and %d clients exceeded their limit; want %+v", size, again, c)
		}
	}
}

func TestOneLimitDoesNotCrowdOutAnother(t *testing.T) {
	l := enabled(1)
	quota := routeWith(perDay(10))
	login := routeWith(perMinute(3))
	visit(l, quota, 1000, 10, 0)
	visit(l, quota, 250_000, 1, 0)
	if n := visit(l, login, 10_000, 5, 0); n != 30_000 {
		t.Errorf("with a table full of another limit's buckets, %d logins passed, want 30000", n)
	}
	if n := visit(l, quota, 1000, 1, 0); n != 0 {
		t.Errorf("the logins freed %d clients that had used up their quota", n)
	}
	visit(l, quota, 250_000, 1, 0)
	visit(l, routeWith(perDay(7)), 100_000, 1, 0)
	if n := visit(l, login, 10_000, 1, 0); n != 0 {
		t.Errorf("after floods on two other limits, %d logins passed beyond their limit", n)
	}
	// The quota has lost more than half of its slots, and in a few sets all of them.
	if n := visit(l, quota, 1000, 1, 0); n > 30 {
		t.Errorf("the floods freed %d of 1000 clients that had used up their quota, want at most 30", n)
	}
}

func TestPeerReportFindsRoomInAFullTable(t *testing.T) {
	l := enabled(1)
	login := routeWith(perMinute(3))
	visit(l, routeWith(perDay(10)), 2*firstSlots, 1, 0)
	total := Total{numbered(1).bucket(&login.Rates[0]), int64(second), int64(60 * second)}
	NewSharer(l).Receive(core.Incarnation{1}, Report{int64(second), []Total{total}}, mono.Time(second))
	if n := admitted(l, login, numbered(1), 3, mono.Time(second)); n != 0 {
		t.Errorf("%d logins passed after the client had used up its limit on a peer", n)
	}
}
