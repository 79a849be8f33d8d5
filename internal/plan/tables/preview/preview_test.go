package preview

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

var update = flag.Bool("update", false, "rewrite the sentences in testdata")

// pool returns a pool with a node for each letter: h is healthy, u is unhealthy on this balancer, d is
// draining, and W has twice the weight.
func pool(t *testing.T, prev *core.Table, owner core.Ownership, nodes string, pins []core.PinIntent) (p core.PoolView) {
	in := place.Input{Pool: "fn", Hash: place.HashFor(""), Policy: core.Policy{Homes: 2, Owner: owner}, Pins: pins}
	for i, kind := range nodes {
		n := core.Node{ID: core.NodeID(rune('a' + i)), Weight: core.WeightOne}
		v := core.NodeView{}
		switch kind {
		case 'u':
			v.Health = core.Unhealthy
		case 'd':
			n.Holds = []core.Hold{{Kind: core.Draining}}
		case 'W':
			n.Weight *= 2
			fallthrough
		default:
			v.EffectiveWeight = n.Weight
		}
		v.AdminState = core.AdminStateOf(n.Holds)
		in.Nodes = append(in.Nodes, n)
		p.Nodes = append(p.Nodes, v)
	}
	var err error
	p.Table, err = place.Build(prev, in)
	if err != nil {
		t.Fatal(err)
	}
	p.Seal()
	return p
}

func TestPreviewTextMatchesGoldenFile(t *testing.T) {
	drain := core.SetHold{Node: "a", Hold: core.Hold{Kind: core.Draining}}
	undrain := core.LiftHold{Node: "a"}
	pin := core.SetPin{Pin: core.PinIntent{Key: "key0", Nodes: []core.NodeID{"a"}}}
	var got strings.Builder
	for _, c := range []struct {
		name, before, after string
		change              core.Change
		keys, each          int
	}{
		{"drain", "hhhhhh", "dhhhhh", drain, 1000, 1},
		{"drain, sampled", "hhhhhhhhhhhh", "dhhhhhhhhhhh", drain, 1000, 1024},
		{"drain, thin sample", "hhhhhhhhhhhh", "dhhhhhhhhhhh", drain, 40, 1024},
		{"drain, no keys", "hhh", "dhh", drain, 0, 0},
		{"drain, one key that is pinned", "hhh", "dhh", drain, 1, 1},
		{"drain beside an unhealthy node", "huh", "duh", drain, 100, 1},
		{"drain beside an unhealthy owner", "huh", "duh", drain, 100, 1},
		{"drain of the last healthy node", "hu", "du", drain, 100, 1},
		{"drain in steps", "hhh", "hhh", drain, 100, 1},
		{"deadline", "hh", "dh", core.SetHold{Node: "a", Hold: core.Hold{Kind: core.Draining, Deadline: time.Second}}, 100, 1},
		{"down", "hh", "dh", core.SetHold{Node: "a", Hold: core.Hold{Kind: core.Down}}, 100, 1},
		{"undrain", "dhh", "hhh", undrain, 100, 1},
		{"undrain of an unhealthy node", "dhh", "uhh", undrain, 100, 1},
		{"weight", "hhh", "Whh", core.SetWeight{Node: "a"}, 100, 1},
		{"others move too", "hhh", "dWh", drain, 100, 1},
		{"pin, sampled", "hhhhhh", "hhhhhh", pin, 100, 1024},
		{"pin to an unhealthy node", "uhh", "uhh", pin, 100, 1},
		{"pin to a draining node", "dhh", "dhh", pin, 100, 1},
		{"unpin what is pinned", "hhhhhh", "hhhhhh", core.RemovePin{Key: "key0"}, 100, 1},
	} {
		trial := Draft{Change: c.change, Edits: &core.Edits{}}
		owner := core.Shared
		var pins []core.PinIntent
		if strings.HasSuffix(c.name, "pinned") {
			pins = append(pins, pin.Pin)
		} else if strings.HasSuffix(c.name, "owner") {
			owner = core.Available
		}
		trial.Before = pool(t, nil, owner, c.before, pins)
		switch c.change.(type) {
		case core.SetPin:
			pins = append(pins, pin.Pin)
		case core.RemovePin:
			pins = nil
		}
		trial.After = pool(t, trial.Before.Table, owner, c.after, pins)
		if strings.HasSuffix(c.name, "steps") {
			trial.Loads = []core.NodeLoad{{ID: "a", Connections: 12000}}
			trial.After.Settings.Moves.Rate = 500
		}
		p := trial.Compare(func(yield func(core.KeyHash, float64) bool) {
			for i := range c.keys {
				yield(trial.After.Table.Hash.Sum(fmt.Append(nil, "key", i)), float64(c.each))
			}
		})
		fmt.Fprintf(&got, "# %s: %d of %d\n%s\n\n", c.name, p.Moved.Keys, p.InUse, strings.Join(p.Lines, "\n"))
	}
	const file = "testdata/sentences.txt"
	if *update {
		os.WriteFile(file, []byte(got.String()), 0o644)
	}
	if want, err := os.ReadFile(file); string(want) != got.String() {
		t.Errorf("the sentences differ from %s (read error: %v); got:\n%s", file, err, &got)
	}
}

func TestTheETagChangesWhenANodeFails(t *testing.T) {
	etag := func(other string) string {
		before := pool(t, nil, core.Shared, "hh"+other, nil)
		return (&Draft{Edits: &core.Edits{Rev: 42}, Before: before, After: pool(t, before.Table, core.Shared, "dh"+other, nil)}).ETag()
	}
	if first := etag("h"); !strings.HasPrefix(first, `"42-`) || first != etag("h") || first == etag("u") {
		t.Errorf("ETag = %s, and %s with a failed node; want a stable tag that starts with revision 42 and changes with the failure", first, etag("u"))
	}
}
