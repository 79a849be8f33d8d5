// Package tenants decides what the lines of a tenants file mean, and what follows from the files of other balancers.
//
// A tenant's node follows from one file that only grows. Balancers may have different lengths of it. What a balancer hears from
// the others can only make a tenant wait, and never gives it a node.
//
// A [List] applies these rules to each line:
//
//  1. A tenant's last valid line counts.
//  2. A tenant that has a node, by a line, a pin or the pool's shards, must be held before it gets another.
//  3. A tenant without a node cannot be held, because its name is probably misspelled.
//  4. A line that repeats a tenant's state changes nothing.
//
// A [Peer] holds what is known of another balancer's list.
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

// List holds the valid lines of a file, which are called entries.
type List struct {
	Rules Rules
	Log   *core.TenantLog
	Held  map[string]mono.Time // since when each held tenant is known to be held
	// LastMove is the number of the last entry that is not a sign-up, or 0.
	LastMove int

	unheld map[string]core.NodeID // some tenants without an entry, whose line for another node was ignored
}

// maxUnheld limits List.unheld.
const maxUnheld = 1000

// NewList returns an empty list.
func NewList(rules Rules) *List {
	return &List{Rules: rules, Log: core.NewTenantLog(), Held: map[string]mono.Time{}, unheld: map[string]core.NodeID{}}
}

// Refusal is why a line is ignored. Its Cause is "" for a valid line.
type Refusal struct{ Cause, Fix string }

// Add applies the next line.
func (l *List) Add(tenant []byte, node core.NodeID, now mono.Time) Refusal {
	var was core.NodeID
	last, _ := l.Log.Find(tenant)
	if last != nil {
		was = core.NodeID(last.Name)
	}
	if was == node {
		return Refusal{}
	}
	if refusal := l.judge(tenant, was, node); refusal.Cause != "" {
		if was == "" && node != core.HeldNode && len(l.unheld) < maxUnheld {
			l.unheld[string(tenant)] = node
		}
		return refusal
	}
	if l.Log.Len() == MaxEntries || !l.Log.Append(tenant, string(node)) {
		return Refusal{fmt.Sprintf("a file can have %s valid lines and %s nodes", human.Thousands(MaxEntries), human.Thousands(core.MaxTenantNodes)),
			"keep only the last line of each tenant, with the hold before it if there is one, and run 'roost reload --remap'"}
	}
	delete(l.unheld, string(tenant))
	switch {
	case node == core.HeldNode:
		l.Held[string(tenant)] = now
		l.LastMove = l.Log.Len()
	case was != "":
		delete(l.Held, string(tenant))
		l.LastMove = l.Log.Len()
	}
	return Refusal{}
}

// judge applies rules 2 and 3 to a tenant whose last entry has the node was, or which has none.
func (l *List) judge(tenant []byte, was, node core.NodeID) Refusal {
	const holdFirst = "to move it, hold it first, and copy its data during that hold; an earlier copy may lack writes"
	if was == "" {
		was = l.Rules.Pins[string(tenant)]
	}
	switch {
	case was == "" && node == core.HeldNode && l.Rules.Unhashed:
		return Refusal{strconv.Quote(string(tenant)) + " cannot be held, because it is not listed", "check its spelling"}
	case node == core.HeldNode, was == core.HeldNode, was == node:
	case was != "":
		return Refusal{fmt.Sprintf("%q is on node %s, and is not held", tenant, was), holdFirst}
	case !l.Rules.Unhashed:
		return Refusal{strconv.Quote(string(tenant)) + " may have data on its shard, and is not held", holdFirst}
	}
	return Refusal{}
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

// Change is a tenant whose last entry differs between two lists. A node is "" if there is no entry.
type Change struct {
	Tenant   string
	From, To core.NodeID
}

// ChangesTo returns the number of tenants of l that change or lose their node in next, and up to limit of them.
func (l *List) ChangesTo(next *List, limit int) (count int, first []Change) {
	for number := 1; number <= l.Log.Len(); number++ {
		e := l.Log.At(number)
		if _, last := l.Log.Find(e.Tenant); last != number {
			continue
		}
		var to string
		if node, _ := next.Log.Find(e.Tenant); node != nil {
			to = node.Name
		}
		if to == e.Node.Name {
			continue
		}
		count++
		if count <= limit {
			first = append(first, Change{string(e.Tenant), core.NodeID(e.Node.Name), core.NodeID(to)})
		}
	}
	return count, first
}
