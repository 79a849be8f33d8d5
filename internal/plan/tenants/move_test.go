package tenants

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/core"
)

// play runs a Move of the tenant x against one balancer, and returns its lines, its copies and its last step.
func play(own Own, m *Move, copyFails bool) (events string, last Step) {
	var all []string
	for i := 0; i < 20; i++ {
		place := own.PlaceOf("x")
		switch last = m.Next(View{Place: place, IsAgreed: true, IsQuiet: place.IsHeld}, fmt.Sprint("u", i)); {
		case last == Append:
			own.Add(Line{[]byte("x"), m.Node(), m.Hold}, 0)
			all = append(all, fmt.Sprintf("%s,%s", m.Node(), m.Hold))
		case last == Copy && copyFails:
			m.GiveUp()
		case last == Copy:
			all = append(all, "copy")
			m.Copied()
		default:
			return strings.Join(all, " "), last
		}
	}
	return strings.Join(all, " "), Wait
}

func TestStepsOfAMove(t *testing.T) {
	const old = "hold-r.1"
	for name, c := range map[string]struct {
		lines     string
		move      Move
		copyFails bool
		events    string
		last      Step
	}{
		"a move":           {lines: "x,a", move: Move{To: "b"}, events: "held,hold-u0.1 copy b,hold-u0.1", last: Done},
		"a removal":        {lines: "x,a", move: Move{To: core.RemovedNode}, events: "held,hold-u0.1 copy removed,hold-u0.1", last: Done},
		"a failed copy":    {lines: "x,a", move: Move{To: "b"}, copyFails: true, events: "held,hold-u0.1 a,hold-u0.1", last: CalledOff},
		"nothing to do":    {lines: "x,b", move: Move{To: "b"}, last: Done},
		"an unknown name":  {lines: "y,a", move: Move{To: "b"}, last: Unknown},
		"a hold by a line": {lines: "x,a x,held", move: Move{To: "b"}, last: HeldByOther},

		"a crash before the hold": {lines: "x,a", move: Move{To: "b", Journal: Journal{Hold: old}},
			events: "held,hold-r.u0 copy b,hold-r.u0", last: Done},
		"a crash during the copy": {lines: "x,a x,held," + old, move: Move{To: "b", Journal: Journal{Hold: old}},
			events: "copy b," + old, last: Done},
		"a crash before the last line": {lines: "x,a x,held," + old, move: Move{To: "b", Journal: Journal{old, "b"}},
			events: "b," + old, last: Done},
		"a crash before the line that calls it off": {lines: "x,a x,held," + old, move: Move{To: "b", Journal: Journal{old, "a"}},
			events: "a," + old + " held,hold-u1.1 copy b,hold-u1.1", last: Done},
		"a crash, after which a line has ended the hold": {lines: "x,a x,held," + old + " x,a," + old, move: Move{To: "b", Journal: Journal{old, "b"}},
			events: "held,hold-u0.1 copy b,hold-u0.1", last: Done},
		"a crash, after which the tenant was removed": {lines: "x,a x,held x,removed", move: Move{To: "b", Journal: Journal{Hold: old}}, last: Unknown},
	} {
		if events, last := play(listOf(c.lines), &c.move, c.copyFails); events != c.events || last != c.last {
			t.Errorf("%s: the events are %q, and the last step is %d; want %q and %d", name, events, last, c.events, c.last)
		}
	}
}

func TestMoveHoldsNoTenantWhileTheBalancersDisagree(t *testing.T) {
	m := Move{To: "b"}
	if step := m.Next(View{Place: Place{Node: "a"}}, "u"); step != Wait || m.Hold != "" {
		t.Errorf("the step is %d with the hold %q, want Wait without a hold", step, m.Hold)
	}
}
