package store

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
)

// Later versions read stored records, so their encoding must not change.
func TestRecordEncodingIsStable(t *testing.T) {
	e := &core.Edits{Rev: 7, Pools: map[core.PoolID]core.PoolEdits{
		"fn": {
			Nodes: []core.Node{
				{ID: "10.0.0.1:80", Addr: "10.0.0.1:80", Weight: 1000},
				{ID: "b", Addr: "unix:/run/b.sock", Zone: "z", Weight: 1, Host: "lb", Sleeps: true},
				{ID: "d", Addr: "d:1883", Weight: 1000, Ports: map[string]uint16{"web": 65535, "mqtt": 1883}, Public: "d.example.com"},
			},
			Weights: map[core.NodeID]uint32{"b": 500},
			Holds: map[core.NodeID]core.Hold{
				"b": {Kind: core.Draining, Cause: "operator", Since: core.Stamp{Wall: 3, Count: 2, By: "lb"}, Deadline: time.Second},
				"c": {Kind: core.Down, Cause: "operator", Since: core.Stamp{Wall: 4}},
			},
			Pins:  []core.PinIntent{{Key: "/r/a", Nodes: []core.NodeID{"c", "b"}}, {Key: "k", Homes: 2}},
			Homes: 4,
		},
		"ws": {Homes: 1},
	}, Stamps: map[core.EditKey]core.Stamp{
		{Kind: "homes", Pool: "ws"}:                {Wall: 5, Count: 6, By: "lb"},
		{Kind: "node", Pool: "gone", Name: "x:80"}: {Wall: 7},
	}, LastMerge: 8}
	records, err := Encode(e)
	if err != nil {
		t.Fatal(err)
	}
	var got strings.Builder
	for _, r := range records {
		fmt.Fprintf(&got, "%s %s %s %s\n", r.Kind, r.Pool, r.Name, r.Value)
	}
	const want = `hold fn b {"kind":"draining","cause":"operator","wall":3,"count":2,"by":"lb","deadline":1000000000}
hold fn c {"kind":"down","cause":"operator","wall":4}
homes fn  {"homes":4}
homes ws  {"homes":1}
mark_homes ws  {"wall":5,"count":6,"by":"lb"}
mark_node gone x:80 {"wall":7}
met   {"wall":8}
node fn 10.0.0.1:80 {"addr":"10.0.0.1:80","weight":1000}
node fn b {"addr":"unix:/run/b.sock","zone":"z","weight":1,"host":"lb","sleeps":true}
node fn d {"addr":"d:1883","weight":1000,"ports":{"mqtt":1883,"web":65535},"public":"d.example.com"}
pin fn 5e629eccc8f1856bf6af5fe82b4b85290a8599aedb8d07735ed2ae39d6f07554 {"key":"/r/a","nodes":["c","b"]}
pin fn 8254c329a92850f6d539dd376f4816ee2764517da5e0235514af433164480d7a {"key":"k","homes":2}
weight fn b {"weight":500}
`
	if got.String() != want {
		t.Errorf("Encode returned\n%s\nwant\n%s", &got, want)
	}
	back, err := Decode("it", 7, records)
	if err != nil || !reflect.DeepEqual(back, e) {
		t.Errorf("Decode = %+v, %v; want %+v", back, err, e)
	}
}

// Records must hold every field that an operator can change. Node.Label comes only from node sources.
func TestRecordsCoverEveryField(t *testing.T) {
	for _, c := range []struct {
		of     any
		fields int
	}{{core.Edits{}, 4}, {core.EditKey{}, 3}, {core.PoolEdits{}, 5}, {core.Node{}, 11 + 2 /* Local and OffLimits are live state */}, {core.Hold{}, 4}, {core.Stamp{}, 3}, {core.PinIntent{}, 3}} {
		if n := reflect.TypeOf(c.of).NumField(); n != c.fields {
			t.Errorf("%T has %d fields, but records cover %d: store the others too", c.of, n, c.fields)
		}
	}
}

