// Package tenants decides what the lines of a tenants file mean, and what follows from the files of other balancers.
//
// A tenant's node follows from one file that only grows. Balancers may have different lengths of it. What a balancer hears from
// the others can only make a tenant wait, and never gives it a node.
//
// A [List] applies these rules to each line:
//
//  1. A tenant's last valid line counts.
//  2. A tenant that has a node, by a line, a pin or the pool's shards, must be held before it gets another, or is removed.
//  3. A tenant without a node cannot be held, because its name is probably misspelled. A removed tenant has no node.
//  4. A hold may have a name, and ends only by a line with the same name. A line with a name ends no other hold, and signs nobody up.
//  5. A line that repeats a tenant's state changes nothing.
//
// A [Peer] holds what is known of another balancer's list, and a [Move] decides the steps of the commands.
package tenants

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/human"
)

// MaxEntries is the number of valid lines that a file can have.
const MaxEntries = 20_000_000

// Rules holds the settings of a pool that decide whether a line is valid.
type Rules struct {
	Unhashed bool                   // see core.Intent
	Pins     map[string]core.NodeID // only if Unhashed
}

// Equal reports whether two sets of rules are the same.
func (r Rules) Equal(o Rules) bool { return r.Unhashed == o.Unhashed && maps.Equal(r.Pins, o.Pins) }

// places reports whether a tenant has a node without any line.
func (r Rules) places(tenant []byte) bool { return !r.Unhashed || r.Pins[string(tenant)] != "" }

// Hold is the hold of a tenant.
type Hold struct {
	Name  string      // "" if it has none
	From  core.NodeID // the node in the tenant's entry before the hold, or ""
	Since mono.Time   // when its line was read
}

// List holds the valid lines of a file, which are called entries.
type List struct {
	Rules Rules
	Log   *core.TenantLog
	Held  map[string]Hold // by tenant
	// LastMove is the number of the last entry that is not a sign-up, or 0.
	LastMove int

	unheld map[string]core.NodeID // some tenants without an entry, whose line for another node was ignored
}

// maxUnheld limits List.unheld.
const maxUnheld = 1000

// NewList returns an empty list.
func NewList(rules Rules) *List {
	return &List{Rules: rules, Log: core.NewTenantLog(), Held: map[string]Hold{}, unheld: map[string]core.NodeID{}}
}

// Refusal is why a line is ignored. Its Cause is "" for a valid line.
type Refusal struct{ Cause, Fix string }

// Add applies the next line.
func (l *List) Add(line Line, now mono.Time) Refusal {
	tenant := line.Tenant
	was := l.lastNode(tenant)
	isRepeated := was == line.Node && (was != core.HeldNode || line.Hold == "" || line.Hold == l.Held[string(tenant)].Name)
	if isRepeated {
		return Refusal{}
	}
	if refusal := l.judge(line, was); refusal.Cause != "" {
		if was == "" && line.Node != core.HeldNode && l.Rules.places(tenant) && len(l.unheld) < maxUnheld {
			l.unheld[string(tenant)] = line.Node
		}
		return refusal
	}
	if l.Log.Len() == MaxEntries || !l.Log.Append(tenant, string(line.Node)) {
		return Refusal{fmt.Sprintf("a file can have %s valid lines and %s nodes", human.Thousands(MaxEntries), human.Thousands(core.MaxTenantNodes)),
			"replace it with the output of 'roost tenants list', and run 'roost reload --remap'"}
	}
	delete(l.unheld, string(tenant))
	switch {
	case line.Node == core.HeldNode:
		l.Held[string(tenant)] = Hold{Name: line.Hold, From: was, Since: now}
		l.LastMove = l.Log.Len()
	case was != "" && was != core.RemovedNode:
		delete(l.Held, string(tenant))
		l.LastMove = l.Log.Len()
	}
	return Refusal{}
}

// lastNode returns the node in a tenant's last entry, or "".
func (l *List) lastNode(tenant []byte) core.NodeID {
	if node, _ := l.Log.Find(tenant); node != nil {
		return core.NodeID(node.Name)
	}
	return ""
}

