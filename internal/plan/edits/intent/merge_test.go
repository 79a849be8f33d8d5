package intent

import (
	"fmt"
	"math"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"roost/internal/core"
	"roost/internal/plan/tables/place"
)

func TestMergeMatchesModelAndYieldsBuildableTables(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cfg := drawConfig(t)
		e := drawEdits(t)
		listed := drawListed(t)
		now := rapid.Int64Range(0, 20).Draw(t, "now")
		before := fmt.Sprint(cfg, e, listed)
		pools, notes := Merge(cfg, e, listed, overdueAt(now))
		if after := fmt.Sprint(cfg, e, listed); after != before {
			t.Fatalf("Merge modified its input:\nbefore %s\nafter  %s", before, after)
		}
		if len(pools) != len(cfg.Pools) {
			t.Fatalf("Merge returned %d pools, want %d", len(pools), len(cfg.Pools))
		}
		for i := range pools {
			conf, got := &cfg.Pools[i], textOf(&pools[i])
			if want := modelOf(conf, e.Pools[conf.ID], listed, now).text(); got != want {
				t.Errorf("merged pool %s:\n%s\nwant, as in the model:\n%s\nnotes: %q", conf.ID, got, want, notes[conf.ID])
			}
			if _, err := build(nil, &pools[i]); err != nil {
				t.Errorf("cannot build a table from the merged pool: %v", err)
			}
		}
	})
}

func build(prev *core.Table, p *core.Pool) (*core.Table, error) {
	return place.Build(prev, place.Input{Pool: p.ID, Hash: place.HashFor("test"), Policy: p.Intent.Policy, Nodes: p.Intent.Nodes, Pins: p.Intent.Pins})
}

func TestMergeIsOrderIndependent(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cfg := drawConfig(t)
		e := drawEdits(t)
		listed := drawListed(t)
		// The same source may list a name twice, in one listing or in two.
		if len(listed) > 0 {
			l := listed[0]
			l.Nodes = append(drawNodes(t, "dns"), drawNodes(t, "dns")...)
			listed = append(listed, l)
		}
		pools, notes := Merge(cfg, e, listed, overdueAt(7))

		rnd := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		mixed := *cfg
		mixed.Pools = slices.Clone(cfg.Pools)
		for i := range mixed.Pools {
			in := &mixed.Pools[i].Intent
			in.Nodes, in.Pins = shuffled(rnd, in.Nodes), shuffled(rnd, in.Pins)
		}
		other := &core.Edits{Pools: map[core.PoolID]core.PoolEdits{}}
		for id, p := range e.Pools {
			p.Nodes, p.Pins = shuffled(rnd, p.Nodes), shuffled(rnd, p.Pins)
			other.Pools[id] = p
		}
		listed = shuffled(rnd, listed)
		for i := range listed {
			listed[i].Nodes = shuffled(rnd, listed[i].Nodes)
		}
		again, shuffledNotes := Merge(&mixed, other, listed, overdueAt(7))
		for i := range pools {
			if untouched := reflect.DeepEqual(again[i], mixed.Pools[i]); !untouched && !reflect.DeepEqual(pools[i], again[i]) {
				t.Errorf("the merged pool depends on the input order:\n%+v\nafter shuffling:\n%+v", pools[i], again[i])
			}
		}
		if !reflect.DeepEqual(notes, shuffledNotes) {
			t.Errorf("the notes depend on the input order:\n%q\nafter shuffling:\n%q", notes, shuffledNotes)
		}
	})
}

func shuffled[T any](rnd *rand.Rand, list []T) []T {
	list = slices.Clone(list)
	rnd.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	return list
}

// onePool returns a configuration with one pool. Nodes are given as ID=ADDRESS.
func onePool(nodes ...string) *core.Config {
	cfg := &core.Config{Pools: []core.Pool{{ID: "fn", Intent: core.Intent{Policy: core.Policy{Homes: 2, WalkFloor: 4}}}}}
	for _, n := range listing("file", nodes...).Nodes {
		n.Sources = []core.Source{{Kind: "file"}}
		cfg.Pools[0].Intent.Nodes = append(cfg.Pools[0].Intent.Nodes, n)
	}
	return cfg
}

