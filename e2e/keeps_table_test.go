package e2e

import (
	"fmt"
	"slices"
	"sync"
	"testing"
)

// keepsTable is the table of docs/guide/keys.md: the effect of each event on the keys of each kind of pool. The column for sessions
// applies both to Roost's own cookie and to a cookie that the application sets.
var keepsTable = []struct {
	event                                 keepsEvent
	cache, sessions, conversations, rooms keepsOutcome
}{
	// event, cache, sessions, conversations, rooms
	{burstOf60, leavesForLoad, stays, onlyBusyKeyLeaves, stays},
	{hotKey, leavesForLoad, stays, onlyBusyKeyLeaves, stays},
	{fullNodes, leavesForLoad, stays, staysUntilFull, stays},
	{nodeAdded, newNodeTakesShare, newNodeGetsNewKeys, newNodeGetsNewKeys, newNodeGetsNewKeys},
	{nodeAddedWhenNeeded, newNodeTakesShare, newNodeGetsNewKeys, newNodeGetsNewKeys, groupsEvenOut},
	{nodeDrained, movesOnce, stays, movesOnce, movesOnce},
	{drainUntilIdle, movesOnce, movesOnce, movesOnce, movesOnce},
	{drainDeadline, movesOnce, movesOnce, movesOnce, movesOnce},
	{nodeKilled, movesOnce, movesOnce, movesOnce, movesOnce},
	{fullNodeKilled, usesOtherNodes, movesOnce, usesOtherNodes, movesOnce},
	{nodeReturns, movesAndReturns, movesOnce, movesOnce, movesAndReturns},
	{nodeRestartsUnused, stays, stays, stays, stays},
	{checksFailBriefly, movesAndReturns, stays, movesOnce, stays},
	{sessionsGet500, stays, stays, stays, stays},
	{reloaded, stays, stays, stays, stays},
	{upgraded, stays, stays, stays, stays},
	{balancersRestarted, stays, stays, stays, stays},
	{balancersKilled, stays, stays, stays, stays},
}

// The balancers are real processes, because neither an upgrade nor the engine's sockets work in virtual time.
func TestKeepsTable(t *testing.T) {
	t.Parallel()
	roostBinary(t)
	var sizes sync.WaitGroup
	defer sizes.Wait()
	for _, balancers := range []int{1, 3} {
		sizes.Go(func() {
			t.Run(fmt.Sprint("balancers=", balancers), func(t *testing.T) { runKeepsTable(t, balancers) })
		})
	}
}

// runKeepsTable gives each event its own balancers. Events mostly wait for timers, so more of them overlap than -parallel would allow.
func runKeepsTable(t *testing.T, balancers int) {
	running := make(chan struct{}, 4)
	var events sync.WaitGroup
	defer events.Wait()
	for _, row := range keepsTable {
		if row.event.needsPeers && balancers == 1 {
			continue
		}
		want := map[string]keepsOutcome{"cache": row.cache, "sessions": row.sessions, "conversations": row.conversations, "rooms": row.rooms}
		running <- struct{}{}
		events.Go(func() {
			defer func() { <-running }()
			t.Run(row.event.name, func(t *testing.T) {
				s := newKeepsSite(t, balancers, row.event.settings)
				row.event.run(s)
				s.finish()
				for _, p := range s.pools {
					t.Run(p.name, func(t *testing.T) { p.check(t, want[p.keeps]) })
				}
			})
		})
	}
}

var (
	stays = keepsOutcome{text: "every key stays on its node", all: pathStays}

	leavesForLoad = keepsOutcome{text: "the busy key also uses other nodes",
		some: func(v *keepsVisitor, path []string) bool { return v.busy && !pathStays(v, path) }}

	onlyBusyKeyLeaves = keepsOutcome{text: "the busy key begins on its node, and all others stay",
		all: func(v *keepsVisitor, path []string) bool { return (v.busy && path[0] == v.node) || pathStays(v, path) }}

	staysUntilFull = keepsOutcome{text: "the busy key begins on its node, and leaves when that is full",
		some: func(v *keepsVisitor, path []string) bool { return v.busy && path[0] == v.node && len(path) > 1 }}

	newNodeTakesShare = keepsOutcome{text: "some keys move to the new node, and the others stay", newKeysOn: addedNode,
		all:  func(v *keepsVisitor, path []string) bool { return pathStays(v, path) || pathIs(path, addedNode) },
		some: func(_ *keepsVisitor, path []string) bool { return pathIs(path, addedNode) }}

	// A rebalance fills every node that is below its share, not only the new one.
	groupsEvenOut = keepsOutcome{text: "whole groups move from nodes above their share to nodes below it, such as the new one", newKeysOn: addedNode,
		all: func(v *keepsVisitor, path []string) bool {
			above := func(node string) bool { return v.pool.countOn(node)*len(v.pool.site.nodes) > len(v.pool.visitors) }
			return pathStays(v, path) || (len(path) == 1 && above(v.node) && !above(path[0]))
		},
		some: newNodeTakesShare.some}

	newNodeGetsNewKeys = keepsOutcome{text: "every key stays, and the new node gets new keys", newKeysOn: addedNode, all: pathStays}

	movesOnce = keepsOutcome{text: "each key of " + leavingNode + " moves to one other node, and the others stay",
		all: func(v *keepsVisitor, path []string) bool {
			if v.node != leavingNode {
				return pathStays(v, path)
			}
			return len(path) == 1 && path[0] != leavingNode
		}}

	usesOtherNodes = keepsOutcome{text: "any node but " + leavingNode + " serves the key",
		all: func(_ *keepsVisitor, path []string) bool { return !slices.Contains(path, leavingNode) }}

	movesAndReturns = keepsOutcome{text: "each key of " + leavingNode + " moves to one other node and back, and the others stay",
		all: func(v *keepsVisitor, path []string) bool {
			if v.node != leavingNode {
				return pathStays(v, path)
			}
			return len(path) == 2 && path[1] == leavingNode
		}}
)

func pathStays(v *keepsVisitor, path []string) bool { return pathIs(path, v.node) }
