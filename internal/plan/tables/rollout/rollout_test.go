package rollout

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/place"
)

// pool builds tables as a leader does. Each letter is a node, and a capital one is draining. Node z has
// the least possible weight.
type pool struct {
	State
	t       *testing.T
	now     mono.Time
	unused  bool
	readyAt map[core.NodeID]mono.Time
	gains   Gains
}

func newPool(t *testing.T, nodes string) *pool {
	p := &pool{t: t, now: 1e18, readyAt: map[core.NodeID]mono.Time{}}
	p.list(nodes)
	return p
}

func (p *pool) handover() (*place.Handover, mono.Time) {
	return p.Handover(p.table, func(id core.NodeID) mono.Time { return min(p.readyAt[id], p.now) }, p.now)
}

func (p *pool) wait(d time.Duration) { p.now = p.now.Add(d) }

func (p *pool) list(nodes string) {
	in := place.Input{Pool: "p", Hash: place.HashFor("test"), Policy: core.Policy{Homes: 3}}
	for name := range strings.SplitSeq(nodes, "") {
		n := core.Node{ID: core.NodeID(strings.ToLower(name)), Weight: 10 * core.WeightOne}
		if string(n.ID) != name {
			n.Holds = []core.Hold{{Kind: core.Draining}}
		}
		if name == "z" {
			n.Weight = 1
		}
		in.Nodes = append(in.Nodes, n)
	}
	in.Handover, _ = p.handover()
	if in.Handover != nil {
		in.Handover.ReservesNew = true
	}
	t, err := place.Build(p.table, in)
	if err != nil {
		p.t.Fatal(err)
	}
	p.State, p.gains = p.Next(t, !p.unused, p.now)
}

func (p *pool) wantGains(want Gains) {
	p.t.Helper()
	if !maps.Equal(p.gains, want) {
		p.t.Errorf("gains = %v, want %v", p.gains, want)
	}
}

// wantHandover checks the reserved nodes, the vacancies, and the time until the first of them ends.
func (p *pool) wantHandover(reserved, vacant string, dueIn time.Duration, isDue bool) {
	p.t.Helper()
	h, due := p.handover()
	var gotReserved, gotVacant string
	for _, id := range h.Reserved {
		gotReserved += string(id)
	}
	for _, v := range h.Vacancies {
		gotVacant += string(v.Node)
	}
	if due != 0 {
		due -= p.now
	}
	if gotReserved != reserved || gotVacant != vacant || time.Duration(due) != dueIn || p.IsDue(h) != isDue {
		p.t.Errorf("reserved %q, vacant %q, due in %v, IsDue %v; want %q, %q, %v, %v",
			gotReserved, gotVacant, time.Duration(due), p.IsDue(h), reserved, vacant, dueIn, isDue)
	}
}

func (p *pool) wantNewcomers(want string) {
	p.t.Helper()
	got := slices.DeleteFunc(strings.Split("abcdefghij", ""), func(id string) bool { return !p.IsNewcomer(core.NodeID(id)) })
	if strings.Join(got, "") != want {
		p.t.Errorf("newcomers = %v, want %q", got, want)
	}
}

func TestNewcomerInheritsFromANodeThatLeavesWhileItWaits(t *testing.T) {
	p := newPool(t, "abc")
	p.list("abcd")
	p.wantGains(nil)
	if !p.IsWaiting("d") || p.IsWaiting("a") {
		t.Errorf("waiting nodes = %v, want d", p.waiting)
	}
	p.wait(2 * time.Second)
	p.list("abcde")
	p.wantHandover("de", "", time.Second, false)
	p.list("Abcde")
	p.wantGains(Gains{"d": true})
	p.wantHandover("e", "", 3*time.Second, false)
}

func TestSlowReplacementDoesNotDelayTheNextNode(t *testing.T) {
	p := newPool(t, "abc")
	for _, step := range [][2]string{{"abcd", "bcd"}, {"bcde", "cde"}} {
		p.list(step[0])
		p.wait(3 * time.Second)
		p.list(step[0])
		p.wantGains(Gains{core.NodeID(step[0][3:]): false})
		p.wait(40 * time.Second)
		p.list(step[1])
	}
}

func TestReservationBeginsWhenTheNodeIsReady(t *testing.T) {
	p := newPool(t, "abc")
	p.readyAt["d"] = p.now.Add(time.Minute)
	p.readyAt["e"] = p.now.Add(59 * time.Second)
	p.list("abcde")
	p.wait(time.Minute)
	p.wantHandover("ed", "", 2*time.Second, false)
	p.wait(2 * time.Second)
	p.wantHandover("d", "", time.Second, true)
}

func TestReservationOfANodeThatIsNeverReadyEnds(t *testing.T) {
	p := newPool(t, "abc")
	p.readyAt["d"] = p.now.Add(time.Hour)
	p.list("abcd")
	p.wait(10*time.Minute + time.Second)
	p.wantHandover("d", "", 2*time.Second, false)
}

