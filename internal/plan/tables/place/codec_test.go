package place

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"roost/internal/core"
)

func roundTrip(t testing.TB, tb *core.Table) *core.Table {
	t.Helper()
	again, err := Decode(Encode(tb))
	if err != nil {
		t.Fatal(err)
	}
	if err := compareTables(again, tb); err != nil {
		t.Fatalf("the table changed in Encode and Decode: %v", err)
	}
	return again
}

// compareTables compares two tables in every field.
func compareTables(a, b *core.Table) error {
	if (a.Pages == nil) != (b.Pages == nil) {
		return fmt.Errorf("got %d pages, want %d", len(a.Pages), len(b.Pages))
	}
	x, y := *Paged(a), *Paged(b) // the order of packed rows does not matter
	for i := range min(len(x.Pages), len(y.Pages)) {
		if !reflect.DeepEqual(x.Pages[i], y.Pages[i]) {
			return fmt.Errorf("page %d differs", i)
		}
	}
	if len(x.Pages) != len(y.Pages) {
		return fmt.Errorf("got %d pages, want %d", len(x.Pages), len(y.Pages))
	}
	x.Pages = nil
	y.Pages = nil
	if !reflect.DeepEqual(x, y) {
		return fmt.Errorf("got %#v\nwant %#v", x, y)
	}
	return nil
}

func nodeRange(from, to int) (out []core.Node) {
	for i := range to - from {
		out = append(out, core.Node{ID: core.NodeID(fmt.Sprintf("10.0.%d.%d:8080", (from+i)/256, (from+i)%256)), Weight: core.WeightOne})
	}
	return out
}

func buildNext(t testing.TB, prev *core.Table, ns []core.Node) *core.Table {
	t.Helper()
	tb, err := Build(prev, Input{Pool: "p", Hash: HashFor("codec"), Policy: core.Policy{Homes: 3, WalkFloor: 4}, Nodes: ns})
	if err != nil {
		t.Fatal(err)
	}
	return tb
}

// histories builds random sequences of tables with growth over several doublings, departures, returns,
// weights, drains, pins and other exceptions. visit receives each table with its predecessor, and returns
// the table to continue from.
func histories(t *testing.T, visit func(prev, next *core.Table) *core.Table) {
	histories := 6
	steps := 10
	if testing.Short() {
		histories = 2
	}
	for seed := range uint64(histories) {
		rnd := rand.New(rand.NewPCG(seed, 20))
		in := Input{Pool: "p", Hash: HashFor(fmt.Sprint(seed)), Policy: core.Policy{Homes: uint8(1 + rnd.IntN(4)), HoldFor: 3e9, Owner: core.Strict}}
		var prev *core.Table
		all := nodeRange(0, 140)
		for step := range steps {
			rnd.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
			in.Nodes = slices.Clone(all[:rnd.IntN(2+step*len(all)/steps)])
			for i := range in.Nodes {
				switch rnd.IntN(60) {
				case 0:
					in.Nodes[i].Weight = uint32(1 + rnd.IntN(core.MaxWeight))
				case 1:
					in.Nodes[i].Holds = []core.Hold{{Kind: core.Draining}}
				case 2:
					in.Nodes[i].Zone = "zone \xff" // any bytes
				}
			}
			in.Pins = nil
			for i := range rnd.IntN(20) {
				in.Pins = append(in.Pins, core.PinIntent{Key: fmt.Sprint("pin", i), Homes: uint8(1 + rnd.IntN(255))})
			}
			if n := len(in.Nodes); n > 1 {
				in.Pins = append(in.Pins, core.PinIntent{Key: "named", Nodes: []core.NodeID{in.Nodes[n-1].ID, in.Nodes[0].ID}})
			}
			next, err := Build(prev, in)
			if err != nil {
				t.Fatal(err)
			}
			next.Epoch = core.Epoch{Era: rnd.Uint64(), Term: rnd.Uint64N(9), Seq: rnd.Uint64(), Leader: core.Incarnation{byte(step), 15: 7}}
			if n := len(next.Roster); n > 0 && step%3 == 0 { // add exceptions, as a leader does
				next = Paged(next)
				for i := range 8 {
					ex := core.Exception{Key: core.KeyHash(rnd.Uint64()), Cause: core.Cause(1 + rnd.IntN(4)), Name: strings.Repeat("n", i)}
					for _, ref := range rnd.Perm(n)[:min(n, rnd.IntN(40))] {
						ex.Homes = append(ex.Homes, core.NodeRef(ref))
					}
					p := next.Pages[next.SlotOf(ex.Key)>>core.PageBits]
					changed := *p // the previous table may share the page
					changed.SetExceptions(append(slices.Clone(p.Exceptions), ex))
					next.Pages[next.SlotOf(ex.Key)>>core.PageBits] = &changed
				}
				next.Digest = digest(next)
			}
			prev = visit(prev, next)
		}
	}
}

