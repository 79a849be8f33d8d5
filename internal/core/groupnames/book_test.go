package groupnames

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

// spread returns the i-th of a sequence of evenly spread hashes.
func spread(i int) core.KeyHash { return core.KeyHash(i) * 0x9e3779b97f4a7c15 }

func TestBookReturnsTheNamesOfOneRangeInOrder(t *testing.T) {
	const first = core.KeyHash(5) << 48
	want := []core.GroupName{{Hash: first, Key: "a"}, {Hash: first + 1, Key: "b", Cut: true}, {Hash: first + 1<<47, Key: "c", Secret: true}}
	var b Book
	for _, n := range []core.GroupName{want[2], {Hash: first - 1}, want[1], {Hash: first + 1<<48}, want[0]} {
		b.Add(n)
	}
	if got := b.AppendRange(nil, core.FineRange(first).Coarse()); !slices.Equal(got, want) {
		t.Errorf("AppendRange = %v, want %v", got, want)
	}
}

func TestKnownHashOnlyGainsAMissingKey(t *testing.T) {
	var b Book
	for _, c := range []struct {
		key     string
		changes bool
	}{{"", true}, {"", false}, {"acme", true}, {"", false}, {"acme", false}} {
		if got := b.Add(core.GroupName{Hash: 1, Key: c.key}); got != c.changes {
			t.Errorf("Add(%q) = %t, want %t", c.key, got, c.changes)
		}
	}
	if got := b.AppendRange(nil, 0); b.Len() != 1 || len(got) != 1 || got[0].Key != "acme" {
		t.Errorf("the book has %d names: %v; want only acme", b.Len(), got)
	}
}

func TestBookIsBounded(t *testing.T) {
	long := strings.Repeat("k", core.MaxGroupName)
	for limit, name := range map[int]func(int) core.GroupName{
		MaxNames:                           func(i int) core.GroupName { return core.GroupName{Hash: spread(i)} },
		MaxBytes / (headerLen + len(long)): func(i int) core.GroupName { return core.GroupName{Hash: spread(i), Key: long} },
		maxBucket:                          func(i int) core.GroupName { return core.GroupName{Hash: core.KeyHash(i)} },
	} {
		var b Book
		for i := range limit + 10 {
			b.Add(name(i))
		}
		if b.Len() != limit {
			t.Errorf("Len = %d, want the limit %d", b.Len(), limit)
		}
	}
}

// The file and the messages of every release have this layout.
func TestRecordLayout(t *testing.T) {
	var b Book
	b.Add(core.GroupName{Hash: 0x0102030405060708, Key: "acme", Cut: true, Secret: true})
	if got, want := b.Records(), Records("\x01\x02\x03\x04\x05\x06\x07\x08\x03\x04acme"); got != want {
		t.Errorf("Records = %q, want %q", got, want)
	}
}

func FuzzDamagedRecords(f *testing.F) {
	f.Add("12345678\x00\x04acme12345678\x00\x09cut", 100)
	f.Add("12345678\x00\xff"+strings.Repeat("k", 255), 1000)
	f.Fuzz(func(t *testing.T, text string, limit int) {
		page := Records(text).Page(limit)
		size := 0
		for n := range page.All() {
			size += headerLen + len(n.Key)
			if len(n.Key) > core.MaxGroupName {
				t.Errorf("a key has %d bytes, want at most %d", len(n.Key), core.MaxGroupName)
			}
		}
		if size != len(page) || size > max(0, limit) {
			t.Errorf("Page(%d) has %d bytes, and its records have %d", limit, len(page), size)
		}
	})
}

func BenchmarkBookOf600000Names(b *testing.B) {
	for b.Loop() {
		var book Book
		for i := range 600_000 {
			book.Add(core.GroupName{Hash: spread(i), Key: fmt.Sprint("org-", i)})
		}
	}
}
