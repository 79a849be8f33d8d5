package intent

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"roost/internal/core"
)

// codeOf returns the code of a ChangeError, or "" for any other error.
func codeOf(err error) string {
	var ce *core.ChangeError
	if errors.As(err, &ce) {
		return ce.Code
	}
	return ""
}

// model is a naive reference implementation of Apply.
type model struct {
	cfg    *core.Config
	listed []core.Listing
	pools  map[core.PoolID]*edited
}

type edited struct {
	nodes   map[core.NodeID]core.Node
	weights map[core.NodeID]uint32
	holds   map[core.NodeID]core.Hold
	pins    map[string]core.PinIntent
	homes   uint8
}

// pool returns the configuration of a pool, and its edits.
func (m *model) pool(id core.PoolID) (*core.Pool, *edited) {
	if m.pools[id] == nil {
		m.pools[id] = &edited{map[core.NodeID]core.Node{}, map[core.NodeID]uint32{}, map[core.NodeID]core.Hold{}, map[string]core.PinIntent{}, 0}
	}
	for i := range m.cfg.Pools {
		if m.cfg.Pools[i].ID == id {
			return &m.cfg.Pools[i], m.pools[id]
		}
	}
	return nil, m.pools[id]
}

func (e *edited) value() core.PoolEdits {
	p := core.PoolEdits{Homes: e.homes}
	p.Nodes = slices.Collect(maps.Values(e.nodes))
	if len(e.weights) > 0 {
		p.Weights = maps.Clone(e.weights)
	}
	if len(e.holds) > 0 {
		p.Holds = maps.Clone(e.holds)
	}
	p.Pins = slices.Collect(maps.Values(e.pins))
	slices.SortFunc(p.Nodes, func(a, b core.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
	slices.SortFunc(p.Pins, func(a, b core.PinIntent) int { return strings.Compare(a.Key, b.Key) })
	return p
}

func (m *model) text() string {
	var lines []string
	for id, e := range m.pools {
		if text := fmt.Sprint(e.value()); text != fmt.Sprint(core.PoolEdits{}) {
			lines = append(lines, fmt.Sprint(id, text))
		}
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func textOfEdits(e *core.Edits) string {
	var lines []string
	for id, p := range e.Pools {
		lines = append(lines, fmt.Sprint(id, p))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// isLastAvailable reports whether a node of the pool is the only one that no hold closes.
func isLastAvailable(p *modelPool, id core.NodeID) bool {
	var open []core.NodeID
	for _, n := range p.nodes {
		if n.open() {
			open = append(open, n.ID)
		}
	}
	return len(open) == 1 && open[0] == id
}

// change applies c, and returns the error code if c is refused.
func (m *model) change(c core.Change) string {
	switch c := c.(type) {
	case core.AddNode:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		if slices.Contains(badAddresses, c.Node.Addr) {
			return core.CodeBadChange
		}
		p := modelOf(conf, e.value(), m.listed, 0)
		have, there := e.nodes[c.Node.ID]
		if n := p.node(c.Node.ID); !there && n != nil {
			have = n.Node
			there = true
		}
		if there {
			if have.Addr == c.Node.Addr && have.Weight == c.Node.Weight && have.Zone == c.Node.Zone {
				return ""
			}
			return core.CodeNodeExists
		}
		for _, n := range p.nodes {
			if n.Addr == c.Node.Addr {
				return core.CodeNodeExists
			}
		}
		e.nodes[c.Node.ID] = c.Node
	case core.RemoveNode:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		for _, kinds := range modelSources[1:] {
			for _, kind := range kinds {
				for _, n := range modelList(conf, core.PoolEdits{}, m.listed, kind) {
					if n.ID == c.Node {
						return core.CodeListedElsewhere
					}
				}
			}
		}
		if _, there := e.nodes[c.Node]; !there {
			return core.CodeNoNode
		}
		if isLastAvailable(modelOf(conf, e.value(), m.listed, 0), c.Node) {
			return core.CodeLastNode
		}
		delete(e.nodes, c.Node)
		delete(e.weights, c.Node)
		delete(e.holds, c.Node)
	case core.SetWeight:
		conf, e := m.pool(c.Pool)
		_, set := e.weights[c.Node]
		switch {
		case conf == nil:
			return core.CodeNoPool
		case c.Weight > core.MaxWeight:
			return core.CodeBadChange
		case c.Weight == 0 && set:
			delete(e.weights, c.Node)
		case modelOf(conf, e.value(), m.listed, 0).node(c.Node) == nil:
			return core.CodeNoNode
		case c.Weight > 0:
			e.weights[c.Node] = c.Weight
		}
	case core.SetHold:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		p := modelOf(conf, e.value(), m.listed, 0)
		was := e.holds[c.Node]
		switch {
		case c.Hold.Kind != core.Draining && c.Hold.Kind != core.Down, c.Hold.Kind == core.Down && c.Hold.Deadline > 0, c.Hold.Deadline < 0:
			return core.CodeBadChange
		case p.node(c.Node) == nil:
			return core.CodeNoNode
		case was.Kind == c.Hold.Kind && was.Deadline == c.Hold.Deadline:
		case isLastAvailable(p, c.Node) && !c.Force:
			return core.CodeLastNode
		default:
			e.holds[c.Node] = c.Hold
		}
	case core.LiftHold:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		if _, held := e.holds[c.Node]; !held && modelOf(conf, e.value(), m.listed, 0).node(c.Node) == nil {
			return core.CodeNoNode
		}
		delete(e.holds, c.Node)
	case core.SetPin:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		if c.Pin.Key == "" || (len(c.Pin.Nodes) > 0) == (c.Pin.Homes > 0) || c.Pin.Homes > 64 {
			return core.CodeBadChange
		}
		p := modelOf(conf, e.value(), m.listed, 0)
		for _, id := range c.Pin.Nodes {
			if p.node(id) == nil {
				return core.CodeNoNode
			}
		}
		e.pins[c.Pin.Key] = c.Pin
	case core.RemovePin:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		if _, pinned := e.pins[c.Key]; !pinned {
			for _, pin := range conf.Intent.Pins {
				if pin.Key == c.Key {
					return core.CodeListedElsewhere
				}
			}
			return core.CodeNoPin
		}
		delete(e.pins, c.Key)
	case core.SetHomes:
		conf, e := m.pool(c.Pool)
		if conf == nil {
			return core.CodeNoPool
		}
		if c.Homes > core.MaxHomes {
			return core.CodeBadChange
		}
		e.homes = c.Homes
	}
	return ""
}

func drawChange(t *rapid.T, cfg *core.Config) core.Change {
	pool := cfg.Pools[0].ID // mostly the same pool, so that changes interact
	if rapid.IntRange(0, 9).Draw(t, "elsewhere") == 0 {
		pool = rapid.SampledFrom(append(everyPool, "nosuch")).Draw(t, "pool")
	}
	id := rapid.SampledFrom(everyID).Draw(t, "node")
	kinds := []core.HoldKind{core.Draining, core.Draining, core.Draining, core.Down, core.Down, 0, 3}
	switch rapid.IntRange(0, 9).Draw(t, "change") {
	case 0, 1:
		return core.AddNode{Pool: pool, Node: drawNode(t, "api")}
	case 2:
		return core.RemoveNode{Pool: pool, Node: id}
	case 3:
		return core.SetWeight{Pool: pool, Node: id, Weight: rapid.SampledFrom([]uint32{0, 0, 1, 1000, core.MaxWeight, core.MaxWeight + 1}).Draw(t, "weight")}
	case 4, 5:
		return core.SetHold{Pool: pool, Node: id, Hold: drawHold(t, rapid.SampledFrom(kinds).Draw(t, "kind")), Force: rapid.Bool().Draw(t, "force")}
	case 6:
		return core.LiftHold{Pool: pool, Node: id}
	case 7:
		return core.SetPin{Pool: pool, Pin: drawPin(t, rapid.SampledFrom(append(everyKey, "")).Draw(t, "key"))}
	case 8:
		return core.RemovePin{Pool: pool, Key: rapid.SampledFrom(everyKey).Draw(t, "key")}
	}
	return core.SetHomes{Pool: pool, Homes: rapid.Uint8Range(0, core.MaxHomes+1).Draw(t, "homes")}
}

func TestRandomChangesMatchModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := &model{drawConfig(t), drawListed(t), map[core.PoolID]*edited{}}
		var e *core.Edits
		tables := map[core.PoolID]*core.Table{}
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			switch rapid.IntRange(0, 19).Draw(t, "step") {
			case 0:
				m.cfg = drawConfig(t)
			case 1:
				m.listed = drawListed(t)
			default:
				next := change(t, m, e, drawChange(t, m.cfg))
				if next == e {
					continue
				}
				e = next
			}
			pools, _ := Merge(m.cfg, e, m.listed, nil)
			for i := range pools {
				next, err := build(tables[pools[i].ID], &pools[i])
				if err != nil {
					t.Fatalf("cannot build a table from the merged pool: %v", err)
				}
				tables[pools[i].ID] = next
			}
		}
	})
}

// change applies c with Apply and to the model, and compares the results.
func change(t *rapid.T, m *model, e *core.Edits, c core.Change) *core.Edits {
	before := ""
	was := m.text()
	rev := uint64(0)
	if e != nil {
		before = fmt.Sprint(*e)
		rev = e.Rev
	}
	next, err := Apply(m.cfg, e, m.listed, c)
	if code := m.change(c); codeOf(err) != code {
		t.Fatalf("Apply(%+v) returned the error %v, want code %q", c, err, code)
	}
	if e != nil && fmt.Sprint(*e) != before {
		t.Fatalf("Apply(%+v) modified its input:\nbefore %s\nafter  %s", c, before, fmt.Sprint(*e))
	}
	switch {
	case err != nil:
		if next != nil {
			t.Fatalf("Apply(%+v) returned both an error and edits", c)
		}
		next = e
	case m.text() == was:
		if next != e {
			t.Fatalf("Apply(%+v) returned new edits for a change without effect, want its input", c)
		}
	case next == e || next.Rev != rev+1:
		t.Fatalf("Apply(%+v) returned revision %d, want %d", c, next.Rev, rev+1)
	}
	if next != nil {
		if got, want := textOfEdits(next), m.text(); got != want {
			t.Fatalf("edits after %+v:\n%s\nwant, as in the model:\n%s", c, got, want)
		}
	}
	return next
}

func TestRefusalsIncludeARemedy(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80", "b=10.0.0.2:80")
	cfg.Pools[0].Intent.Pins = []core.PinIntent{{Key: "theirs", Homes: 1}}
	several := *cfg
	several.Pools = append(slices.Clone(cfg.Pools), core.Pool{ID: "web"})
	drained := edits(core.PoolEdits{Holds: map[core.NodeID]core.Hold{"b": {Kind: core.Draining}}})
	alone := edits(core.PoolEdits{Nodes: listing("api", "c=10.0.0.3:80").Nodes})
	node := func(text string) core.Node { return listing("api", text).Nodes[0] }
	heavy := node("a=10.0.0.1:80")
	heavy.Weight = 2000
	zoned := node("a=10.0.0.1:80")
	zoned.Zone = "z"
	for _, c := range []struct {
		cfg        *core.Config
		e          *core.Edits
		change     core.Change
		code, text string
	}{
		{cfg, nil, core.SetHomes{Pool: "x"}, core.CodeNoPool, `there is no pool "x"; to see them: roost pools ls`},
		{cfg, nil, core.RemoveNode{Pool: "fn", Node: "a"}, core.CodeListedElsewhere, `node "a" of pool "fn" is listed by the configuration; remove it there, or disable it: roost nodes down a`},
		{&several, nil, core.RemoveNode{Pool: "fn", Node: "a"}, core.CodeListedElsewhere, `node "a" of pool "fn" is listed by the configuration; remove it there, or disable it: roost nodes down --pool fn a`},
		{cfg, nil, core.RemoveNode{Pool: "fn", Node: "x"}, core.CodeNoNode, `pool "fn" has no node "x"; to see them: roost nodes ls`},
		{onePool(), alone, core.RemoveNode{Pool: "fn", Node: "c"}, core.CodeLastNode, `node "c" is the last available node of pool "fn": without it every request there fails; drain it first, with --force`},
		{cfg, drained, core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Down}}, core.CodeLastNode, `node "a" is the last available node of pool "fn": without it every request there fails; use --force to do it anyway`},
		{cfg, nil, core.SetHold{Pool: "fn", Node: "a"}, core.CodeBadChange, `invalid hold: it must either drain the node or take it down`},
		{cfg, nil, core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Down, Deadline: 1}}, core.CodeBadChange, `cannot take a node down with a deadline: its connections are closed at once; to give them until the deadline: roost nodes drain a`},
		{cfg, nil, core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Draining, Deadline: MaxDeadline + 1}}, core.CodeBadChange, `a drain's deadline must be above zero and at most a year; without one, connections may stay open indefinitely`},
		{cfg, nil, core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Draining, Deadline: -1}}, core.CodeBadChange, `a drain's deadline must be above zero and at most a year; without one, connections may stay open indefinitely`},
		{cfg, nil, core.SetWeight{Pool: "fn", Node: "a", Weight: core.MaxWeight + 1}, core.CodeBadChange, `weight must be at most 1000`},
		{cfg, nil, core.AddNode{Pool: "fn", Node: node("a=10.0.0.9:80")}, core.CodeNodeExists, `node "a" already exists at 10.0.0.1:80, listed by the configuration; use another name, or remove the existing node first`},
		{cfg, nil, core.AddNode{Pool: "fn", Node: heavy}, core.CodeNodeExists, `node "a" already exists with another weight, listed by the configuration; to change the weight: roost nodes weight a WEIGHT`},
		{cfg, nil, core.AddNode{Pool: "fn", Node: zoned}, core.CodeNodeExists, `node "a" already exists with other properties, listed by the configuration; remove the existing node first`},
		{cfg, nil, core.AddNode{Pool: "fn", Node: node("c=10.0.0.1:80")}, core.CodeNodeExists, `address 10.0.0.1:80 is already used by node "a" of pool "fn"; a node can have only one name`},
		{cfg, nil, core.AddNode{Pool: "fn", Node: node("c=169.254.169.254:80")}, core.CodeBadChange, `node "c" cannot be added: address "169.254.169.254:80" is a link-local or metadata address, which could expose credentials`},
		{cfg, nil, core.AddNode{Pool: "fn", Node: node("-=10.0.0.3:80")}, core.CodeBadChange, `node "-" cannot be added: a name must have 1 to 63 characters: letters, digits and, except at the start, - _ .`},
		{cfg, nil, core.AddNode{Pool: "fn"}, core.CodeBadChange, `node "" cannot be added: it has no name`},
		{cfg, nil, core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "k", Nodes: []core.NodeID{"x"}}}, core.CodeNoNode, `pool "fn" has no node "x"; to see them: roost nodes ls`},
		{cfg, nil, core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "k", Nodes: []core.NodeID{"a", "a"}}}, core.CodeBadChange, `key "k" cannot be pinned: node "a" is listed twice`},
		{cfg, nil, core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "k", Homes: 65}}, core.CodeBadChange, `key "k" cannot be pinned: a pin can have at most 64 homes`},
		{cfg, nil, core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "k"}}, core.CodeBadChange, `key "k" cannot be pinned: nodes or a number of homes is required`},
		{cfg, nil, core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "\xff", Homes: 1}}, core.CodeBadChange, `key "\xff" cannot be pinned: the key is not valid UTF-8, so it cannot be stored or displayed`},
		{cfg, nil, core.SetPin{Pool: "fn", Pin: core.PinIntent{Homes: 1}}, core.CodeBadChange, `key "" cannot be pinned: a key must have 1 to 4096 bytes, not 0`},
		{cfg, nil, core.RemovePin{Pool: "fn", Key: "k"}, core.CodeNoPin, `pool "fn" has no pin of key "k"; to see them: roost keys ls`},
		{cfg, nil, core.RemovePin{Pool: "fn", Key: "theirs"}, core.CodeListedElsewhere, `the configuration pins key "theirs" of pool "fn"; remove the pin there, or override it with another: roost keys pin KEY NODE...`},
		{cfg, nil, core.SetHomes{Pool: "fn", Homes: 5}, core.CodeBadChange, `the number of homes must be 1 to 4; to give one key more, pin it: roost keys pin`},
	} {
		next, err := Apply(c.cfg, c.e, nil, c.change)
		if next != nil || codeOf(err) != c.code || err.Error() != c.text {
			t.Errorf("Apply(%+v) returned\n%s %v\nwant\n%s %s", c.change, codeOf(err), err, c.code, c.text)
		}
	}
}