func listing(kind string, nodes ...string) core.Listing {
	l := core.Listing{Source: core.Source{Kind: kind}, Pool: "fn"}
	for _, text := range nodes {
		id, addr, _ := strings.Cut(text, "=")
		l.Nodes = append(l.Nodes, core.Node{ID: core.NodeID(id), Addr: addr, Weight: core.WeightOne})
	}
	return l
}

func edits(p core.PoolEdits) *core.Edits {
	return &core.Edits{Rev: 1, Pools: map[core.PoolID]core.PoolEdits{"fn": p}}
}

func TestNotesExplainIgnoredEntries(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80", "b=10.0.0.2:80")
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "k", Homes: 1}}
	e := edits(core.PoolEdits{
		Nodes: []core.Node{
			{ID: "a", Addr: "10.0.0.9:80", Weight: 1000},
			{ID: "bad name", Addr: "10.0.0.3:80", Weight: 1000},
			{ID: "c", Addr: "169.254.169.254:80", Weight: 1000},
			{ID: "d", Addr: "10.0.0.4:80"},
			{ID: "e", Addr: "10.0.0.5:80", Weight: 1000, Zone: "my zone"},
		},
		Weights: map[core.NodeID]uint32{"gone": 1000, "b": core.MaxWeight + 1},
		Holds:   map[core.NodeID]core.Hold{"gone": {Kind: core.Down}, "b": {Kind: 9}},
		Pins: []core.PinIntent{{Key: "k", Nodes: []core.NodeID{"gone"}}, {Key: "l", Nodes: []core.NodeID{"gone", "a"}},
			{Key: "m", Homes: 1, Nodes: []core.NodeID{"a"}}, {Key: strings.Repeat("x", 5000), Homes: 1}},
		Homes: 9,
	})
	pools, notes := Merge(cfg, e, []core.Listing{listing("lb_nodes", "10.0.0.2:80=10.0.0.2:80"), listing("agent", "b=10.0.0.22:80"), listing("consul", "b=nowhere")}, nil)
	want := []string{
		`node "bad name" from the API is left out: a name must have 1 to 63 characters: letters, digits and, except at the start, - _ .`,
		`node "c" from the API is left out: address "169.254.169.254:80" is a link-local or metadata address, which could expose credentials`,
		`node "d" from the API is left out: weight is 0 thousandths; must be 1 to 1000000`,
		`node "e" from the API is left out: zone "my zone" is not a valid name: use 1 to 63 letters, digits and, except at the start, - _ .`,
		`node "b" from consul is left out: address "nowhere" does not end with a port, as in 10.0.0.11:8080`,
		`node "a" is at 10.0.0.9:80 according to the API; the configuration lists it at 10.0.0.1:80, which is ignored`,
		`node "10.0.0.2:80" from the table lb_nodes is left out: its address 10.0.0.2:80 is already used by node "b" from the configuration`,
		`node "b" is at 10.0.0.2:80 according to the configuration; its agent lists it at 10.0.0.22:80, which is ignored`,
		`a weight for node "b" is left out: 1000001 thousandths; must be 1 to 1000000`,
		`a weight for node "gone" is not applied: the node is not in the pool now`,
		`a hold on node "b" is left out: its kind is neither drain nor down`,
		`a hold on node "gone" is not applied: the node is not in the pool now`,
		`the pin of key "k" is not applied: none of its nodes is in the pool now`,
		`the pin of key "l" skips 1 of its nodes, which are not in the pool now, such as "gone"`,
		`the pin of key "m" is left out: set either nodes or a number of homes, not both`,
		`the pin of key "` + strings.Repeat("x", 80) + `"... is left out: a key must have 1 to 4096 bytes, not 5000`,
		`9 homes were requested, but the maximum is 4; using the configured 2`,
	}
	if got := notes["fn"]; !slices.Equal(got, want) {
		t.Errorf("notes\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	if p := pools[0].Intent.Pins; len(p) != 2 || p[0].Homes != 1 {
		t.Errorf("pins: %+v; want 2, with the configured pin of k in place of the edit that cannot apply", p)
	}
}

