package replica

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

const noon = int64(20_000*day + 12*time.Hour)

// changed returns e with one random change, like intent.Apply. It draws from few subjects, so that
// balancers conflict.
func changed(rnd *rand.Rand, e *core.Edits) *core.Edits {
	next := *e
	next.Rev++
	next.Pools = maps.Clone(e.Pools)
	if next.Pools == nil {
		next.Pools = map[core.PoolID]core.PoolEdits{}
	}
	pool := core.PoolID([]string{"fn", "ws"}[rnd.IntN(2)])
	p := next.Pools[pool]
	id := core.NodeID(fmt.Sprint("n", rnd.IntN(3)))
	switch rnd.IntN(6) {
	case 0:
		p.Homes = uint8(rnd.IntN(4))
	case 1:
		p.Weights = maps.Clone(p.Weights)
		delete(p.Weights, id)
	case 2:
		weights := map[core.NodeID]uint32{id: uint32(1 + rnd.IntN(9))}
		for id, w := range p.Weights {
			if _, ok := weights[id]; !ok {
				weights[id] = w
			}
		}
		p.Weights = weights
	case 3:
		p.Pins = []core.PinIntent{{Key: string(id), Homes: uint8(1 + rnd.IntN(3))}}
	case 4:
		p.Nodes = nil
	case 5:
		p.Nodes = []core.Node{{ID: id, Addr: fmt.Sprint("n:", 1+rnd.IntN(3)), Weight: 1000}}
		if id != "n0" {
			p.Nodes[0].Ports = map[string]uint16{"mqtt": uint16(next.Rev), "web": 80}
			p.Nodes[0].Public = "n.example.com"
		}
	}
	next.Pools[pool] = p
	return &next
}