func TestTableEncodingRoundTrip(t *testing.T) {
	histories(t, func(_, next *core.Table) *core.Table { return roundTrip(t, next) })
}

// Building on a decoded table must give the same result as building on the original, so the rows that
// the decoder predicts must not depend on the process.
func TestBuildOnDecodedTableMatchesOriginal(t *testing.T) {
	a := buildNext(t, buildNext(t, nil, nodeRange(0, 60)), nodeRange(10, 70))
	b := roundTrip(t, a)
	for _, ns := range [][]core.Node{nodeRange(10, 140), nodeRange(0, 100), nodeRange(0, 150)} {
		a, b = buildNext(t, a, ns), buildNext(t, b, ns)
		if a.Digest != b.Digest {
			t.Fatalf("table built on the decoded one has digest %s, want %s", b.Digest, a.Digest)
		}
	}
}

func TestThousandNodesTakeHalfAMegabyte(t *testing.T) {
	const most = 500_000
	fresh := buildNext(t, nil, nodeRange(0, 1000))
	if fresh.Slots() != 65_536 {
		t.Fatalf("a table of 1,000 nodes has %d slots, want 65536", fresh.Slots())
	}
	sizes := map[string]int{"a first table": len(Encode(fresh))}
	if !testing.Short() { // a grown table is the hardest to predict, as nearly all rows come from split slots
		roundTrip(t, fresh)
		grown := buildNext(t, nil, nodeRange(0, 40))
		for n := 60; n <= 1000; n += 20 {
			grown = buildNext(t, grown, nodeRange(0, n))
		}
		sizes["grown by 20"] = len(Encode(grown))
		roundTrip(t, grown)
		sizes["and half of it replaced"] = len(Encode(buildNext(t, grown, nodeRange(500, 1500))))
	}
	for what, size := range sizes {
		t.Logf("%s: %d bytes", what, size)
		if size > most {
			t.Errorf("%s: encoded in %d bytes, want at most %d", what, size, most)
		}
	}
}

func TestRoundTripWithTooManyNodesToRank(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	tb := buildNext(t, nil, nodeRange(0, 1100))
	if newGuesser(tb, nil).ranking != nil {
		t.Fatalf("the encoder ranks a table of %d slots, want it too large to rank", tb.Slots())
	}
	roundTrip(t, tb)
	t.Logf("1,100 nodes, %d slots, not ranked: %d bytes", tb.Slots(), len(Encode(tb)))
}

// The rows are made up, because building a table of this size is slow.
func TestUnrankedRowsSurviveARoundTrip(t *testing.T) {
	table := rosterOf(1025, equalWeights)
	table.SlotBits = 16
	table.Stride = strides(len(table.Roster))
	var page core.Page
	for slot := range page.Rows {
		page.Rows[slot] = core.Row{1024, 1, 2, 3, 4, 5, 6, core.NodeRef(7 + slot/16)}
	}
	table.Pages = slices.Repeat([]*core.Page{&page}, table.Slots()/core.PageSlots)
	table.Digest = digest(table)
	roundTrip(t, table)
}