func TestAddingAListedNodeAgainChangesNothing(t *testing.T) {
	dns := listing("dns", "10.0.0.1:80=10.0.0.1:80")
	dns.Nodes[0].Zone = "z1"
	dns.Nodes[0].Weight = 1
	e := edits(core.PoolEdits{Homes: 1})
	if next, err := Apply(onePool(), e, []core.Listing{dns}, core.AddNode{Pool: "fn", Node: dns.Nodes[0]}); err != nil || next != e {
		t.Errorf("Apply(AddNode) with the properties that DNS lists = %+v, %v; want its input", next, err)
	}
}

func TestForcedHoldOnTheLastNodeRaisesTheRevisionOnlyIfItDiffers(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80")
	var e *core.Edits
	for _, c := range []struct {
		hold core.Hold
		rev  uint64
	}{
		{core.Hold{Kind: core.Draining}, 1},
		{core.Hold{Kind: core.Draining}, 1},
		{core.Hold{Kind: core.Draining, Deadline: time.Minute}, 2},
		{core.Hold{Kind: core.Draining}, 3},
		{core.Hold{Kind: core.Down}, 4},
	} {
		var err error
		e, err = Apply(cfg, e, nil, core.SetHold{Pool: "fn", Node: "a", Hold: c.hold, Force: true})
		if err != nil || e.Rev != c.rev {
			t.Fatalf("Apply(SetHold) with %+v = %+v, %v; want revision %d", c.hold, e, err, c.rev)
		}
	}
}

