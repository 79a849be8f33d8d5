package pick_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

// sized returns the size of a test's input: short with -short, and otherwise full.
func sized[T any](short, full T) T {
	if testing.Short() {
		return short
	}
	return full
}

// tables caches the results of place.Build, which takes longer than most tests.
var tables sync.Map

// tableOf returns a table for nodes with the given weights. A test may change its policy and roster.
func tableOf(t testing.TB, policy core.Policy, weights []int) *core.Table {
	t.Helper()
	name := fmt.Sprint(weights) // the rows of a first table do not depend on its policy
	cached, ok := tables.Load(name)
	if !ok {
		in := place.Input{Pool: "p", Hash: place.HashFor("test"), Policy: policy}
		for i, w := range weights {
			in.Nodes = append(in.Nodes, core.Node{ID: core.NodeID(fmt.Sprintf("n%03d", i)), Weight: uint32(w) * core.WeightOne})
		}
		table, err := place.Build(nil, in)
		if err != nil {
			t.Fatal(err)
		}
		tables.Store(name, table)
		cached = table
	}
	table := *cached.(*core.Table)
	table.Policy = policy
	table.Roster = slices.Clone(table.Roster)
	return &table
}
