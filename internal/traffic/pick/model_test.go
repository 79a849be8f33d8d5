package pick_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// model is a simple, slow implementation of Begin for requests with a key, written from its documentation.
// earlier lists the nodes of the earlier attempts, and via is the path of the last one.
func model(p *core.PoolView, k *core.Key, earlier []core.NodeRef, via *core.RelayPath) (core.NodeRef, core.Why, core.Obstacle) {
	w := p.Table.Walk(p.Table.Hash.Sum(k.Bytes))
	var all, homes []core.NodeRef
	for ref, home := w.Next(); ref != core.NoNode; ref, home = w.Next() {
		if home {
			homes = append(homes, ref)
		}
		if !slices.Contains(all, ref) {
			all = append(all, ref)
		}
	}
	keep := func(from []core.NodeRef, is func(core.NodeRef) bool) (out []core.NodeRef) {
		for _, ref := range from {
			if is(ref) {
				out = append(out, ref)
			}
		}
		return out
	}
	in := func(ref core.NodeRef) float64 { return float64(p.Nodes[ref].Live.InFlight.Load()) }
	hard := func(ref core.NodeRef, weight uint32) bool {
		return p.Settings.MaxInFlight > 0 && in(ref) >= math.Ceil(float64(p.Settings.MaxInFlight)*float64(weight)/1000)
	}
	tried := func(ref core.NodeRef) bool { return slices.Contains(earlier, ref) }
	open := keep(all, func(r core.NodeRef) bool { return !p.Table.Roster[r].Closed && p.Table.Roster[r].Weight > 0 })

	if p.Table.Policy.Owner != core.Shared {
		owners := keep(open, func(r core.NodeRef) bool { return !p.Liveness.IsDead(r) })
		why := core.WhySuccessor
		if len(owners) == 0 {
			owners = open
			why = core.WhyLastResort
		} else if slices.Contains(homes, owners[0]) {
			why = core.WhyNextHome
			if owners[0] == homes[0] {
				why = core.WhyHome
			}
		}
		if len(earlier) > 0 && why != core.WhyLastResort {
			why = core.WhyRetry
		}
		if len(owners) == 0 {
			return core.NoNode, 0, core.PoolEmpty
		}
		n := &p.Nodes[owners[0]]
		again := tried(owners[0]) && via == n.Via // over the same path
		inBackoff := n.Via == nil && n.Live.BackoffUntil.Load() > now
		switch {
		case (again || inBackoff) && p.Table.Policy.HoldFor > 0 && !p.Liveness.IsDead(owners[0]):
			return core.NoNode, 0, core.OwnerUndecided
		case again:
			return core.NoNode, 0, core.OwnerUnreachable
		case hard(owners[0], p.Table.Roster[owners[0]].Weight):
			return core.NoNode, 0, core.PoolFull
		}
		return owners[0], why, core.NoObstacle
	}

	taking := keep(all, func(r core.NodeRef) bool { return p.Nodes[r].EffectiveWeight > 0 && !p.Liveness.IsDead(r) })
	panics := len(taking) == 0
	if panics {
		taking = open
	}
	hasNewPath := func(r core.NodeRef) bool {
		last := len(earlier) > 0 && earlier[len(earlier)-1] == r
		return via != p.Nodes[r].Via && (last || via == nil)
	}
	fresh := keep(taking, func(r core.NodeRef) bool { return !tried(r) || (!panics && hasNewPath(r)) })
	inBackoff := keep(fresh, func(r core.NodeRef) bool {
		return !panics && p.Nodes[r].Via == nil && p.Nodes[r].Live.BackoffUntil.Load() > now
	})
	fresh = keep(fresh, func(r core.NodeRef) bool { return !slices.Contains(inBackoff, r) })
	room := keep(fresh, func(r core.NodeRef) bool { return !hard(r, p.Table.Roster[r].Weight) })
	relays := keep(open, func(r core.NodeRef) bool {
		n := &p.Nodes[r]
		return n.Via != nil && n.EffectiveWeight == 0 && !p.Liveness.IsDead(r) && (!tried(r) || hasNewPath(r)) && !hard(r, p.Table.Roster[r].Weight)
	})
	if len(relays) > 0 && (panics || len(fresh) == 0) {
		if len(earlier) > 0 {
			return relays[0], core.WhyRetry, core.NoObstacle
		}
		return relays[0], core.WhySuccessor, core.NoObstacle
	}
	switch {
	case len(room) == 0 && len(fresh) > 0:
		return core.NoNode, 0, core.PoolFull
	case len(room) == 0 && len(inBackoff) > 0:
		if inBackoff = keep(inBackoff, func(r core.NodeRef) bool { return !hard(r, p.Table.Roster[r].Weight) }); len(inBackoff) == 0 {
			return core.NoNode, 0, core.PoolFull
		}
		return inBackoff[0], core.WhyLastResort, core.NoObstacle
	case len(room) == 0 && len(taking) > 0:
		return core.NoNode, 0, core.AllNodesTried
	case len(room) == 0:
		return core.NoNode, 0, core.PoolEmpty
	case panics:
		return room[0], core.WhyLastResort, core.NoObstacle
	}

	a := float64(p.Live.InFlight.Load()+1) / (float64(p.EffectiveWeight) / 1000)
	below := func(r core.NodeRef) bool {
		n := &p.Nodes[r]
		limit := math.Ceil(float64(n.EffectiveWeight) / 1000 * max(float64(p.Table.Policy.WalkFloor), 1.5*a, a+5*math.Sqrt(a)))
		if pressure := n.Live.Pressure(now); pressure > 0 {
			limit = math.Floor(limit * (1 - pressure))
		}
		return in(r) < limit
	}
	admitted := func(r core.NodeRef) bool {
		return float64(uint32(p.Table.Hash.Sum(k.Bytes)))/(1<<32) < float64(p.Nodes[r].EffectiveWeight)/float64(p.Table.Roster[r].Weight)
	}
	if !slices.ContainsFunc(room, admitted) {
		admitted = func(core.NodeRef) bool { return true }
	}
	first := slices.IndexFunc(room, func(r core.NodeRef) bool { return admitted(r) && below(r) })
	var ref core.NodeRef
	why := core.WhyLeast
	if first < 0 {
		ref = slices.MinFunc(room, func(x, y core.NodeRef) int {
			busy := func(r core.NodeRef) float64 {
				n := &p.Nodes[r]
				return (in(r)+1)/max(1, float64(n.EffectiveWeight)*(1-n.Live.Pressure(now))) - 1/float64(p.Table.Roster[r].Weight)
			}
			if busy(x) < busy(y) {
				return -1
			}
			if busy(x) > busy(y) {
				return 1
			}
			return 0
		})
	} else {
		ref = room[first]
		crowded := slices.ContainsFunc(homes, func(r core.NodeRef) bool {
			return slices.Contains(fresh, r) && (!slices.Contains(room, r) || (admitted(r) && !below(r)))
		})
		switch {
		case !slices.Contains(homes, ref) && crowded:
			why = core.WhySpill
		case !slices.Contains(homes, ref):
			why = core.WhySuccessor
		case ref == homes[0]:
			why = core.WhyHome
		default:
			why = core.WhyNextHome
		}
	}
	if len(earlier) > 0 {
		why = core.WhyRetry
	}
	return ref, why, core.NoObstacle
}