func TestRemovingNodeDropsWeightAndHoldButKeepsPins(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80")
	e := (*core.Edits)(nil)
	for _, c := range []core.Change{
		core.AddNode{Pool: "fn", Node: listing("api", "c=10.0.0.3:80").Nodes[0]},
		core.SetWeight{Pool: "fn", Node: "c", Weight: 5},
		core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "k", Nodes: []core.NodeID{"c"}}},
		core.SetHold{Pool: "fn", Node: "c", Hold: core.Hold{Kind: core.Draining, Cause: "somebody", Deadline: time.Minute}},
	} {
		var err error
		if e, err = Apply(cfg, e, nil, c); err != nil {
			t.Fatal(err)
		}
	}
	if h := e.Pools["fn"].Holds["c"]; h.Cause != "operator" {
		t.Errorf("the stored hold is %+v, want the cause \"operator\"", h)
	}
	e, err := Apply(cfg, e, nil, core.RemoveNode{Pool: "fn", Node: "c"})
	if p := e.Pools["fn"]; err != nil || e.Rev != 5 || len(p.Nodes) > 0 || p.Weights != nil || p.Holds != nil || len(p.Pins) != 1 {
		t.Errorf("Apply(RemoveNode) = %+v, %v; want revision 5 with only the pin left", e, err)
	}
	if e, err = Apply(cfg, e, nil, core.RemovePin{Pool: "fn", Key: "k"}); err != nil || len(e.Pools) > 0 {
		t.Errorf("removing the last edit gave %+v, %v; want no entry for the pool", e, err)
	}
}

