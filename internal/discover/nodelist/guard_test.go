package nodelist

import (
	"testing"
	"time"
)

func TestListThatLosesMostNodesNeedsConfirmation(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(s), 0) }
	all := []string{"a", "b", "c"}
	few := []string{"a"}
	other := []string{"b"}
	g := Guard{Accepted: all}
	for i, step := range []struct {
		at        int
		rows      []string
		ownChange bool
		want      bool
	}{
		{0, all, false, true},
		{3, few, false, false},   // needs confirmation
		{6, few, false, false},   // 3 s are not enough
		{7, other, false, false}, // a different list restarts the wait
		{9, few, false, false},
		{13, few, false, false},
		{14, few, false, true}, // unchanged for 5 s
		{17, []string{}, false, false},
		{18, few, false, true},       // the empty list was transient
		{20, []string{}, true, true}, // we deleted the last node ourselves
		{21, all, false, true},
		{22, all[:2], false, true}, // losing a third needs no confirmation
		{23, append(all, "d", "e", "f"), false, true},
		{24, []string{"x"}, true, false}, // we added one, but another writer deleted the rest
		{30, []string{"x"}, false, true},
	} {
		if got := g.Accept(at(step.at), step.rows, step.ownChange); got != step.want {
			t.Errorf("step %d: Accept(%d s, %q, %v) = %v, want %v", i, step.at, step.rows, step.ownChange, got, step.want)
		}
	}
}