func TestBeginAgreesWithModel(t *testing.T) {
	seen := map[string]int{}
	for seed := range sized[uint64](25, 100) {
		rnd := rand.New(rand.NewPCG(seed, 4))
		ways := rand.New(rand.NewPCG(seed, 5))
		policy := core.Policy{Homes: uint8(1 + rnd.IntN(4)), WalkFloor: uint32(rnd.IntN(6))}
		if rnd.IntN(4) == 0 {
			policy.Owner = core.Available
			policy.HoldFor = time.Duration(ways.IntN(2)) * time.Second
		}
		var weights []int
		for range 1 + rnd.IntN(14) {
			weights = append(weights, 1+rnd.IntN(3))
		}
		if seed%5 == 0 { // in small pools, often no node admits a key
			weights = weights[:min(len(weights), 3)]
		}
		p := pool(t, policy, weights...)
		table := *p.Table
		table.Roster = slices.Clone(table.Roster)
		p.Table = &table
		p.Settings.MaxInFlight = rnd.IntN(3) * 4
		busy := 1 + rnd.IntN(12)
		ill := rnd.IntN(3)
		for i := range p.Nodes {
			ref := core.NodeRef(i)
			load(p, ref, int64(rnd.IntN(busy)))
			n := &p.Nodes[i]
			if ways.IntN(4) == 0 {
				n.Via = &core.RelayPath{Member: "lb2"}
			}
			if rnd.IntN(4) == 0 {
				n.Live.Report(core.Load{Has: true, Pressure: uint16(rnd.Uint32())}, mono.Time(now-rnd.Int64N(30e9)))
			}
			switch r := rnd.IntN(10) - 3*ill; {
			case r < 0 && rnd.IntN(2) == 0:
				kill(p, ref)
			case r < 0:
				out(p, ref)
			case r == 0:
				n.Live.BackoffUntil.Store(now + 1)
			case r == 1:
				table.Roster[i].Closed = true
				out(p, ref)
			case r == 2:
				n.EffectiveWeight /= 2
			}
		}
		p.Seal()
		for i := range 50 {
			k := key(fmt.Sprint(i))
			var tried pick.Request
			var via *core.RelayPath
			if ways.IntN(2) == 0 {
				via = p.Nodes[ways.IntN(len(p.Nodes))].Via
			}
			earlier := make([]core.NodeRef, rnd.IntN(4))
			for i := range earlier {
				earlier[i] = core.NodeRef(rnd.IntN(len(p.Nodes)))
				tried.History.Add(earlier[i], via)
			}
			node, why, obstacle := model(p, k, earlier, via)
			a, got := pick.Begin(p, k, &tried, rnd.Uint64(), now)
			if got != obstacle || (got == core.NoObstacle && (a.Node != node || a.Why != why)) {
				t.Fatalf("seed %d, key %d: Begin = node %d, %v, refusal %v; want node %d, %v, refusal %v as in the model", seed, i, a.Node, a.Why, got, node, why, obstacle)
			}
			seen[a.Why.String()+" "+got.String()]++
			if got == core.NoObstacle && rnd.IntN(3) > 0 {
				pick.Release(&a)
			}
		}
	}
	t.Log(seen)
	if testing.Short() {
		return // the rarest kinds need all seeds
	}
	for _, why := range []string{"home none", "next_home none", "successor none", "spill none", "least none", "retry none",
		"panic none", "none pool_full", "none all_tried", "none owner_unreachable", "none owner_in_doubt"} {
		if seen[why] == 0 {
			t.Errorf("no random case produced the reason and refusal %q, want every kind covered", why)
		}
	}
}
