package place

import (
	"errors"
	"fmt"
	"slices"

	"roost/internal/core"
)

// In the table of a pool that keeps data, the home of each slot is the shard that ranks best there. Weights do not
// count, so the home depends only on the names of the shards. One more shard takes an equal part of the slots from each
// of the others, and no other slot moves.
//
// Users' data is stored on the shards that this placement has chosen, so the placement must never change.
// testdata/shards.txt pins it.
//
// The rest of a row is never used. It is the ranking of all nodes, because the format of tables requires full rows.

// adaptToShards checks in, and replaces the values that must not affect a sharded table.
func adaptToShards(in *Input) error {
	if in.Unhashed { // the format of tables requires a home for each slot
		for i := range in.Nodes {
			in.Shards = append(in.Shards, in.Nodes[i].ID)
		}
		slices.Sort(in.Shards)
	} else if len(in.Shards) == 0 {
		return errors.New("a pool that keeps data needs shards")
	}
	for _, pin := range in.Pins {
		if len(pin.Nodes) != 1 {
			return fmt.Errorf("pin %q: a pool that keeps data needs exactly one node in each pin", pin.Key)
		}
	}
	in.Policy.Homes = 1
	in.Nodes = slices.Clone(in.Nodes)
	listed := make(map[core.NodeID]bool, len(in.Nodes))
	for i := range in.Nodes {
		in.Nodes[i].Weight = core.WeightOne
		listed[in.Nodes[i].ID] = true
	}
	for _, id := range in.Shards {
		if !listed[id] {
			return fmt.Errorf("shard %q is not among the nodes", id)
		}
	}
	return nil
}

// rankShards sets the rows of a sharded table. changed lists the nodes whose weight has changed since prev.
// prev may be nil: reusing its rows saves time, but does not affect the result.
func (d *draft) rankShards(prev *core.Table, changed []core.NodeRef, shards []core.NodeID) {
	if prev != nil && prev.Hash == core.ShardHash() && len(changed) == 0 && slices.Equal(prev.Shards(), shards) {
		d.copyRows(prev)
		return
	}
	spare := spareNodes(d.roster, shards)
	isSpare := func(ref core.NodeRef) bool { return spare[ref] }
	d.rankRows()
	for slot := range d.rows {
		if row := &d.rows[slot]; !putShardFirst(row, spare) {
			d.best(uint32(slot), row[:1], isSpare)
		}
	}
}

// spareNodes returns, by NodeRef, whether a node is none of the sorted shards.
func spareNodes(roster []core.RosterNode, shards []core.NodeID) []bool {
	spare := make([]bool, len(roster))
	for ref := range roster {
		_, isShard := slices.BinarySearch(shards, roster[ref].ID)
		spare[ref] = !isShard
	}
	return spare
}

// putShardFirst swaps the first node of a row with its first shard, and reports whether it has one.
func putShardFirst(row *core.Row, spare []bool) bool {
	at := slices.IndexFunc(row[:], func(ref core.NodeRef) bool { return ref != core.NoNode && !spare[ref] })
	if at >= 0 {
		row[0], row[at] = row[at], row[0]
	}
	return at >= 0
}

func (d *draft) copyRows(from *core.Table) {
	for slot := range d.rows {
		d.rows[slot] = *from.Row(uint32(slot))
	}
}

// ShardTable returns the table of a pool that has only the given shards, which must be sorted.
func ShardTable(shards []core.NodeID) (*core.Table, error) {
	in := Input{Hash: core.ShardHash(), Policy: core.Policy{Homes: 1, Owner: core.Available}, Shards: shards}
	for _, id := range shards {
		in.Nodes = append(in.Nodes, core.Node{ID: id, Weight: core.WeightOne})
	}
	return Build(nil, in)
}