func TestApplyDoesNotAliasItsArguments(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80")
	n := listing("api", "c=10.0.0.3:80").Nodes[0]
	n.Sources = []core.Source{{Kind: "file"}}
	n.Holds = []core.Hold{{Kind: core.Down}}
	pin := core.PinIntent{Key: "k", Nodes: []core.NodeID{"a"}}
	e, _ := Apply(cfg, nil, nil, core.AddNode{Pool: "fn", Node: n})
	e, _ = Apply(cfg, e, nil, core.SetPin{Pool: "fn", Pin: pin})
	pin.Nodes[0] = "x"
	withCapacity := edits(core.PoolEdits{Nodes: append(make([]core.Node, 0, 9), e.Pools["fn"].Nodes...)})
	if _, err := Apply(cfg, withCapacity, nil, core.AddNode{Pool: "fn", Node: listing("api", "b=10.0.0.2:80").Nodes[0]}); err != nil || withCapacity.Pools["fn"].Nodes[0].ID != "c" {
		t.Errorf("Apply(AddNode): error %v, input afterwards %+v; want no error, and node c still first", err, withCapacity)
	}
	if p := e.Pools["fn"]; p.Nodes[0].Sources != nil || p.Nodes[0].Holds != nil || p.Pins[0].Nodes[0] != "a" {
		t.Errorf("edits: %+v; want a node without sources or holds, and the pin still on a", p)
	}
}