func mark(t testing.TB, prev, next *core.Edits, now int64, self core.MemberID) *core.Edits {
	t.Helper()
	e, err := Mark(prev, next, now, self)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func merge(t testing.TB, mine, theirs *core.Edits, now int64) *core.Edits {
	t.Helper()
	e, err := Merge(mine, theirs, now)
	if err != nil {
		t.Fatal(err)
	}
	return e
}

func all(t testing.TB, e *core.Edits) map[core.EditKey]stampedEdit {
	t.Helper()
	m, err := byKey(e)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

// Balancers with skewed, jumping clocks make changes and merge only occasionally. The test records the
// latest change to each edit, and all balancers must converge on those.
func TestBalancersEndWithTheLastChangeToEachEdit(t *testing.T) {
	for seed := range uint64(40) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		members := make([]*core.Edits, 2+rnd.IntN(4))
		clocks := make([]int64, 6)
		for i := range members {
			members[i] = &core.Edits{}
		}
		last := map[core.EditKey]stampedEdit{}
		now := noon
		for range 60 {
			now += rnd.Int64N(int64(time.Minute))
			i, j := rnd.IntN(len(members)), rnd.IntN(len(members))
			switch mine := members[i]; {
			case rnd.IntN(20) == 0:
				clocks[i] = rnd.Int64N(int64(MaxAhead)) - int64(MaxAhead)/2
			case rnd.IntN(2) == 0:
				next := mark(t, mine, changed(rnd, mine), now+clocks[i], core.MemberID(fmt.Sprint("lb", i)))
				was := all(t, mine)
				for k, e := range all(t, next) {
					if e == was[k] {
						continue
					}
					for _, seen := range was {
						if e.stamp.Compare(seen.stamp) <= 0 {
							t.Fatalf("seed %d: a new change has the stamp %v, want one after the known %v", seed, e.stamp, seen.stamp)
						}
					}
					if e.stamp.Compare(last[k].stamp) > 0 {
						last[k] = e
					}
				}
				members[i] = next
			default:
				next := merge(t, mine, members[j], now+clocks[i])
				if next != mine && next.Rev <= mine.Rev {
					t.Fatalf("seed %d: Merge returned revision %d, want one above %d", seed, next.Rev, mine.Rev)
				}
				members[i] = next
			}
		}
		for range 2 { // the partition heals, and every pair merges
			for i := range members {
				for j := range members {
					members[i] = merge(t, members[i], members[j], now)
				}
			}
		}
		for i, m := range members {
			if got := all(t, m); !maps.Equal(got, last) {
				t.Fatalf("seed %d: member %d ends with\n%v\nwant\n%v", seed, i, got, last)
			}
			if !reflect.DeepEqual(m, members[0]) || digest(t, m) != digest(t, members[0]) {
				t.Fatalf("seed %d: members did not converge:\n%+v and\n%+v", seed, m, members[0])
			}
			if merge(t, m, members[0], now) != m {
				t.Fatalf("seed %d: Merge of equal edits returned a new value, want its input", seed)
			}
		}
	}
}

func digest(t testing.TB, e *core.Edits) core.Digest {
	t.Helper()
	d, err := Digest(e)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

func TestMergingIsCommutativeAssociativeAndIdempotent(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		var s [3]*core.Edits
		common := mark(t, nil, changed(rnd, &core.Edits{}), noon, "lb")
		for i := range s {
			s[i] = common
			for range rnd.IntN(8) {
				s[i] = mark(t, s[i], changed(rnd, s[i]), noon+int64(rnd.IntN(5)), core.MemberID(fmt.Sprint("lb", i)))
			}
			if rnd.IntN(4) == 0 { // edits without stamps, from before clustering
				s[i] = &core.Edits{Rev: s[i].Rev, Pools: s[i].Pools}
			}
		}
		a := s[0]
		b := s[1]
		c := s[2]
		ab := merge(t, a, b, noon)
		ba := merge(t, b, a, noon)
		if !reflect.DeepEqual(ab, ba) {
			t.Fatalf("Merge is not commutative: (a, b) gives\n%+v\nand (b, a) gives\n%+v", ab, ba)
		}
		if x, y := all(t, merge(t, ab, c, noon)), all(t, merge(t, a, merge(t, b, c, noon), noon)); !maps.Equal(x, y) {
			t.Fatalf("Merge is not associative: (ab, c) gives\n%v\nand (a, bc) gives\n%v", x, y)
		}
		if merge(t, ab, ab, noon) != ab || merge(t, ab, &core.Edits{}, noon) != ab {
			t.Fatal("Merge with the same or empty edits returned a new value, want its input")
		}
		if abb := merge(t, ab, b, noon); !maps.Equal(all(t, abb), all(t, ab)) {
			t.Fatalf("merging b a second time gives\n%+v\nwant\n%+v", abb, ab)
		}
	}
}

func weight(prev *core.Edits, id core.NodeID, w uint32) *core.Edits {
	p := core.PoolEdits{Weights: maps.Clone(prev.Pools["fn"].Weights)}
	if p.Weights == nil {
		p.Weights = map[core.NodeID]uint32{}
	}
	p.Weights[id] = w
	if w == 0 {
		delete(p.Weights, id)
	}
	next := *prev
	next.Rev = prev.Rev + 1
	next.Pools = map[core.PoolID]core.PoolEdits{"fn": p}
	return &next
}

func weights(e *core.Edits) map[core.NodeID]uint32 { return e.Pools["fn"].Weights }

func TestLongAbsentBalancerDoesNotResurrectEdits(t *testing.T) {
	for _, away := range []time.Duration{20 * day, 29 * day, 31 * day, 400 * day} {
		first := mark(t, nil, weight(&core.Edits{}, "old", 5), noon, "lb1")
		lb1 := merge(t, first, &core.Edits{}, noon)
		lb2 := lb1
		lb3 := lb1
		lb1 = mark(t, lb1, weight(lb1, "old", 0), noon+1e9, "lb1")
		lb3 = mark(t, lb3, weight(lb3, "own", 7), noon+int64(day), "lb3") // made while lb3 is cut off

		now := noon + int64(away)
		lb1 = merge(t, lb1, lb2, now)
		if _, remembered := lb1.Stamps[core.EditKey{Kind: "weight", Pool: "fn", Name: "old"}]; remembered != (away <= TombstoneTTL) {
			t.Errorf("after %v: tombstone kept = %v, want %v", away, remembered, away <= TombstoneTTL)
		}
		want := map[core.NodeID]uint32{"own": 7}
		if got := merge(t, lb3, lb1, now); !maps.Equal(weights(got), want) {
			t.Errorf("after %v, the absent balancer has the weights %v, want %v", away, weights(got), want)
		}
		if got := merge(t, lb1, lb3, now); !maps.Equal(weights(got), want) {
			t.Errorf("after %v, the other balancers have the weights %v, want %v", away, weights(got), want)
		}
	}
}

// A tombstone expires while the clocks of two balancers differ, and they keep merging each other's edits.
func TestTombstonesExpireConsistentlyDespiteClockSkew(t *testing.T) {
	first := mark(t, nil, weight(&core.Edits{}, "old", 5), noon, "lb1")
	first = mark(t, first, weight(first, "old", 0), noon+1, "lb1")
	for _, apart := range []time.Duration{time.Millisecond, 100 * time.Millisecond, MaxAhead} {
		for _, end := range []int64{noon + int64(TombstoneTTL), int64(startOfDay(noon)) + int64(TombstoneTTL+day)} { // the exact expiry, and the next day boundary
			for _, mine := range []int64{0, int64(apart)} { // either clock may be ahead
				theirs := int64(apart) - mine
				at := end - int64(apart)/2 // one clock is past the expiry, and the other before it
				a := merge(t, first, &core.Edits{}, at+mine-int64(day))
				b := mark(t, a, weight(a, "new", 7), at+theirs, "lb2")
				merges := 0
				for digest(t, a) != digest(t, b) {
					if merges++; merges > 2 {
						t.Fatalf("clocks %v apart at %v: the edits still differ after 2 merges, at revisions %d and %d", apart, time.Unix(0, end).UTC(), a.Rev, b.Rev)
					}
					a, b = merge(t, a, b, at+mine), merge(t, b, a, at+theirs) // both merge at the same time
				}
				if merge(t, a, b, at+mine) != a || merge(t, b, a, at+theirs) != b {
					t.Errorf("clocks %v apart: Merge of equal edits returned a new value, want its input", apart)
				}
				if w := weights(a); !maps.Equal(w, map[core.NodeID]uint32{"new": 7}) {
					t.Errorf("clocks %v apart: the final weights are %v, want only new=7", apart, w)
				}
			}
		}
	}
}

// The edits of a balancer that ran alone have no stamps.
func TestEditsFromBeforeClusteringReachPeers(t *testing.T) {
	alone := &core.Edits{Rev: 9, Pools: map[core.PoolID]core.PoolEdits{"fn": {Weights: map[core.NodeID]uint32{"a": 1, "b": 2}}}}
	other := mark(t, nil, weight(&core.Edits{}, "b", 3), noon, "lb2")
	for _, got := range []*core.Edits{merge(t, alone, other, noon), merge(t, other, alone, noon)} {
		if want := map[core.NodeID]uint32{"a": 1, "b": 3}; !maps.Equal(weights(got), want) || got.Rev != 10 {
			t.Errorf("Merge = %+v, want the weights %v at revision 10", got, want)
		}
	}
}

func TestExcessTombstonesAreDroppedOldestFirst(t *testing.T) {
	e := &core.Edits{Stamps: map[core.EditKey]core.Stamp{}, LastMerge: startOfDay(noon)}
	key := func(i int) core.EditKey { return core.EditKey{Kind: "weight", Pool: "p", Name: fmt.Sprint(i)} }
	for i := range MaxTombstones + 2 {
		e.Stamps[key(i)] = core.Stamp{Wall: uint64(noon) + uint64(i)}
	}
	got := merge(t, &core.Edits{}, e, noon)
	if _, ok := got.Stamps[key(1)]; ok || len(got.Stamps) != MaxTombstones {
		t.Errorf("%d tombstones are kept, including the second oldest: %v; want %d and false", len(got.Stamps), ok, MaxTombstones)
	}
}

func TestAClockThatIsAheadIsNotFollowed(t *testing.T) {
	mine := mark(t, nil, weight(&core.Edits{}, "a", 1), noon, "lb1")
	near := mark(t, mine, weight(mine, "a", 2), noon+int64(MaxAhead), "lb2")
	if got := merge(t, mine, near, noon); weights(got)["a"] != 2 {
		t.Errorf("Merge of a change MaxAhead in the future = %+v, want its weight 2 for a", got)
	}
	far := mark(t, mine, weight(mine, "a", 3), noon+int64(MaxAhead)+1, "lb2")
	if _, err := Merge(mine, far, noon); err == nil || !strings.Contains(err.Error(), `"lb2", which is more than 5m0s ahead`) {
		t.Errorf("Merge of a change beyond MaxAhead = %v, want an error that lb2 is more than 5m0s ahead", err)
	}
	if _, err := Merge(mine, &core.Edits{LastMerge: uint64(noon) + uint64(day)}, noon); err == nil {
		t.Error("Merge accepted edits whose LastMerge is a day in the future")
	}
	// After the clock is corrected, new stamps are still ahead. The changes reach peers only after Mend.
	far = mark(t, far, weight(far, "a", 4), noon, "lb2")
	mended := Mend(far, noon, "lb2")
	if got := merge(t, mine, mended, noon); weights(got)["a"] != 4 || mended.Rev <= far.Rev {
		t.Errorf("Mend = %+v, which merges to %+v; want a later revision, and weight 4 for a", mended, got)
	}
	if Mend(mended, noon, "lb2") != mended {
		t.Error("Mend changed edits that were already mended")
	}
}

func TestStoresKeepEditTimestamps(t *testing.T) {
	s := store.NewMemory()
	defer s.Close()
	one := mark(t, nil, weight(&core.Edits{}, "a", 1), noon, "lb1")
	two := merge(t, mark(t, one, weight(one, "a", 0), noon, "lb1"), &core.Edits{}, noon)
	for _, step := range [][2]*core.Edits{{nil, one}, {one, two}} {
		if err := s.Save(t.Context(), step[0], step[1]); err != nil {
			t.Fatal(err)
		}
		got, err := s.Load(t.Context())
		if err != nil || digest(t, got) != digest(t, step[1]) {
			t.Fatalf("Load = %+v, %v, want %+v", got, err, step[1])
		}
	}
}

func TestEditsEncodingRoundTrip(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 3))
	e := &core.Edits{}
	for i := range 100 {
		e = mark(t, e, changed(rnd, e), noon+int64(i), "lb1")
	}
	b, err := Encode(e)
	if err != nil {
		t.Fatal(err)
	}
	got, err := Decode(b)
	if err != nil || digest(t, got) != digest(t, e) || !maps.Equal(all(t, got), all(t, e)) {
		t.Fatalf("Decode(Encode(e)) = %+v, %v, want %+v", got, err, e)
	}
	for n := range b {
		if _, err := Decode(b[:n]); err == nil {
			t.Fatalf("Decode accepted edits truncated to %d bytes", n)
		}
	}
	if _, err := Decode(append(slices.Clip(b), 0)); err == nil || !strings.Contains(err.Error(), "trailing data") {
		t.Errorf("Decode with an extra byte = %v, want an error about trailing data", err)
	}
}