func TestStrongestSourceWins(t *testing.T) {
	kinds := []string{"api", "file", "lb_nodes", "agent", "dns", "other"}
	for i, stronger := range kinds {
		for _, weaker := range kinds[i+1:] {
			cfg := onePool()
			e := &core.Edits{}
			var listed []core.Listing
			for _, l := range []core.Listing{listing(weaker, "x=10.0.0.1:80", "same=10.0.0.2:80"), listing(stronger, "y=10.0.0.1:80", "same=10.0.0.3:80")} {
				switch l.Source.Kind {
				case "api":
					e = edits(core.PoolEdits{Nodes: l.Nodes})
				case "file":
					for _, n := range l.Nodes {
						n.Sources = []core.Source{l.Source}
						cfg.Pools[0].Intent.Nodes = append(cfg.Pools[0].Intent.Nodes, n)
					}
				default:
					listed = append(listed, l)
				}
			}
			pools, notes := Merge(cfg, e, listed, nil)
			var got []string
			for _, n := range pools[0].Intent.Nodes {
				got = append(got, fmt.Sprint(n.ID, n.Addr, len(n.Sources), n.Sources[0].Kind))
			}
			slices.Sort(got)
			want := []string{"same10.0.0.3:802" + stronger, "y10.0.0.1:801" + stronger}
			if len(got) != 2 || strings.ReplaceAll(strings.Join(got, ","), " ", "") != strings.Join(want, ",") {
				t.Errorf("%s over %s: nodes %v, want %v", stronger, weaker, got, want)
			}
			if len(notes["fn"]) != 2 {
				t.Errorf("%s over %s: notes %q, want 2", stronger, weaker, notes["fn"])
			}
		}
	}
}

func TestDrainBecomesDownAtItsDeadline(t *testing.T) {
	hold := core.Hold{Kind: core.Draining, Cause: "operator", Since: core.Stamp{Wall: uint64(time.Hour)}, Deadline: time.Minute}
	for now, want := range map[int64]core.HoldKind{
		0:                                  core.Draining,
		int64(time.Hour + time.Minute - 1): core.Draining,
		int64(time.Hour + time.Minute):     core.Down,
		math.MaxInt64:                      core.Down,
	} {
		pools, _ := Merge(onePool("a=10.0.0.1:80"), edits(core.PoolEdits{Holds: map[core.NodeID]core.Hold{"a": hold}}), nil, overdueAt(now))
		got := pools[0].Intent.Nodes[0].Holds
		if len(got) != 1 || got[0].Kind != want || got[0].Since != hold.Since || got[0].Deadline != hold.Deadline {
			t.Errorf("holds at %v: %+v, want one of kind %d with the original times", time.Duration(now), got, want)
		}
	}
}

func TestHoldsOfOtherCausesStayBesideTheOperators(t *testing.T) {
	agent := listing("agent", "a=10.0.0.1:80")
	agent.Nodes[0].Holds = []core.Hold{{Kind: core.Draining, Cause: "agent", Deadline: 1}}
	e := edits(core.PoolEdits{Holds: map[core.NodeID]core.Hold{"a": {Kind: core.Down, Cause: "operator"}}})
	pools, _ := Merge(onePool("a=10.0.0.1:80"), e, []core.Listing{agent}, nil)
	if h := pools[0].Intent.Nodes[0].Holds; len(h) != 2 || h[0].Cause != "operator" || h[1].Cause != "agent" {
		t.Errorf("holds: %+v, want the operator's and then the agent's", h)
	}
	Merge(onePool(), nil, []core.Listing{agent}, overdueAt(2))
	if h := agent.Nodes[0].Holds; len(h) != 1 || h[0].Kind != core.Draining {
		t.Errorf("Merge changed the holds in its input to %+v, want the one drain", h)
	}
	pools, _ = Merge(onePool("a=10.0.0.1:80"), nil, []core.Listing{agent}, nil)
	if h := pools[0].Intent.Nodes[0].Holds; len(h) != 1 || h[0].Cause != "agent" {
		t.Errorf("holds without edits: %+v, want only the agent's", h)
	}
}