func TestEditsHaveLimits(t *testing.T) {
	cfg := onePool("a=10.0.0.1:80")
	p := core.PoolEdits{}
	for i := range MaxPins {
		p.Pins = append(p.Pins, core.PinIntent{Key: fmt.Sprintf("k%05d", i), Homes: 1})
	}
	pin := core.SetPin{Pool: "fn", Pin: core.PinIntent{Key: "one more", Homes: 1}}
	if _, err := Apply(cfg, edits(p), nil, pin); codeOf(err) != core.CodeBadChange || err.Error() != `pool "fn" has 10000 pins, which is the limit; use another pool for more` {
		t.Errorf("Apply with one pin too many = %v, want the error about the pin limit", err)
	}
	pin.Pin.Key = "k00007"
	pin.Pin.Homes = 2
	if e, err := Apply(cfg, edits(p), nil, pin); err != nil || len(e.Pools["fn"].Pins) != MaxPins || e.Pools["fn"].Pins[7].Homes != 2 || p.Pins[7].Homes != 1 {
		t.Errorf("replacing a pin at the limit: error %v; want the pin replaced, and the input unchanged", err)
	}

	large := listing("dns")
	for i := range core.MaxNodes - 1 {
		addr := fmt.Sprintf("10.%d.%d.%d:80", 1+i>>16, i>>8&255, i&255)
		large.Nodes = append(large.Nodes, core.Node{ID: core.NodeID(addr), Addr: addr, Weight: core.WeightOne})
	}
	addOne := core.AddNode{Pool: "fn", Node: listing("api", "z=10.9.0.2:80").Nodes[0]}
	if _, err := Apply(cfg, nil, []core.Listing{large}, addOne); codeOf(err) != core.CodeBadChange || err.Error() != `pool "fn" has 65535 nodes, which is the limit; make another pool` {
		t.Errorf("Apply with one node too many = %v, want the error about the node limit", err)
	}

	full := edits(p)
	other := core.PoolEdits{Weights: map[core.NodeID]uint32{}}
	for i := range MaxEdits - MaxPins {
		other.Weights[core.NodeID(fmt.Sprint(i))] = 1
	}
	full.Pools["other"] = other
	add := core.AddNode{Pool: "fn", Node: listing("api", "b=10.0.0.2:80").Nodes[0]}
	if _, err := Apply(cfg, full, nil, add); codeOf(err) != core.CodeBadChange || !strings.HasPrefix(err.Error(), "there are 100000 changes already, which is the limit") {
		t.Errorf("Apply with one edit too many = %v, want the error about the edit limit", err)
	}
	if _, err := Apply(cfg, full, nil, core.RemovePin{Pool: "fn", Key: "k00007"}); err != nil {
		t.Errorf("Apply(RemovePin) at the edit limit = %v, want nil", err)
	}
	if _, err := Apply(cfg, full, nil, core.SetHomes{Pool: "fn", Homes: 1}); err != nil {
		t.Errorf("Apply(SetHomes) at the edit limit = %v, want nil", err)
	}
}