func TestInvalidEditsAreRejectedAsAWhole(t *testing.T) {
	text := func(parts ...string) (s string) {
		for _, p := range parts {
			s += string(rune(len(p))) + p
		}
		return s
	}
	fine := "\x05" + text("weight", "p", "a", `{"weight":1}`)
	for _, c := range []struct{ plain, want string }{
		{"", "invalid version"},
		{"\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", "invalid version"},
		{fine + text("weight", "p"), "record 1 is truncated"},
		{fine + "\x09", "record 1 is truncated"},
		{fine + text("ban", "p", "a", `{}`), "a newer version of roost"},
		{fine + text("weight", "p", "b", `{"weight":1,"until":2}`), "a newer version of roost"},
		{fine + text("weight", "p", "a", `{"weight":2}`), "duplicate record"},
		{fine + text("mark_weight", "p", "a", `{"wall":1,"count":4294967297}`), "timestamp for weight"},
		{fine + text("mark_weight", "p", "a", `{"wall":1,"by":"`+strings.Repeat("b", 90)+`"}`), ""},
	} {
		e, err := decodePlain([]byte(c.plain))
		if c.want == "" && err == nil && len(e.Stamps) == 1 {
			continue
		}
		if err == nil || c.want == "" || !strings.Contains(err.Error(), c.want) {
			t.Errorf("decodePlain(%q) = %v, want an error with %q (none if empty)", c.plain, err, c.want)
		}
	}
}