func TestSourceIsListedOnce(t *testing.T) {
	l := listing("agent", "a=10.0.0.1:80", "a=10.0.0.1:80")
	l.Source.From = "m1"
	l.Source.Rev = 7
	older := l
	other := l
	older.Source.Rev = 6
	other.Source.From = "m2"
	pools, notes := Merge(onePool(), nil, []core.Listing{older, other, l}, nil)
	want := []core.Source{{Kind: "agent", From: "m1", Rev: 7}, {Kind: "agent", From: "m2", Rev: 7}}
	if n := pools[0].Intent.Nodes; len(n) != 1 || !slices.Equal(n[0].Sources, want) || len(notes) > 0 {
		t.Errorf("nodes %+v, notes %q; want one node with the sources %+v, and no notes", n, notes, want)
	}
}

func TestPoolWithoutEditsMatchesConfiguration(t *testing.T) {
	cfg := onePool("b=10.0.0.2:80", "a=10.0.0.1:80")
	pools, notes := Merge(cfg, edits(core.PoolEdits{}), []core.Listing{{Pool: "other", Nodes: listing("dns", "c=10.0.0.3:80").Nodes}}, nil)
	if len(notes) > 0 || &pools[0].Intent.Nodes[0] != &cfg.Pools[0].Intent.Nodes[0] {
		t.Errorf("Merge = %+v, notes %q; want the configuration's own node slice, and no notes", pools, notes)
	}
}

func TestMoreNodesThanAPoolCanHoldAreLeftOutWithTheWeakestFirst(t *testing.T) {
	l := listing("dns")
	for i := range core.MaxNodes {
		addr := fmt.Sprintf("10.%d.%d.%d:80", 1+i>>16, i>>8&255, i&255)
		l.Nodes = append(l.Nodes, core.Node{ID: core.NodeID(addr), Addr: addr, Weight: core.WeightOne})
	}
	pools, notes := Merge(onePool("a=10.0.0.1:80"), edits(core.PoolEdits{Nodes: listing("api", "z=10.0.0.2:80").Nodes}), []core.Listing{l}, nil)
	nodes := pools[0].Intent.Nodes
	if len(nodes) != core.MaxNodes || nodes[0].ID != "z" || nodes[1].ID != "a" || !slices.Equal(notes["fn"], []string{"2 nodes are left out: a pool has at most 65535"}) {
		t.Errorf("%d nodes, notes %q; want %d starting with z and a, and a note that 2 are left out", len(nodes), notes, core.MaxNodes)
	}
}

func TestNotesAreLimited(t *testing.T) {
	l := listing("lb_nodes")
	for i := range 1000 {
		l.Nodes = append(l.Nodes, core.Node{ID: "x", Addr: fmt.Sprint(i), Weight: core.WeightOne})
	}
	_, notes := Merge(onePool(), nil, []core.Listing{l}, nil)
	if n := notes["fn"]; len(n) != maxNotes+1 || n[maxNotes] != "and 950 more" {
		t.Errorf("%d notes, the last one %q; want %d, ending with \"and 950 more\"", len(n), n[len(n)-1], maxNotes+1)
	}
}

func TestAddressesMustBeCanonical(t *testing.T) {
	for addr, want := range map[string]bool{
		"10.0.0.1:80": true, "a:1": true, "a.b-c_d.e:65535": true, "[2001:db8::1]:80": true, "127.0.0.1:80": true, "localhost:80": true, "unix:/a": true,
		"": false, ":80": false, "a": false, "a:": false, "a:0": false, "a:65536": false, "a:+1": false, "a:080": false, "A:80": false, "a b:80": false,
		"2001:db8::1:80": false, "[2001:DB8::1]:80": false, "[2001:db8:0::1]:80": false, "[10.0.0.1]:80": false, "[::ffff:10.0.0.1]:80": false,
		"[2001:db8::1:80": false, "[[2001:db8::1]]:80": false, "0.0.0.0:80": false, "[::]:80": false, "224.0.0.1:80": false, "255.255.255.255:80": false,
		"169.254.1.1:80": false, "[fe80::1%eth0]:80": false, "[fd00:ec2::254]:80": false, "unix:": false, "unix:a": false, "unix:/a/../b": false,
		"unix:/a\n": false, "unix:/" + strings.Repeat("a", 107): false, strings.Repeat("a", 254) + ":80": false, "http://a:80": false, "a\x00:80": false,
	} {
		if why := addressProblem(addr, false); (why == "") != want {
			t.Errorf("addressProblem(%q) = %q, want valid = %t", addr, why, want)
		}
	}
	for _, addr := range []string{"169.254.1.1:80", "[fe80::1%eth0]:80"} {
		if why := addressProblem(addr, true); why != "" {
			t.Errorf("addressProblem(%q) = %q with link-local addresses allowed, want no problem", addr, why)
		}
	}
}