func TestEncodingDoesNotDependOnEarlierTablesOfAWorkspace(t *testing.T) {
	small := buildNext(t, buildNext(t, nil, nodeRange(0, 2)), nodeRange(1, 4))
	var ws Workspace
	ws.Encode(Divide(small, fastSlotBits))
	if got, want := ws.Encode(small), Encode(small); !bytes.Equal(got, want) {
		t.Errorf("after a large table, Encode gives other output: %d bytes, want %d", len(got), len(want))
	}
}

// Tables written by earlier versions must stay readable, however Build changes.
func TestTablesOfEarlierVersionsDecode(t *testing.T) {
	for name, want := range map[string]struct{ digest, epoch, pins string }{
		"empty": {"81def65acbcf", core.Epoch{}.String(), ""},
		"three": {"a3255886461d", core.Epoch{}.String(), ""},                                                      // decodes to the packed form
		"split": {"af6e9600b654", core.Epoch{Era: 1, Term: 2, Seq: 3, Leader: core.Incarnation{4}}.String(), "k"}, // grown from 60 nodes to 70
	} {
		b, err := os.ReadFile(filepath.Join("testdata", "encoded", name))
		if err != nil {
			t.Fatal(err)
		}
		tb, err := Decode(b) // verifies the digest, which covers everything but the epoch
		if err != nil {
			t.Fatalf("Decode(%s): %v", name, err)
		}
		pins := ""
		for _, p := range tb.Pages {
			for _, ex := range p.Exceptions {
				pins += ex.Name
			}
		}
		if tb.Digest.String() != want.digest || tb.Epoch.String() != want.epoch || pins != want.pins {
			t.Errorf("%s decodes with digest %s, epoch %s and pins %q; want %s, %s and %q", name, tb.Digest, tb.Epoch, pins, want.digest, want.epoch, want.pins)
		}
		roundTrip(t, tb)
	}
}

