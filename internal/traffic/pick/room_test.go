package pick_test

import (
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/pick"
)

func TestRequestOfARoomTriesItsOwnerOrWaits(t *testing.T) {
	for _, c := range []struct {
		name         string
		owner, other []string
		barred       bool
		why          core.Why
		obstacle     core.Obstacle
	}{
		{name: "owner in backoff", owner: []string{"in backoff"}, obstacle: core.OwnerUndecided},
		{name: "owner whose silence may be a pause", owner: []string{"in backoff", "in grace"}, why: core.WhyHome},
		{name: "barred owner", barred: true, obstacle: core.OwnerUndecided},
		{name: "stand-in in backoff", owner: []string{"dead", "in backoff"}, other: []string{"dead"}, why: core.WhyLastResort},
	} {
		t.Run(c.name, func(t *testing.T) {
			policy := owned
			policy.HoldFor = time.Second
			p := pool(t, policy, 1, 1)
			k := key("room")
			o := order(p, k)
			p.Nodes[o[0]].Barred = c.barred
			setState(p, o[0], c.owner...)
			setState(p, o[1], c.other...)
			if c.obstacle != core.NoObstacle {
				refused(t, p, k, &pick.Request{}, c.obstacle)
				return
			}
			begin(t, p, k, &pick.Request{}, o[0], c.why)
		})
	}
}

func TestClientsOfATentativeSlotWaitAndItsConnectionsStay(t *testing.T) {
	p := pool(t, owned, 1, 1)
	k := key("room")
	o := order(p, k)
	hash := pick.HashOf(p, k)
	slots := core.SlotSet{SlotBits: p.Table.SlotBits}
	slots.Add(p.Table.SlotOf(hash))
	p.Tentative = &core.Tentative{Changes: []core.SlotSet{slots}}
	refused(t, p, k, &pick.Request{}, core.OwnerTentative)
	if _, urgency := pick.Stray(p, hash, o[1]); urgency != pick.MoveLater {
		t.Errorf("a connection at the previous owner has the urgency %v, want MoveLater", urgency)
	}
	other := key("another room")
	begin(t, p, other, &pick.Request{}, order(p, other)[0], core.WhyHome)

	p.Tentative = nil
	begin(t, p, k, &pick.Request{}, o[0], core.WhyHome)
	if _, urgency := pick.Stray(p, hash, o[1]); urgency != pick.MovePaced {
		t.Errorf("afterwards, that connection has the urgency %v, want MovePaced", urgency)
	}
}