func TestPeerConfiguredNodesAreValidated(t *testing.T) {
	good, bad := core.Node{ID: "a", Addr: "10.0.0.1:80", Weight: core.WeightOne}, core.Node{ID: "b", Addr: "10.0.0.2:80"} // a later version might allow a node without a weight
	cfg := &core.Config{Pools: []core.Pool{{ID: "fn", Intent: core.Intent{Nodes: []core.Node{good}}}}}
	pools, notes := Merge(cfg, nil, []core.Listing{{Source: core.Source{Kind: "file", From: "lb2"}, Pool: "fn", Nodes: []core.Node{bad}}}, nil)
	if n := pools[0].Intent.Nodes; len(n) != 1 || n[0].ID != "a" || len(notes["fn"]) != 1 {
		t.Errorf("nodes %+v, notes %q; want only a, and one note about the peer's invalid node", n, notes)
	}
}

func TestOverriddenValuesComeFromStrongestSource(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80", "b=10.0.0.2:80", "c=10.0.0.3:80")
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "j", Homes: 1}, {Key: "k", Homes: 1}, {Key: "l", Homes: 1}}
	cfg.Pools = append(cfg.Pools, core.Pool{ID: "other"})
	table := listing("lb_nodes", "a=10.0.0.1:80", "d=10.0.0.4:80")
	table.Nodes[0].Weight = 7
	table.Nodes[1].Weight = 8
	added := listing("api", "c=10.0.0.3:80", "e=10.0.0.5:80", "f=10.0.0.6:80").Nodes // the file lists the first, too
	added[0].Weight = 3
	e := edits(core.PoolEdits{Nodes: added, Weights: map[core.NodeID]uint32{"a": 500, "b": core.WeightOne, "d": 500, "f": 500, "gone": 500}, Homes: 3,
		Pins: []core.PinIntent{{Key: "k", Homes: 2}, {Key: "l", Homes: 1}, {Key: "m", Homes: 1}}})
	want := map[core.PoolID]Overridden{"fn": {Weights: map[core.NodeID]uint32{"a": core.WeightOne, "c": core.WeightOne, "d": 8, "f": core.WeightOne}, Homes: 2, Pins: 1}}
	if got := FindOverridden(cfg, e, []core.Listing{table}); !reflect.DeepEqual(got, want) {
		t.Errorf("FindOverridden = %+v\nwant %+v", got, want)
	}
	if got := FindOverridden(cfg, nil, nil); len(got) > 0 {
		t.Errorf("FindOverridden without edits = %+v, want none", got)
	}
}

// Each balancer queries its sources itself, so one balancer's listing may be old.
func TestLatestListingDeterminesNodeAddress(t *testing.T) {
	from := func(balancer core.MemberID, rev uint64, nodes ...string) core.Listing {
		l := listing("srv:api.internal", nodes...)
		l.Source.From = balancer
		l.Source.Rev = rev
		return l
	}
	cfg := &core.Config{Pools: []core.Pool{{ID: "fn"}}}
	for _, listed := range [][]core.Listing{
		{from("lb1", 5, "a=10.0.0.1:80", "gone=10.0.0.3:80"), from("lb2", 9, "a=10.0.0.2:80")},
		{from("lb2", 5, "a=10.0.0.1:80", "gone=10.0.0.3:80"), from("lb1", 9, "a=10.0.0.2:80")},
	} {
		pools, _ := Merge(cfg, nil, listed, nil)
		if n := pools[0].Intent.Nodes; len(n) != 2 || n[0].Addr != "10.0.0.2:80" || n[1].ID != "gone" { // probes will find that "gone" is dead
			t.Errorf("nodes: %+v; want a at 10.0.0.2:80, and gone", n)
		}
	}
}