func TestInvalidRecordsAreRejected(t *testing.T) {
	ok := Record{Key{"weight", "p", "n"}, `{"weight":1}`}
	for _, c := range []struct {
		records []Record
		want    Kind
		words   string
	}{
		{[]Record{{Key{"ban", "p", "n"}, "{}"}}, Newer, `ban "n" of pool "p"`},
		{[]Record{{ok.Key, `{"weight":1,"until":5}`}}, Newer, "until"},
		{[]Record{{Key{"hold", "p", "n"}, `{"kind":"parked"}`}}, Newer, "parked"},
		{[]Record{{Key{"mark_ban", "p", "n"}, `{"wall":1}`}}, Newer, "mark_ban"},
		{[]Record{{Key{"mark_node", "p", "n"}, `{"wall":1,"until":5}`}}, Newer, "until"},
		{[]Record{{Key{"met", "p", ""}, `{"wall":1}`}}, Newer, "met"},
		{[]Record{{Key{Kind: "met"}, `{"wall":0}`}}, Corrupt, "timestamp is zero"},
		{[]Record{ok, ok}, Corrupt, "duplicate record"},
		{[]Record{{ok.Key, `{"weight":-1}`}}, Corrupt, "weight"},
		{[]Record{{ok.Key, ``}}, Corrupt, "not a JSON object"},
		{[]Record{{ok.Key, `null`}}, Corrupt, "not a JSON object"},
		{[]Record{{ok.Key, `{"weight":1} 2`}}, Corrupt, "trailing data"},
		{[]Record{{ok.Key, "{\"weight\":1}\xff"}}, Corrupt, "not valid text"},
		{[]Record{{Key{"pin", "p", "n"}, `{"key":"k","homes":1}`}}, Corrupt, `"k"`},
		{[]Record{{Key{"homes", "p", ""}, `{}`}}, Corrupt, "invalid homes record"},
		{[]Record{{Key{"homes", "p", "n"}, `{"homes":1}`}}, Corrupt, "invalid homes record"},
		{[]Record{{Key{"weight", "p\x00", "n"}, ok.Value}}, Corrupt, "not valid text"},
		{[]Record{{Key{"weight", "p", strings.Repeat("n", MaxName+1)}, ok.Value}}, Corrupt, "513 bytes"},
	} {
		_, err := Decode("store x", 1, c.records)
		if !errors.Is(err, c.want) || KindOf(err) != c.want || !strings.Contains(err.Error(), c.words) || !strings.HasPrefix(err.Error(), "store x: ") {
			t.Errorf("Decode(%v) = %v, want an error of kind %s that names the store and contains %q", c.records, err, string(c.want), c.words)
		}
	}
}

func TestKindOfDefaultsToUnavailable(t *testing.T) {
	if k := KindOf(errors.New("no store's")); k != Unavailable {
		t.Errorf("KindOf a plain error = %q, want Unavailable", string(k))
	}
	if k := KindOf(fmt.Errorf("save: %w", &Error{Kind: Full, Err: errors.New("x")})); k != Full {
		t.Errorf("KindOf a wrapped Full error = %q, want Full", string(k))
	}
}

// FuzzRecords checks that records that decode survive a round trip without loss.
func FuzzRecords(f *testing.F) {
	f.Add("node", "p", "n", `{"addr":"n:1","weight":1000}`, "homes", "p", "", `{"homes":3}`)
	f.Fuzz(func(t *testing.T, kind1, pool1, name1, value1, kind2, pool2, name2, value2 string) {
		if kind1 == "pin" { // the fuzzer would never guess the hash that names a pin
			name1 = pinNameIn(value1)
		}
		given := []Record{{Key{kind1, core.PoolID(pool1), name1}, value1}, {Key{kind2, core.PoolID(pool2), name2}, value2}}
		e, err := Decode("it", 1, given)
		if err != nil {
			return
		}
		records, err := Encode(e)
		if err != nil || len(records) != len(given) {
			t.Fatalf("Encode returned %d records, %v; want %d", len(records), err, len(given))
		}
		again, err := Decode("it", 1, records)
		if err != nil || !reflect.DeepEqual(again, e) {
			t.Fatalf("round trip of edits = %+v, %v; want %+v", again, err, e)
		}
	})
}

func pinNameIn(value string) string {
	var pin pinValue
	decodeStrict(value, &pin)
	return PinName(pin.Key)
}
