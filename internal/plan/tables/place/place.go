// Package place builds the tables that assign the slots of a pool to their home nodes.
//
// It uses only integer arithmetic, so the same input produces a bit-identical table on every
// platform. A later table moves only the slots that must move, and no node is the first home of
// more than its share of slots plus a small tolerance.
//
// Only a first table is a function of the nodes alone. Each later table also depends on the
// previous one, so balancers must copy tables instead of computing their own, unless they use [Input.Afresh].
//
// The tolerance is 2 % in a first table, where no key is warm yet. Later tables allow 5 % and one slot,
// because each correction moves keys. A few slots therefore miss their top-ranked node, and a key's home
// cannot be computed without the table.
//
// Tables with [core.ByNameHash] (by_name.go) or [core.ShardHash] (shards.go) are the exception: they have no
// tolerance and no history.
package place

import (
	"compress/flate"
	"crypto/sha256"
	"fmt"
	"io"
	"math/bits"
	"slices"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// Input holds everything that a table is built from, other than the previous table. The order of
// Nodes and Pins does not matter.
type Input struct {
	Pool     core.PoolID
	Hash     core.Hash // with core.ByNameHash or core.ShardHash, Handover, KeepSlots and PeakNodes have no effect
	Policy   core.Policy
	Nodes    []core.Node
	Pins     []core.PinIntent
	Shards   []core.NodeID // the nodes that get slots in a pool that keeps data, sorted; required with core.ShardHash (shards.go)
	Unhashed bool          // the pool keeps data without Shards, and uses no slot
	Frozen   bool          // the previous table, whose Holders must be Shards, gives the homes (frozen.go)

	Handover  *Handover // may be nil; ignored in a pool with owners, whose groups move in steps
	Afresh    bool      // the table depends only on its nodes, if the previous one did (afresh.go)
	KeepSlots bool      // no slot moves unless a node's weight has changed
	PeakNodes int       // the table has enough slots for at least this many nodes

	// RemovedAt holds the time at which each removed node of the previous table left. Nodes are forgotten in that
	// order, and a node without an entry counts as the oldest.
	RemovedAt map[core.NodeID]mono.Time
}

// SlotsPerNode is the minimum number of slots per node. A slot, the granularity at which load
// moves, is then at most 1.6% of a node's load. Slicer uses 50 to 150, and Dicer 32 to 64.
const SlotsPerNode = 64

// HashFor derives a cluster's default hash from its name, so that balancers agree on it even if
// they share only their flags.
func HashFor(cluster string) core.Hash {
	h := core.Hash{Algo: core.SipHash13}
	sum := sha256.Sum256([]byte("roost hash key v1\x00" + cluster))
	copy(h.Key[:], sum[:])
	return h
}

// Workspace holds buffers for building, encoding and decoding many tables in a row. For a small
// table, allocating them costs more than the work itself. The zero value is ready for use. A
// Workspace is not safe for concurrent use.
type Workspace struct {
	Ranks *Ranks // speeds up Encode and Decode; may be nil
	// InParallel, if not nil, calls work with each number below parts, in any order and on several cores. Build uses it to rank a large pool.
	InParallel func(parts int, work func(part int))

	rows    []core.Row
	homes   []core.NodeRef
	numbers []uint16 // of the slots' orders
	deflate *flate.Writer
	level   int // of deflate
	inflate io.Reader
}

// Build returns the table that follows prev, or a first table if prev is nil. It returns prev
// itself if nothing has changed. The result has prev's epoch; the caller must set a new one. Errors
// describe invalid input.
//
// A first table ranks all nodes in each slot by weighted rendezvous hashing (Thaler and
// Ravishankar, 1998). A slot's first home is its top-ranked node, except in the few slots that are
// reassigned to keep every node within 2% of its share. In later tables:
//
//   - slots are split in two as nodes are added, and keep their rows;
//   - each slot of a removed node goes to the next candidate that is not full,
//     and no other slot moves;
//   - a node that was added, returned or gained weight takes slots up to its
//     share from nodes above theirs, preferring those where it ranks best, and
//     no other slot moves;
//   - a node that lost weight gives up its excess slots;
//   - drains, down nodes, pins and policy changes move no slots.
//
// In every table, a node is the first home of at most 1.05 times its share of slots, rounded up,
// plus one, unless [Move] gave it more or a [Handover] is under way.
//
// A removed node stays in the roster without a weight, and has the same NodeRef if it returns. Beyond
// [core.MinRemovedNodes], a new node takes the NodeRef of the node that was removed first. No other
// node is renumbered, so forgetting a node moves no key.
//
// A first table examines every node in every slot. Since slots grow with nodes, the cost is
// quadratic: 0.7 s of CPU time for 3,000 nodes and 8 s for 10,000, with two multiplications for each node and slot. A later table costs little more
// than one pass over the slots if few nodes change, and about as much as a first table if most do.
func Build(prev *core.Table, in Input) (*core.Table, error) { return new(Workspace).Build(prev, in) }

// Build is like the function [Build].
func (ws *Workspace) Build(prev *core.Table, in Input) (*core.Table, error) {
	if prev != nil && prev.Pool != in.Pool {
		return nil, fmt.Errorf("build table of pool %q: the previous table belongs to pool %q", in.Pool, prev.Pool)
	}
	t, err := ws.build(prev, &in)
	if err != nil {
		return nil, fmt.Errorf("build table of pool %q: %w", in.Pool, err)
	}
	if prev != nil && sameContent(t, prev) {
		return prev, nil
	}
	t.Digest = digest(t)
	return t, nil
}

// build returns the next table without its digest.
func (ws *Workspace) build(prev *core.Table, in *Input) (*core.Table, error) {
	if err := check(in); err != nil {
		return nil, err
	}
	var err error
	switch {
	case in.Hash == core.ShardHash():
		err = adaptToShards(in)
	case in.Frozen:
		err = adaptToFrozen(prev, in)
	}
	if err != nil {
		return nil, err
	}
	roster, changed, err := buildRoster(prev, in)
	if err != nil {
		return nil, err
	}
	t := &core.Table{
		Pool:     in.Pool,
		Hash:     in.Hash,
		Policy:   in.Policy,
		Roster:   roster,
		SlotBits: slotBits(max(len(in.Nodes), in.PeakNodes)),
	}
	setRing(t)
	if prev != nil {
		t.Epoch = prev.Epoch
	}
	switch {
	case t.IsFrozen():
		t.SlotBits = prev.SlotBits
	case t.PlacesByName():
		t.SlotBits = byNameSlotBits
	case prev != nil && !prev.PlacesByName():
		t.SlotBits = max(t.SlotBits, prev.SlotBits)
	}
	if t.PlacesByName() && !t.IsFrozen() && hasFewNodes(t) && len(in.Pins) == 0 {
		ws.packByName(t, prev, changed, in.Shards)
		return t, nil
	}
	d := ws.newDraft(t)
	pins := in.Pins
	switch {
	case t.IsFrozen():
		d.keepHomes(prev, changed)
	case t.Sharded:
		d.rankShards(prev, changed, in.Shards)
	case t.PlacesByName():
		d.rankByName(prev, changed)
		pins = d.rankPins(t, pins)
	case prev == nil || prev.Hash != in.Hash:
		d.buildFirst()
	case staysAfresh(prev, t, in, changed):
		d.buildAfresh()
	case !d.inherit(prev, changed):
		d.buildFirst()
	case len(changed) > 0, !in.KeepSlots && (in.Policy.Owner == core.Shared || reopens(prev, t)):
		// A pool with owners skips this case while its nodes are unchanged, because a rebalance could undo the effects of Move.
		if in.Handover != nil && in.Policy.Owner == core.Shared {
			d.handOver(prev, in.Handover)
		}
		d.rebalance(prev)
	}
	if hasFewNodes(t) && len(in.Pins) == 0 && (prev == nil || prev.Pages == nil) {
		p := newPacker(t) // there can be no exceptions
		p.add(d.rows)
		p.finish(t)
		return t, nil
	}
	t.Pages = d.pages()
	if err := placeExceptions(t, prev, pins); err != nil {
		return nil, err
	}
	reusePages(t, prev)
	pack(t)
	return t, nil
}

// reopens reports whether a node of prev is no longer closed in t.
func reopens(prev, t *core.Table) bool {
	for ref := range prev.Roster {
		if prev.Roster[ref].Closed && !t.Roster[ref].Closed {
			return true
		}
	}
	return false
}

func check(in *Input) error {
	if in.Hash.Algo != core.SipHash13 {
		return fmt.Errorf("hash algorithm %d is unknown", in.Hash.Algo)
	}
	if h := in.Policy.Homes; h < 1 || h > core.MaxHomes {
		return fmt.Errorf("invalid number of homes %d: must be 1 to %d", h, core.MaxHomes)
	}
	return nil
}

// slotBits returns the smallest SlotBits that gives each node SlotsPerNode slots, within the limits of a table's size.
func slotBits(nodes int) uint8 {
	return uint8(min(max(bits.Len(uint(max(1, nodes)*SlotsPerNode-1)), core.MinSlotBits), core.MaxSlotBits))
}

// setRing derives the fields Sharded, Ring and Stride of t from its hash and its roster.
func setRing(t *core.Table) {
	t.Sharded = t.Hash == core.ShardHash() || t.IsFrozen()
	if t.PlacesByName() {
		t.Ring = new(sortedByName(t.Roster))
	}
	t.Stride = strides(t.RingLen())
}

// strides returns up to MaxStrides numbers coprime to n, spread between 1 and n-1.
func strides(n int) []uint32 {
	var out []uint32
	for i := range core.MaxStrides {
		s := 1 + i*n/core.MaxStrides
		for s < n && gcd(s, n) != 1 {
			s++
		}
		if (s < n || n == 1) && !slices.Contains(out, uint32(s)) {
			out = append(out, uint32(s))
		}
	}
	return out
}

func gcd(a, b int) int {
	for b != 0 {
		a, b = b, a%b
	}
	return a
}