// A start must not fail because a source lists nothing yet.
func TestPinsWaitForNodesThatASourceMayList(t *testing.T) {
	pins := []core.PinIntent{{Key: "big", Nodes: []core.NodeID{"10.0.0.9:80"}}, {Key: "two", Homes: 2}}
	for _, pool := range []core.Pool{{Sources: []core.NodeSource{{Scheme: "docker", Name: "app"}}}, {Service: "shop"}} {
		pool.ID = "fn"
		pool.Intent.Pins = pins
		cfg := &core.Config{Pools: []core.Pool{pool}}
		pools, notes := Merge(cfg, nil, nil, nil)
		if got := pools[0].Intent.Pins; len(got) != 1 || got[0].Key != "two" || len(notes["fn"]) != 1 {
			t.Errorf("pool %+v before any listing: pins %+v, notes %q; want only the pin of two, and one note", pool, got, notes)
		}
		pools, _ = Merge(cfg, nil, []core.Listing{listing("docker:app", "10.0.0.9:80=10.0.0.9:80")}, nil)
		if len(pools[0].Intent.Pins) != 2 {
			t.Errorf("pins once the node is listed: %+v, want both", pools[0].Intent.Pins)
		}
	}
}

// overdueAt compares deadlines with a time in Unix nanoseconds.
func overdueAt(now int64) Overdue {
	return func(h core.Hold) bool {
		at, _ := h.CutAt()
		return now >= at
	}
}

func TestOnlyEditsThatChangeAValueAreReportedAsOverrides(t *testing.T) {
	cfg := onePool("a=a:80")
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "k", Homes: 1}}
	for name, c := range map[string]struct {
		edits core.PoolEdits
		want  bool
	}{
		"other homes":               {core.PoolEdits{Homes: 3}, true},
		"the same homes":            {core.PoolEdits{Homes: 2}, false},
		"invalid homes":             {core.PoolEdits{Homes: core.MaxHomes + 1}, false},
		"another pin":               {core.PoolEdits{Pins: []core.PinIntent{{Key: "k", Homes: 2}}}, true},
		"the same pin":              {core.PoolEdits{Pins: []core.PinIntent{{Key: "k", Homes: 1}}}, false},
		"added with another weight": {core.PoolEdits{Nodes: []core.Node{{ID: "a", Addr: "a:80", Weight: 1}}}, true},
	} {
		if got, ok := FindOverridden(cfg, edits(c.edits), nil)["fn"]; ok != c.want {
			t.Errorf("%s: FindOverridden = %+v; want an override: %v", name, got, c.want)
		}
	}
}

func TestNodeOfTwoBalancersKeepsItsLabelAndHasEachHoldOnce(t *testing.T) {
	older := listing("file", "a=a:80")
	older.Nodes[0].Holds = []core.Hold{{Kind: core.Draining, Cause: core.CauseConfiguration}}
	newer := listing("file", "a=a:80")
	newer.Source.From = "lb2"
	newer.Nodes[0].Holds = older.Nodes[0].Holds
	newer.Nodes[0].Label = "web-1"
	pools, _ := Merge(onePool(), nil, []core.Listing{older, newer}, nil)
	if n := pools[0].Intent.Nodes[0]; n.Label != "web-1" || len(n.Holds) != 1 {
		t.Errorf("Merge gives %+v, want the label web-1 and one hold", n)
	}
}

func TestSecondPinOfAKeyIsLeftOutWithANote(t *testing.T) {
	pools, notes := Merge(onePool(), edits(core.PoolEdits{Pins: []core.PinIntent{{Key: "k", Homes: 1}, {Key: "k", Homes: 2}}}), nil, nil)
	if pins := pools[0].Intent.Pins; len(pins) != 1 || !strings.Contains(fmt.Sprint(notes), `a second pin of key "k"`) {
		t.Errorf("Merge gives the pins %v and the notes %q, want one of each", pins, notes)
	}
}

func TestLinkLocalNodeNeedsTheConfigurationOrItsConsent(t *testing.T) {
	for allowed, want := range map[bool]int{false: 2, true: 3} {
		cfg := onePool("configured=169.254.1.1:80")
		ofPeer := listing("file", "in-a-peers-file=169.254.1.3:80")
		cfg.Pools[0].Settings.AllowLinkLocal = allowed
		pools, _ := Merge(cfg, nil, []core.Listing{ofPeer, listing("consul", "listed=169.254.1.2:80")}, nil)
		if nodes := pools[0].Intent.Nodes; len(nodes) != want || nodes[0].ID != "configured" {
			t.Errorf("with AllowLinkLocal = %v, Merge gives %+v; want %d nodes, including the configured one", allowed, nodes, want)
		}
	}
}

