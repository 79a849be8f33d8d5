package listen

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"roost/internal/core"
)

func listeners(addresses ...string) (ls []core.Listener) {
	for i, a := range addresses {
		ls = append(ls, core.Listener{Name: fmt.Sprint("l", i), Address: a})
	}
	return ls
}

func TestPlanMatchesSocketsByAddress(t *testing.T) {
	held := []OpenSocket{{ID: 0, Address: ":80", Name: "l0"}, {ID: 1, Address: ":81", Name: "l1"}, {ID: 2, Address: ":82", Name: "l2"}}
	for _, c := range []struct {
		name   string
		held   []OpenSocket
		want   []core.Listener
		keep   []int
		ids    []core.ListenerID
		retire []int
	}{
		{"a start", nil, listeners(":80", ":81"), []int{-1, -1}, []core.ListenerID{0, 1}, nil},
		{"the same", held, listeners(":80", ":81", ":82"), []int{0, 1, 2}, []core.ListenerID{0, 1, 2}, nil},
		{"renamed and in another order", held, listeners(":82", ":80", ":81"), []int{2, 0, 1}, []core.ListenerID{2, 0, 1}, nil},
		{"one gone, one new", held, listeners(":80", ":90", ":82"), []int{0, -1, 2}, []core.ListenerID{0, 3, 2}, []int{1}},
		{"a retired one is not kept", []OpenSocket{{ID: 0, Address: ":80", Retired: true}}, listeners(":80"), []int{-1}, []core.ListenerID{1}, nil},
		{"different spellings of an address", []OpenSocket{{ID: 0, Address: ":80"}, {ID: 1, Address: "[::1]:81"}}, listeners("[::]:80", "[0::1]:81"), []int{0, 1}, []core.ListenerID{0, 1}, nil},
		{"an id is free again once its socket is forgotten", []OpenSocket{{ID: 1, Address: ":81"}}, listeners(":81", ":90", ":91"), []int{0, -1, -1}, []core.ListenerID{1, 0, 2}, nil},
		{"listeners on port 0 are matched by name", []OpenSocket{{ID: 0, Address: ":0", Name: "l1"}, {ID: 1, Address: ":0", Name: "l0"}}, listeners(":0", ":0", ":0"), []int{1, 0, -1}, []core.ListenerID{1, 0, 2}, nil},
	} {
		p, err := MakePlan(c.held, c.want)
		if err != nil || !slices.Equal(p.Keep, c.keep) || !slices.Equal(p.IDs, c.ids) || !slices.Equal(p.Retire, c.retire) {
			t.Errorf("%s: MakePlan = %+v, %v; want Keep %v, IDs %v, Retire %v", c.name, p, err, c.keep, c.ids, c.retire)
		}
	}
}

func TestAPlanKeepsRetiresAndOpensEachSocketExactlyOnce(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		address := rapid.SampledFrom([]string{":0", ":80", ":81", "10.0.0.1:80", "unix:/x"})
		ids := rapid.SliceOfDistinct(rapid.Uint16Range(0, 9), rapid.ID).Draw(t, "ids")
		var held []OpenSocket
		for _, id := range ids {
			held = append(held, OpenSocket{ID: core.ListenerID(id), Address: address.Draw(t, "held"), Retired: rapid.Bool().Draw(t, "retired")})
		}
		want := listeners(rapid.SliceOfN(address, 0, 6).Draw(t, "want")...)
		p, err := MakePlan(held, want)
		if err != nil {
			t.Fatal(err)
		}
		live := map[core.ListenerID]bool{} // IDs of kept and new sockets
		for i := range want {
			if live[p.IDs[i]] {
				t.Fatalf("MakePlan assigned ID %d twice", p.IDs[i])
			}
			live[p.IDs[i]] = true
			if j := p.Keep[i]; j >= 0 && (held[j].Retired || held[j].Address != want[i].Address || held[j].ID != p.IDs[i]) {
				t.Fatalf("listener %d keeps %+v, want an unretired socket with address %s and ID %d", i, held[j], want[i].Address, p.IDs[i])
			}
		}
		for j, s := range held {
			kept := slices.Contains(p.Keep, j)
			retired := slices.Contains(p.Retire, j)
			if (kept && retired) || (!kept && !retired != s.Retired) {
				t.Fatalf("socket %+v: kept = %v, retired = %v; want exactly one, or neither if it was already retired", s, kept, retired)
			}
			if !kept && live[s.ID] {
				t.Fatalf("MakePlan reused the ID of %+v while that socket is still held", s)
			}
			unmet := slices.ContainsFunc(want, func(l core.Listener) bool {
				return l.Address == s.Address && p.Keep[slices.IndexFunc(want, func(m core.Listener) bool { return m.Name == l.Name })] < 0
			})
			if retired && unmet {
				t.Fatalf("socket %+v is retired although a listener wants its address", s)
			}
		}
	})
}

func TestPlanFailsWithTooManyRetiredSockets(t *testing.T) {
	held := make([]OpenSocket, maxSockets)
	for i := range held {
		held[i] = OpenSocket{ID: core.ListenerID(i), Retired: true}
	}
	if _, err := MakePlan(held, listeners(":80")); err == nil {
		t.Error("MakePlan succeeded with all IDs held by retired sockets, want an error")
	}
}
