package sim

import (
	"fmt"
	"slices"

	"roost/internal/core"
	"roost/internal/plan/tenants"
)

// moveCommand models the runs of 'roost tenants move' and 'remove' for one tenant on one machine. They crash and get signals,
// their scripts fail, and a person on call ends their holds, so that moves from two machines overlap.
type moveCommand struct {
	journal tenants.Journal // on the disk
	run     *tenants.Move   // nil between runs
	survey  *survey         // the question in progress, or nil
	// copiesUnder is the name of the hold under which the script has begun. It is "" unless the script runs.
	copiesUnder string
}

// survey is one question about a tenant to all balancers. Anything may happen between two answers.
type survey struct {
	view     tenants.View
	version  int
	answered map[*listBalancer]bool
}

// operateByCommand takes the next step on one of the operators' machines. A new question goes to balancer b.
func (h *moveHistory) operateByCommand(t *movingTenant, b *listBalancer) {
	c := pickOne(h, t.commands)
	switch n := h.rnd.IntN(100); {
	case n < 2 && h.placeOf(t).IsHeld:
		h.note("the person on call ends the hold of %s", t.name)
		h.append(t, h.placeOf(t).Node, h.placeOf(t).Hold)
	case n < 10 && h.placeOf(t).Node == "":
		h.giveNode(t)
	case c.run == nil && n < 30:
		h.startCommand(c)
	case c.run == nil:
	case n < 4:
		h.note("a command for %s crashes", t.name)
		*c = moveCommand{journal: c.journal}
	case c.copiesUnder != "":
		h.runScript(t, c)
	case n < 5:
		c.run.GiveUp()
	default:
		h.askForView(t, c, b)
	}
}

func (h *moveHistory) startCommand(c *moveCommand) {
	c.run = &tenants.Move{To: pickOne(h, h.view.Nodes).ID, Journal: c.journal}
	if h.rnd.IntN(8) == 0 {
		c.run.To = core.RemovedNode
	}
}

// runScript may end the script. Its copy has all of the tenant's data only if the hold under which it began still applies.
func (h *moveHistory) runScript(t *movingTenant, c *moveCommand) {
	switch n := h.rnd.IntN(20); {
	case n == 0:
		c.run.GiveUp()
	case n < 4:
		if h.placeOf(t).Hold == c.copiesUnder && t.copies != nil {
			t.copies = append(t.copies, c.run.To)
		}
		c.run.Copied()
	default:
		return
	}
	c.copiesUnder = ""
}

// askForView gets the answers of some balancers. Once it has all, the command takes its next step.
func (h *moveHistory) askForView(t *movingTenant, c *moveCommand, b *listBalancer) {
	if c.survey == nil {
		if !b.isUp() || b.side != 0 {
			return
		}
		own := h.own(b.latest())
		view := tenants.View{Place: own.PlaceOf(t.name), IsAgreed: true, IsQuiet: true}
		c.survey = &survey{view: view, version: own.Last(t.name).Version, answered: map[*listBalancer]bool{}}
		h.answer(t, c.survey, b)
	}
	for _, other := range h.balancers {
		if other.isForgotten || c.survey.answered[other] {
			continue
		}
		if h.rnd.IntN(8) == 0 {
			return
		}
		h.answer(t, c.survey, other)
	}
	view := c.survey.view
	c.survey = nil
	h.takeStep(t, c, view)
}

func (h *moveHistory) answer(t *movingTenant, s *survey, b *listBalancer) {
	s.answered[b] = true
	if !b.isUp() || b.side != 0 {
		s.view.IsAgreed = false
		s.view.IsQuiet = false
		return
	}
	h.poll(b, b.latest())
	own := h.own(b.latest())
	isDisputed := slices.ContainsFunc(h.balancers, func(other *listBalancer) bool {
		peer := b.latest().peers[other.name]
		return peer != nil && peer.Disputes(own, t.name)
	})
	agrees := own.PlaceOf(t.name) == s.view.Place && own.Last(t.name).Version == s.version && !isDisputed
	s.view.IsAgreed = s.view.IsAgreed && agrees
	s.view.IsQuiet = h.confirmsHold(t, b, s.version) && s.view.IsQuiet
}

func (h *moveHistory) takeStep(t *movingTenant, c *moveCommand, view tenants.View) {
	h.holds++
	switch step := c.run.Next(view, fmt.Sprint(h.holds)); step {
	case tenants.Wait:
	case tenants.Append:
		h.appendByCommand(t, c)
	case tenants.Copy:
		h.note("a script for %s begins under %s", t.name, c.run.Hold)
		c.copiesUnder = c.run.Hold
		if h.placeOf(t).Hold == c.run.Hold {
			h.beginCopy(t)
		}
	default:
		c.journal = c.run.Journal
		c.run = nil
	}
}

func (h *moveHistory) appendByCommand(t *movingTenant, c *moveCommand) {
	c.journal = c.run.Journal
	if h.rnd.IntN(20) == 0 {
		h.note("a command for %s crashes before it appends its line", t.name)
		c.run = nil
		return
	}
	before := h.placeOf(t)
	h.append(t, c.journal.Node(), c.journal.Hold)
	switch after := h.placeOf(t); {
	case after.Node == before.Node:
	case after.Node == "":
		h.removals++
	default:
		h.byCommand++
	}
}