func TestInvalidWeightOfASourceIsNoOverrideByTheOperator(t *testing.T) {
	invalid := listing("lb_nodes", "b=b:80")
	invalid.Nodes[0].Weight = 0
	other := edits(core.PoolEdits{Nodes: listing("api", "c=c:80").Nodes})
	if got := FindOverridden(onePool("a=a:80"), other, []core.Listing{invalid, listing("consul", "b=b:80")}); len(got) > 0 {
		t.Errorf("FindOverridden = %+v, want none", got)
	}
}

func TestPinByCommandThatOverridesTheFileIsNotedForStoredData(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80", "d=10.0.0.4:80", "e=10.0.0.5:80")
	cfg.Pools[0].Intent.Shards = []core.NodeID{"a"}
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "acme", Nodes: []core.NodeID{"e"}}}
	for node, want := range map[core.NodeID]string{"d": `key "acme" goes to node d, because its pin by command overrides the configuration's pin to e`, "e": ""} {
		_, notes := Merge(cfg, edits(core.PoolEdits{Pins: []core.PinIntent{{Key: "acme", Nodes: []core.NodeID{node}}}}), nil, nil)
		if got := strings.Join(notes["fn"], "\n"); !strings.HasPrefix(got, want) || (want == "") != (got == "") {
			t.Errorf("with a pin to %s by command, the notes are %q, want %q", node, got, want)
		}
	}
}

func TestOnlyRoutedAddressesOfAShardAreDisputed(t *testing.T) {
	type ports = map[string]uint16
	for name, c := range map[string]struct {
		routed   string
		addr     string
		ports    ports
		disputed bool
	}{
		"same entry":                 {"web", "10.0.0.1:9", ports{"admin": 9, "web": 80}, false},
		"another host":               {"web", "10.0.0.2:9", ports{"admin": 9, "web": 80}, true},
		"another routed port":        {"web", "10.0.0.1:9", ports{"admin": 9, "web": 81}, true},
		"another port without use":   {"web", "10.0.0.1:8", ports{"admin": 8, "web": 80}, false},
		"another routed main port":   {"", "10.0.0.1:8", ports{"admin": 8, "web": 80}, true},
		"a port that one file lacks": {"web", "10.0.0.1:9", ports{"admin": 9}, false},
	} {
		cfg := onePool("a=10.0.0.1:9")
		pool := &cfg.Pools[0]
		pool.Intent.Shards = []core.NodeID{"a"}
		pool.Intent.Nodes[0].Ports = ports{"admin": 9, "web": 80}
		pool.RoutedPorts = []string{c.routed}
		ofPeer := listing("file", "a="+c.addr)
		ofPeer.Source.From = "lb2"
		ofPeer.Nodes[0].Ports = c.ports
		pools, notes := Merge(cfg, nil, []core.Listing{ofPeer}, nil)
		if addr := pools[0].Intent.Nodes[0].Addr; (addr == "") != c.disputed {
			t.Errorf("%s: the shard has the address %q and the notes %q, want it disputed: %t", name, addr, notes, c.disputed)
		}
	}
}

func TestShardIsDisputedAlthoughItsFirstAgentLacksTheRoutedPort(t *testing.T) {
	for secondPort, wantDisputed := range map[uint16]bool{80: false, 81: true} {
		cfg := onePool()
		cfg.Pools[0].Intent.Shards = []core.NodeID{"a"}
		cfg.Pools[0].RoutedPorts = []string{"web"}
		var agents []core.Listing
		for i, ports := range []map[string]uint16{{"api": 9}, {"web": 80}, {"web": secondPort}} {
			l := listing("agent", "a=10.0.0.1:9")
			l.Source.From = core.MemberID(fmt.Sprint("host", i))
			l.Nodes[0].Ports = ports
			agents = append(agents, l)
		}
		pools, notes := Merge(cfg, nil, agents, nil)
		if addr := pools[0].Intent.Nodes[0].Addr; (addr == "") != wantDisputed {
			t.Errorf("with the ports 80 and %d, the shard has the address %q and the notes %q, want it disputed: %t", secondPort, addr, notes, wantDisputed)
		}
	}
}