// judge applies rules 2 to 4 to a tenant whose last entry has the node was, or which has none.
func (l *List) judge(line Line, was core.NodeID) Refusal {
	const holdFirst = "use 'roost tenants move' or 'roost tenants remove', which hold it first"
	tenant := line.Tenant
	if was == core.HeldNode {
		return l.judgeWhileHeld(line)
	}
	hasNode := was != core.RemovedNode && (was != "" || l.Rules.places(tenant))
	if was == "" {
		was = l.Rules.Pins[string(tenant)]
	}
	switch {
	case line.Node == core.HeldNode && hasNode:
	case line.Node == core.HeldNode:
		return Refusal{strconv.Quote(string(tenant)) + " cannot be held, because it is not listed", "check its spelling"}
	case line.Hold != "":
		return Refusal{fmt.Sprintf("%q does not have the hold %s", tenant, line.Hold), "that move was called off, so begin a new one"}
	case !hasNode && line.Node == core.RemovedNode:
		return Refusal{strconv.Quote(string(tenant)) + " cannot be removed, because it is not listed", "check its spelling"}
	case !hasNode, was == line.Node:
	case was != "":
		return Refusal{fmt.Sprintf("%q is on node %s, and is not held", tenant, was), holdFirst}
	default:
		return Refusal{strconv.Quote(string(tenant)) + " may have data on its shard, and is not held", holdFirst}
	}
	return Refusal{}
}

func (l *List) judgeWhileHeld(line Line) Refusal {
	switch name := l.Held[string(line.Tenant)].Name; {
	case line.Node == core.HeldNode:
		return Refusal{strconv.Quote(string(line.Tenant)) + " has another hold already", "begin again when that has ended"}
	case line.Hold == name:
		return Refusal{}
	case line.Hold == "":
		return Refusal{fmt.Sprintf("%q has the hold %s, which the line does not name", line.Tenant, name), "let that move finish"}
	}
	return Refusal{fmt.Sprintf("%q has another hold than %s", line.Tenant, line.Hold), "that move was called off, so begin a new one"}
}

// FirstUnheld returns a tenant that stays with its pin or its shard, because its only lines lack a hold.
func (l *List) FirstUnheld() (tenant string, node core.NodeID, ok bool) {
	if len(l.unheld) == 0 {
		return "", "", false
	}
	tenant = slices.Min(slices.Collect(maps.Keys(l.unheld)))
	return tenant, l.unheld[tenant], true
}

// Last returns a tenant's last entry. Its Version is 0 if there is none.
func (l *List) Last(tenant string) core.Claim {
	_, number := l.Log.Find([]byte(tenant))
	return l.claimOf(number)
}

func (l *List) claimOf(number int) (c core.Claim) {
	if number > 0 {
		c.Node = core.NodeID(l.Log.At(number).Node.Name)
	}
	for ; number > 0; number = l.Log.At(number).Previous {
		c.Version++
	}
	return c
}

// hasHad reports whether c is among the entries of a tenant.
func (l *List) hasHad(tenant string, c core.Claim) bool {
	_, number := l.Log.Find([]byte(tenant))
	version := l.claimOf(number).Version
	for ; version > c.Version && number > 0; version-- {
		number = l.Log.At(number).Previous
	}
	return number > 0 && version == c.Version && core.NodeID(l.Log.At(number).Node.Name) == c.Node
}

// Mark identifies the first entries of a list. It does not depend on how the file is saved, or on its other lines.
type Mark struct {
	Count int    `json:"count"`
	Sum   uint32 `json:"sum"`
}

// Mark returns the mark of all entries.
func (l *List) Mark() Mark { return l.markAt(l.Log.Len()) }

func (l *List) markAt(count int) Mark { return Mark{count, l.Log.Sum(count)} }

// BeginsWith reports whether the list has the entries of m, and perhaps more.
func (l *List) BeginsWith(m Mark) bool {
	return 0 <= m.Count && m.Count <= l.Log.Len() && l.markAt(m.Count) == m
}