func TestNodeWithoutAClaimToSlotsDoesNotWait(t *testing.T) {
	p := newPool(t, "abc")
	p.list("abcDz")
	p.wantHandover("", "", 0, false)
}

func TestVacancyReturnsOnlyToItsOwnNode(t *testing.T) {
	p := newPool(t, "abc")
	p.list("Abc")
	p.wantHandover("", "a", 0, false)
	p.list("bc")
	p.wait(time.Minute)
	p.list("bcd")
	p.wantGains(nil)
	p.wantHandover("d", "a", 3*time.Second, false)
	p.list("abcd")
	p.wantGains(Gains{"a": true})
	p.wantHandover("d", "", 3*time.Second, false)
}

func TestVacancyEnds(t *testing.T) {
	p := newPool(t, "abc")
	p.list("bc")
	p.wait(time.Minute)
	p.wantHandover("", "a", 9*time.Minute, false)
	p.wait(9 * time.Minute)
	p.wantHandover("", "", 0, true)
	p.State = p.Expire(p.now)
	p.wantHandover("", "", 0, false)
	p.list("abc")
	p.wantGains(nil)
}

func TestNewcomerAdoptsFromAtMostTwoLeavers(t *testing.T) {
	p := newPool(t, "abcde")
	p.list("abcdef")
	p.list("cdef")
	p.wantNewcomers("f")
	p.list("def")
	p.wantNewcomers("")
	p.wait(10 * time.Minute)
	p.list("def")
	p.wantNewcomers("f")
	p.wait(110 * time.Minute)
	p.list("def")
	p.wantNewcomers("")
}

func TestNextRolloutForgetsTheLastOne(t *testing.T) {
	p := newPool(t, "abc")
	p.list("abcd")
	p.wait(time.Second)
	p.list("def")
	p.wantNewcomers("def")
	p.wait(2 * time.Minute)
	p.list("defg")
	p.wait(time.Second)
	p.list("efg")
	p.wantNewcomers("g")
	p.list("ef")
	p.wantNewcomers("")
}

func TestNodesOfAnUnusedPoolAreNoNewcomers(t *testing.T) {
	p := newPool(t, "abc")
	p.unused = true
	p.list("abcd")
	p.wantNewcomers("")
}

func TestHistoryAppliesOnlyToItsOwnTables(t *testing.T) {
	p := newPool(t, "abc")
	first := p.table
	p.list("abcd")
	for _, prev := range []*core.Table{nil, first} {
		if h, _ := p.Handover(prev, nil, p.now); h != nil || p.IsDue(h) {
			t.Errorf("Handover for another table = %+v, want nil", h)
		}
	}
	for name, change := range map[string]func(*core.Table){
		"hash":  func(t *core.Table) { t.Hash = place.HashFor("other") },
		"slots": func(t *core.Table) { t.SlotBits-- },
		"owner": func(t *core.Table) { t.Policy.Owner = core.Available },
	} {
		other := *p.table
		change(&other)
		if s, _ := p.Next(&other, true, p.now); s.IsWaiting("d") {
			t.Errorf("node d still waits after a change of %s", name)
		}
	}
}

func TestNewcomerThatHasItsSessionsAdoptsMoreOnlyInARollout(t *testing.T) {
	replaced := []string{"abc", "abce"}
	added := []string{"abcde"}
	for name, c := range map[string]struct {
		lists    []string      // that follow "abcd"
		after    time.Duration // from the last list until node a drains
		sessions int           // of each newcomer; the others have 100
		want     string
	}{
		"scale-in after a replacement":      {replaced, 70 * time.Second, 100, ""},
		"the same, with few sessions":       {replaced, 70 * time.Second, 30, "e"},
		"quick rollout that stops first":    {replaced, 10 * time.Second, 100, "e"},
		"slow rollout, one node at a time":  {added, 5 * time.Minute, 100, "e"},
		"slow rollout, all new nodes first": {[]string{"abcdef"}, time.Hour, 100, "ef"},
		"scale-in long after a scale-out":   {added, time.Hour, 100, ""},
		"the same, with an empty node":      {added, time.Hour, 0, "e"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newPool(t, "abcd")
			for _, list := range c.lists {
				p.list(list)
			}
			p.wait(c.after)
			p.list("A" + c.lists[len(c.lists)-1][1:])
			p.State = p.Settle(func(within time.Duration) map[core.NodeID]int {
				if within != c.after {
					t.Errorf("sessions are counted for %v, want the %v since the join", within, c.after)
				}
				return map[core.NodeID]int{"a": 100, "b": 100, "c": 100, "d": 100, "e": c.sessions, "f": c.sessions}
			}, p.now)
			p.wantNewcomers(c.want)
		})
	}
}
