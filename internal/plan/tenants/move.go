package tenants

import (
	"strings"

	"roost/internal/core"
)

// A Move decides the steps of the commands that move or remove a tenant:
//
//  1. Once all balancers agree on the tenant's place, and no other hold applies, append a hold with a new name.
//  2. Once all of them have that hold and nothing of the tenant open, copy the data.
//  3. Append the line that ends the hold: with the new node if the copy has succeeded, and otherwise with the old one.
//  4. Wait until all balancers have that line.
//
// The caller stores the Journal before it appends a line. So the end of a hold is decided only once, and after a crash, a Move
// with that Journal appends the same line again. It never appends a hold again, because a line may have ended that hold
// meanwhile, and a balancer that lags could confirm the first for the second. It appends one with a new name instead, and goes
// on with whichever of its holds applies. Their names are "hold-RUN.ATTEMPT", with the same RUN.
type Move struct {
	To core.NodeID // or core.RemovedNode
	Journal

	appended   Journal // as of the last step Append; empty before the first
	hasBegun   bool    // this Move has waited in step 2, so an End in the Journal is its own
	isGivingUp bool
}

// Journal is what a Move must remember across a crash. It is empty if no hold is open.
type Journal struct {
	Hold string      `json:"hold"`
	End  core.NodeID `json:"end,omitempty"` // the node in the line that ends the hold, once that is decided
}

// View is what the balancers report about a tenant.
type View struct {
	Place         // on the balancer that was asked
	IsAgreed bool // all balancers have that place
	IsQuiet  bool // all balancers hold the tenant, and have nothing of it open
}

// Step is the next action of a Move.
type Step uint8

// The steps. The last four end the Move.
const (
	Wait        Step = iota // get a new View. The caller limits the time, and then calls GiveUp or stops.
	Append                  // store the Journal, and append the line for it
	Copy                    // copy the data from View.Node, and call Copied or GiveUp
	Done                    // the tenant is on Move.To, or is removed
	CalledOff               // the hold has ended, and the tenant is not on Move.To
	HeldByOther             // another hold applies
	Unknown                 // the tenant has no node
)

// Node returns the second column of the line that the step Append appends. The third is Hold.
func (j Journal) Node() core.NodeID {
	if j.End == "" {
		return core.HeldNode
	}
	return j.End
}

// Copied ends the hold with the new node. Call it only after the step Copy.
func (m *Move) Copied() { m.End = m.To }

// GiveUp makes the Move end its hold with the old node, unless the end is decided.
func (m *Move) GiveUp() { m.isGivingUp = true }

// Next returns the next step. unique must be letters or digits that no other call has had.
func (m *Move) Next(v View, unique string) Step {
	switch {
	case m.Hold == "":
		return m.begin(v, unique)
	case m.End == "":
		return m.whileHolding(v, unique)
	case v.IsAgreed && v.Hold != m.Hold:
		return m.afterHold(v, unique)
	case m.appended == m.Journal:
		return Wait
	}
	return m.appendLine()
}

// holdPrefix returns the start of the names of all holds of the Journal.
func (j Journal) holdPrefix() string {
	run, _, _ := strings.Cut(j.Hold, ".")
	return run + "."
}

func (m *Move) hasArrived(v View) bool {
	return v.Node == m.To || (v.Node == "" && m.To == core.RemovedNode)
}

func (m *Move) begin(v View, unique string) Step {
	switch {
	case m.isGivingUp:
		return CalledOff
	case !v.IsAgreed:
		return Wait
	case v.IsHeld:
		return HeldByOther
	case m.hasArrived(v):
		return Done
	case v.Node == "":
		return Unknown
	}
	m.Hold = "hold-" + unique + ".1"
	return m.appendLine()
}

func (m *Move) whileHolding(v View, unique string) Step {
	isOwn := strings.HasPrefix(v.Hold, m.holdPrefix())
	if isOwn {
		m.Hold = v.Hold
	}
	switch {
	case isOwn && (m.isGivingUp || m.hasArrived(v)):
		m.hasBegun = true
		m.End = v.Node // only the hold shows which node had the data when it began
		return m.appendLine()
	case isOwn && v.IsAgreed && v.IsQuiet:
		m.hasBegun = true
		return Copy
	case !isOwn && v.IsAgreed && v.IsHeld: // the Journal stays, because its line may still arrive after that hold
		return HeldByOther
	case !isOwn && v.IsAgreed && v.Node == "": // the tenant was removed meanwhile
		m.Journal = Journal{}
		return m.begin(v, unique)
	case m.appended != Journal{}, m.isGivingUp, isOwn && v.IsAgreed:
		return Wait
	}
	m.Hold = m.holdPrefix() + unique // the line from before the crash may have reached no balancer, or only some
	return m.appendLine()
}

func (m *Move) afterHold(v View, unique string) Step {
	if strings.HasPrefix(v.Hold, m.holdPrefix()) {
		m.End = ""
		return m.whileHolding(v, unique)
	}
	m.Journal = Journal{}
	switch {
	case m.hasArrived(v):
		return Done
	case m.hasBegun:
		return CalledOff
	}
	return m.begin(v, unique) // that hold was from before a crash
}

func (m *Move) appendLine() Step {
	m.appended = m.Journal
	return Append
}