func TestMergeOfConcurrentChangesGetsANewRevision(t *testing.T) {
	common := merge(t, &core.Edits{}, &core.Edits{}, noon)
	a := mark(t, common, weight(common, "a", 1), noon, "lb1")
	b := mark(t, common, weight(weight(common, "b", 1), "b", 2), noon, "lb2")
	if ab, ba := merge(t, a, b, noon), merge(t, b, a, noon); ab.Rev != ba.Rev || ab.Rev <= b.Rev {
		t.Errorf("Merge gives the revisions %d and %d, want the same one, above %d", ab.Rev, ba.Rev, b.Rev)
	}
}

func TestStampWithAnOverlongMemberIsRejected(t *testing.T) {
	b, err := Encode(mark(t, nil, weight(&core.Edits{}, "a", 1), noon, core.MemberID(strings.Repeat("b", store.MaxName+1))))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Decode(b); err == nil || !strings.Contains(err.Error(), "invalid timestamp") {
		t.Errorf("Decode = %v, want an error about the timestamp", err)
	}
}

// FuzzRead checks that any edits that decode can be merged, saved and encoded again.
func FuzzRead(f *testing.F) {
	rnd := rand.New(rand.NewPCG(1, 4))
	mine := &core.Edits{}
	for i := range 20 {
		mine = mark(f, mine, changed(rnd, mine), noon+int64(i), "lb1")
	}
	b, err := encodePlain(mine)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := Decode(b); err == nil && !strings.HasPrefix(string(b), magic) {
			t.Fatal("Decode accepted data without the magic prefix")
		}
		theirs, err := decodePlain(b)
		if err != nil {
			return
		}
		sent, err := Encode(theirs)
		if err != nil {
			t.Fatal(err)
		}
		if again, err := Decode(sent); err != nil || digest(t, again) != digest(t, theirs) {
			t.Fatalf("Decode(Encode(e)) = %+v, %v, want %+v", again, err, theirs)
		}
		merged, err := Merge(mine, theirs, noon)
		if err != nil {
			return // the stamps are in the future
		}
		if merged != mine {
			if err := store.NewMemory().Save(t.Context(), nil, merged); err != nil {
				t.Fatal(err)
			}
		}
		if other := merge(t, theirs, mine, noon); digest(t, other) != digest(t, merged) {
			t.Fatalf("Merge is not commutative:\n%+v\n%+v", merged, other)
		}
	})
}

func BenchmarkEdits(b *testing.B) {
	e := &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": {Weights: map[core.NodeID]uint32{}}}}
	for i := range 1000 {
		e.Pools["fn"].Weights[core.NodeID(fmt.Sprintf("10.0.%d.%d:8080", i/256, i%256))] = 500
	}
	e = mark(b, nil, e, noon, "lb1")
	theirs := mark(b, e, weight(e, "more", 5), noon, "lb2")
	for name, f := range map[string]func() error{
		"Digest": func() error { _, err := Digest(e); return err },
		"Encode": func() error { _, err := Encode(e); return err },
		"Merge":  func() error { _, err := Merge(e, theirs, noon); return err },
		"Mark":   func() error { _, err := Mark(e, theirs, noon, "lb1"); return err },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := f(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
