package serve

import (
	"reflect"
	"testing"

	"roost/internal/admin/api"
	"roost/internal/core"
)

func TestStatusShowsConfiguredValuesOverriddenByEdits(t *testing.T) {
	t.Parallel()
	file := func(homes, weight, pin string) string {
		return `listeners: { web: { address: "127.0.0.1:0" } }
routes: [ { pool: fn, key: path } ]
pools: { fn: { homes: ` + homes + `, nodes: [ "a=127.0.0.1:1*` + weight + `", "b=127.0.0.1:2", "c=127.0.0.1:3" ], pins: { /k: { nodes: [ ` + pin + ` ] } }, health: { probe: none } } }
`
	}
	lb := start(t, file("3", "2", "a"), testOptions{})
	type values struct {
		Weight, ListedWeight float64
		Homes, ListedHomes   int
		BeatenPins           int
		Pin                  api.Pin
	}
	want := func(when string, want values) {
		t.Helper()
		p := lb.Status().Pools[0]
		table, err := lb.Table("fn", false)
		if err != nil || len(table.Pins) != 1 {
			t.Fatalf("%s: Table() has pins %+v, error %v; want one pin", when, table.Pins, err)
		}
		got := values{p.Nodes[0].Weight, p.Nodes[0].ListedWeight, p.Homes, p.ListedHomes, p.BeatenPins, table.Pins[0]}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("effective and configured values %s:\ngot  %+v\nwant %+v", when, got, want)
		}
	}
	want("at the start", values{2, 0, 3, 0, 0, api.Pin{Key: "/k", Nodes: []core.NodeID{"a"}, By: "file"}})
	lb.change(core.SetWeight{Pool: "fn", Node: "a", Weight: 500})
	lb.change(core.SetHomes{Pool: "fn", Homes: 2})
	lb.change(core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "/k", Nodes: []core.NodeID{"b"}}})
	want("after commands", values{0.5, 2, 2, 3, 1, api.Pin{Key: "/k", Nodes: []core.NodeID{"b"}, By: "api", ListedNodes: []core.NodeID{"a"}}})
	lb.write(file("1", "3", "c"))
	lb.reloaded()
	want("after a reload", values{0.5, 3, 2, 1, 1, api.Pin{Key: "/k", Nodes: []core.NodeID{"b"}, By: "api", ListedNodes: []core.NodeID{"c"}}})
	lb.write(file("2", "0.5", "b"))
	lb.reloaded()
	want("when the file matches the edits", values{0.5, 0, 2, 0, 0, api.Pin{Key: "/k", Nodes: []core.NodeID{"b"}, By: "api"}})
}

func TestChangesAwaitingRestartAreReported(t *testing.T) {
	t.Parallel()
	text := "listeners: { web: { address: \"127.0.0.1:0\" } }\nroutes: [ { pool: fn, key: path } ]\npools: { fn: { nodes: [ \"127.0.0.1:1\" ] } }\n"
	lb := start(t, text, testOptions{})
	lb.write(text + "loops: 3\n")
	for range 2 {
		lb.reloaded()
		if w := lb.Status().Reload.Warnings; len(w) != 1 || w[0].Path != "loops" {
			t.Errorf("reload warnings in the status = %v, want one for \"loops\"", w)
		}
	}
}