func TestStartingNodeDoesNotReplaceTheLastHealthyOne(t *testing.T) {
	for name, c := range map[string]struct {
		cfg      *core.Config
		starting []core.NodeID
		want     string
	}{
		"the other node is starting": {onePool("a=a:80", "b=b:80"), []core.NodeID{"b"}, core.CodeLastNode},
		"both are starting":          {onePool("a=a:80", "b=b:80"), []core.NodeID{"a", "b"}, ""},
		"the only node is starting":  {onePool("a=a:80"), []core.NodeID{"a"}, core.CodeLastNode},
	} {
		_, err := Apply(c.cfg, nil, nil, core.SetHold{Pool: "fn", Node: "a", Hold: core.Hold{Kind: core.Draining}}, c.starting...)
		if codeOf(err) != c.want {
			t.Errorf("%s: draining a = %v, want the code %q", name, err, c.want)
		}
	}
}

func TestDrainOfTheConfigurationCannotBeLifted(t *testing.T) {
	cfg := onePool("a=a:80")
	cfg.Pools[0].Intent.Nodes[0].Holds = []core.Hold{{Kind: core.Draining, Cause: core.CauseConfiguration}}
	if _, err := Apply(cfg, nil, nil, core.LiftHold{Pool: "fn", Node: "a"}); codeOf(err) != core.CodeListedElsewhere {
		t.Errorf("Apply = %v, want the code %s", err, core.CodeListedElsewhere)
	}
}

