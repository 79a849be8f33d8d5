package keytable

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"roost/internal/core/mono"
)

const start = mono.Time(1.7e18)

func sessionLifetime() Lifetime {
	return Lifetime{Active: time.Minute, Kept: time.Hour, Sessions: true}
}

func (t *Table) size() (bytes int) {
	for n := 0; t.level(n) != nil; n++ {
		l := t.level(n)
		bytes += len(l.buckets)*int(unsafe.Sizeof(bucket{})) + 8*int(feeds)*len(l.changed[unsent])
	}
	return bytes
}

func TestTableGrowsWithItsKeys(t *testing.T) {
	var table, replica Table
	table.SetBudget(new(atomic.Int64))
	replica.SetBudget(new(atomic.Int64))
	rnd := rand.New(rand.NewPCG(1, 1))
	life := sessionLifetime()
	var keys []uint64
	for _, c := range []struct{ keys, kib, lost int }{{0, 0, 0}, {50, 9, 0}, {4000, 600, 0}, {100_000, 8800, 0}, {200_000, 8800, 19}} {
		for len(keys) < c.keys {
			keys = append(keys, rnd.Uint64())
			table.Put(keys[len(keys)-1], Node{Tag: uint32(len(keys))}, 0, life, start)
		}
		replica.Merge(table.TakeUnsent(start), 0, false, life, start)
		if full := table.FullAt.Load() != 0; full != (c.lost > 0) {
			t.Errorf("with %d keys: full = %t, want %t", c.keys, full, c.lost > 0)
		}
		for _, table := range []*Table{&table, &replica} {
			lost := 0
			for i, key := range keys {
				if table.Get(key, life, start).Node.Tag != uint32(i+1) {
					lost++
				}
			}
			if lost > c.lost || table.size() > c.kib<<10 {
				t.Errorf("%d keys take %d KiB and %d were not stored, want at most %d KiB and %d", c.keys, table.size()>>10, lost, c.kib, c.lost)
			}
		}
	}
}

func TestIdleEntryStaysUntilAFullTableNeedsItsPlace(t *testing.T) {
	const room = 7 * baseLevels
	var table Table
	table.SetBudget(new(atomic.Int64))
	life := sessionLifetime()
	key := func(n int) uint64 { return uint64(n+1)<<32 | 7 } // all in the same buckets
	for n := range room {
		table.Put(key(n), Node{Tag: 1}, 0, life, start.Add(time.Duration(n)*time.Second))
	}
	now := start.Add(10 * time.Minute)
	table.Put(key(0), Node{Tag: 1}, 0, life, now)
	table.Put(key(room), Node{Tag: 1}, 0, life, now)
	for n := range room + 1 {
		if found := table.Get(key(n), life, now).Found; found != (n != 1) {
			t.Errorf("key %d: found = %t, want %t: only the oldest key may be evicted", n, found, n != 1)
		}
	}
	if table.Get(key(2), life, start.Add(2*time.Hour)).Found || table.FullAt.Load() != 0 {
		t.Error("an expired entry was found, or the table was marked as full; want neither")
	}
}

func TestRetryOverridesAFirstAttemptThatArrivedLate(t *testing.T) {
	const ms = time.Millisecond
	life := Lifetime{Active: time.Minute, Kept: time.Minute}
	for _, delay := range []time.Duration{5 * ms, 100 * ms, 900 * ms} {
		for now := start; now < start+1<<tickBits; now = now.Add(ms) {
			var table, peer Table
			table.Put(1, Node{Tag: 1}, 0, life, now)
			peer.Merge(table.TakeUnsent(now), 0, false, life, now.Add(delay))
			table.Put(1, Node{Tag: 2}, 0, life, now.Add(ms))
			peer.Merge(table.TakeUnsent(now.Add(100*ms)), 0, false, life, now.Add(max(delay, 100*ms)))
			if got := peer.Get(1, life, second(1)).Node.Tag; got != 2 {
				t.Fatalf("after a delay of %v, the peer has node %d, want 2", delay, got)
			}
		}
	}
}