func TestDecodeRejectsCorruptData(t *testing.T) {
	whole := Encode(buildNext(t, nil, nodeRange(0, 3)))
	for n := range whole {
		if _, err := Decode(whole[:n]); err == nil {
			t.Fatalf("Decode accepted a table truncated to %d bytes", n)
		}
		other := bytes.Clone(whole)
		other[n] ^= 0x10
		if _, err := Decode(other); err == nil {
			t.Fatalf("Decode accepted a table with byte %d changed", n)
		}
	}
	for _, c := range []struct{ text, want string }{
		{"", "unknown format or newer version"},
		{"roost table v2\x00" + strings.Repeat("x", 99), "newer version"},
		{magic + "short", "truncated"},
		{magic + strings.Repeat("x", 99), "checksum"},
	} {
		if _, err := Decode([]byte(c.text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Decode(%q) = %v, want an error with %q", c.text, err, c.want)
		}
	}
}

// body returns the encoded table without its magic and checksum, which is the input of decode.
func body(t *core.Table) []byte {
	b := Encode(t)
	return b[len(magic) : len(b)-32]
}

// Decode must reject a table that cannot be used for routing, even if its checksums are right.
func TestDecodeRejectsInvalidTables(t *testing.T) {
	for want, change := range map[string]func(*core.Table){
		"homes is":                   func(t *core.Table) { t.Policy.Homes = core.MaxHomes + 1 },
		"number of homes is 0":       func(t *core.Table) { t.Policy.Homes = 0 },
		"owner is":                   func(t *core.Table) { t.Policy.Owner = 9 },
		"hold time is":               func(t *core.Table) { t.Policy.HoldFor = -1 },
		"hash algorithm is 7":        func(t *core.Table) { t.Hash.Algo = 7 },
		"hash algorithm 0":           func(t *core.Table) { t.Hash.Algo = 0 },
		"share is":                   func(t *core.Table) { t.Roster[1].Weight = core.MaxWeight + 1 },
		"duplicate node name":        func(t *core.Table) { t.Roster[2].ID = t.Roster[1].ID },
		`node name ""`:               func(t *core.Table) { t.Roster[2].ID = "" },
		"entry 0 is invalid":         func(t *core.Table) { t.Pages[3].Rows[9][0] = 77 },
		"slot 0: entry 1 is invalid": func(t *core.Table) { t.Pages[0].Rows[0][1] = t.Pages[0].Rows[0][0] },
		"slot 1: entry 2 is invalid": func(t *core.Table) { t.Pages[0].Rows[1][2] = core.NoNode },
		"slot 2: entry 0 is invalid": func(t *core.Table) { t.Pages[0].Rows[2][0] = 3 }, // removed
		"no cause":                   func(t *core.Table) { t.Pages[0].SetExceptions([]core.Exception{{Key: 4}}) },
		"out of order": func(t *core.Table) {
			t.Pages[0].SetExceptions([]core.Exception{{Key: 4, Cause: 1}, {Key: 4, Cause: 1}})
		},
		"node 4 is unknown": func(t *core.Table) {
			t.Pages[0].SetExceptions([]core.Exception{{Cause: 1, Homes: []core.NodeRef{4}}})
		},
		"node 2 is unknown or listed twice": func(t *core.Table) {
			t.Pages[0].SetExceptions([]core.Exception{{Cause: 1, Homes: []core.NodeRef{2, 2}}})
		},
		"cause is 5": func(t *core.Table) { t.Pages[0].SetExceptions([]core.Exception{{Cause: 5}}) },
	} {
		tb := Paged(buildNext(t, buildNext(t, nil, nodeRange(0, 4)), nodeRange(0, 3)))
		change(tb)
		tb.Digest = digest(tb)
		if _, err := Decode(Encode(tb)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Decode of an invalid table = %v, want an error with %q", err, want)
		}
	}
	tb := buildNext(t, nil, nodeRange(0, 3))
	tb.Digest[0]++
	if _, err := Decode(Encode(tb)); err == nil || !strings.Contains(err.Error(), "checksum") {
		t.Errorf("Decode with a wrong digest = %v, want a checksum error", err)
	}
	if _, _, err := new(Workspace).decode(append(body(tb), 0)); err == nil || !strings.Contains(err.Error(), "trailing data") {
		t.Errorf("decode with an extra byte = %v, want an error about trailing data", err)
	}
}

// FuzzDecode checks that any table that decodes can be used for routing and survives a round trip.
func FuzzDecode(f *testing.F) {
	f.Add(body(buildNext(f, buildNext(f, nil, nodeRange(0, 9)), nodeRange(2, 12))))
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := Decode(b); err == nil {
			t.Fatal("Decode accepted data without the magic prefix")
		}
		tb, _, err := new(Workspace).decode(b)
		if err != nil {
			return
		}
		for k := range core.KeyHash(64) {
			key := k << 58
			if homes := tb.Homes(nil, key, nil); len(homes) > len(tb.Roster) {
				t.Fatalf("a key has %d homes, want at most the %d nodes of the roster", len(homes), len(tb.Roster))
			}
			w := tb.Walk(key)
			for ref, _ := w.Next(); ref != core.NoNode; ref, _ = w.Next() {
				if int(ref) >= len(tb.Roster) {
					t.Fatalf("Walk returned node %d, want one below %d", ref, len(tb.Roster))
				}
			}
		}
		tb.Digest = digest(tb)
		roundTrip(t, tb)
	})
}

func BenchmarkCodec(b *testing.B) {
	for _, n := range []int{3, 64, 1000} {
		tb := buildNext(b, nil, nodeRange(0, n))
		encoded := Encode(tb)
		b.Run(fmt.Sprintf("Encode/%d", n), func(b *testing.B) {
			for b.Loop() {
				Encode(tb)
			}
			b.ReportMetric(float64(len(encoded)), "bytes")
		})
		b.Run(fmt.Sprintf("Decode/%d", n), func(b *testing.B) {
			for b.Loop() {
				if _, err := Decode(encoded); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