func TestAddingANodeAgainWithOtherPropertiesIsRefused(t *testing.T) {
	for _, n := range []core.Node{
		{ID: "a", Addr: "a:80", Weight: core.WeightOne, Host: "other"},
		{ID: "a", Addr: "a:80", Weight: core.WeightOne, Sleeps: true},
	} {
		if _, err := Apply(onePool("a=a:80"), nil, nil, core.AddNode{Pool: "fn", Node: n}); codeOf(err) != core.CodeNodeExists {
			t.Errorf("adding %+v = %v, want the code %s", n, err, core.CodeNodeExists)
		}
	}
}

func TestEditsWithoutEffectCanBeUndone(t *testing.T) {
	for _, c := range []struct {
		before core.PoolEdits
		undo   core.Change
	}{
		{core.PoolEdits{Nodes: []core.Node{{ID: "invalid"}}}, core.RemoveNode{Pool: "fn", Node: "invalid"}},
		{core.PoolEdits{Weights: map[core.NodeID]uint32{"gone": 1}}, core.SetWeight{Pool: "fn", Node: "gone"}},
		{core.PoolEdits{Holds: map[core.NodeID]core.Hold{"gone": {Kind: core.Down}}}, core.LiftHold{Pool: "fn", Node: "gone"}},
	} {
		if e, err := Apply(onePool(), edits(c.before), nil, c.undo); err != nil || len(e.Pools) > 0 {
			t.Errorf("Apply(%#v) = %+v, %v; want no edits", c.undo, e, err)
		}
	}
}

func TestUnixSocketGetsNoPortFromItsPool(t *testing.T) {
	cfg := onePool()
	cfg.Pools[0].Ports = ports{"web": 80}
	e, err := Apply(cfg, nil, nil, core.AddNode{Pool: "fn", Node: core.Node{ID: "a", Addr: "unix:/a", Weight: core.WeightOne}})
	if got, want := mergedPorts(cfg, e, nil), "a unix:/a map[]"; got != want {
		t.Errorf("Apply gives %q, %v; want %q", got, err, want)
	}
}

func TestLastNodeCanBeRemovedAfterAForcedDrain(t *testing.T) {
	e := edits(core.PoolEdits{Nodes: listing("api", "a=a:80").Nodes, Holds: map[core.NodeID]core.Hold{"a": {Kind: core.Draining}}})
	if _, err := Apply(onePool(), e, nil, core.RemoveNode{Pool: "fn", Node: "a"}); err != nil {
		t.Errorf("Apply = %v, want no error", err)
	}
}
