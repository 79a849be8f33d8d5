package tenants

import (
	"iter"
	"maps"

	"roost/internal/core"
)

// Place is the state of one tenant on one balancer.
type Place struct {
	// Node has the tenant's data. During a hold, it is the node from before. It is "" for a tenant that is unlisted or removed.
	Node   core.NodeID `json:"node"`
	IsHeld bool        `json:"held,omitempty"`
	Hold   string      `json:"hold,omitempty"` // the name of the hold, if it has one
}

// PlaceOf returns the state of a tenant.
func (o Own) PlaceOf(tenant string) Place {
	hold, isHeld := o.Held[tenant]
	if !isHeld {
		return Place{Node: o.nodeOf(tenant)}
	}
	place := Place{Node: hold.From, IsHeld: true, Hold: hold.Name}
	if place.Node == "" {
		place.Node = o.Placed(tenant)
	}
	return place
}

// Serves reports whether a tenant has a node, and is not held.
func (o Own) Serves(tenant string) bool {
	place := o.PlaceOf(tenant)
	return place.Node != "" && !place.IsHeld
}

// CountByNode returns the number of listed tenants whose data is on each node.
func (o Own) CountByNode() map[core.NodeID]int {
	counts := map[core.NodeID]int{}
	for _, n := range o.Log.Nodes() {
		if id := core.NodeID(n.Name); n.Tenants > 0 && id != core.HeldNode && id != core.RemovedNode {
			counts[id] = n.Tenants
		}
	}
	for tenant := range o.Held {
		if node := o.PlaceOf(tenant).Node; node != "" {
			counts[node]++
		}
	}
	return counts
}

// Line is a line of a tenants file.
type Line struct {
	Tenant []byte      // must not be modified
	Node   core.NodeID // or core.HeldNode or core.RemovedNode
	Hold   string      // the name of the hold that the line begins or ends, or ""
}

// Shortest returns the fewest lines that give each tenant its present state. If node is not "", it covers only the tenants
// whose data is there. The result may be read on any goroutine, and does not change when the list grows.
func (o Own) Shortest(node core.NodeID) iter.Seq[Line] {
	count := o.Log.Len()
	o.List = &List{Rules: o.Rules, Log: o.Log, Held: maps.Clone(o.Held)}
	return func(yield func(Line) bool) {
		isReplaced := make([]bool, count+1)
		for number := 1; number <= count; number++ {
			isReplaced[o.Log.At(number).Previous] = true
		}
		var lines []Line
		for number := 1; number <= count; number++ {
			if isReplaced[number] {
				continue
			}
			lines = o.appendLines(lines[:0], o.Log.At(number), node)
			for _, line := range lines {
				if !yield(line) {
					return
				}
			}
		}
	}
}

// appendLines appends the lines for a tenant's last entry, unless its data is on another node than only.
func (o Own) appendLines(lines []Line, last core.TenantEntry, only core.NodeID) []Line {
	listed := core.NodeID(last.Node.Name)
	dataOn := listed
	isHeld := listed == core.HeldNode
	if isHeld {
		listed = o.Held[string(last.Tenant)].From
		dataOn = o.PlaceOf(string(last.Tenant)).Node
	}
	if only != "" && dataOn != only {
		return lines
	}
	pinned := o.Rules.Pins[string(last.Tenant)]
	if pinned != "" && listed != "" { // with this line, the others stay valid without the pin
		lines = append(lines, Line{Tenant: last.Tenant, Node: pinned})
	}
	switch {
	case listed == "", listed == pinned:
	case o.Rules.places(last.Tenant): // only a hold lets a line overrule a pin or the shards
		lines = append(lines, Line{Tenant: last.Tenant, Node: core.HeldNode}, Line{Tenant: last.Tenant, Node: listed})
	case listed != core.RemovedNode:
		lines = append(lines, Line{Tenant: last.Tenant, Node: listed})
	}
	if isHeld {
		lines = append(lines, Line{Tenant: last.Tenant, Node: core.HeldNode, Hold: o.Held[string(last.Tenant)].Name})
	}
	return lines
}

// Change is a tenant whose data is on different nodes according to two lists. A node is "" if the list names none.
type Change struct {
	Tenant   string
	From, To core.NodeID
}

// ChangesTo returns the tenants of l that change or lose their node in next.
func (l *List) ChangesTo(next *List) iter.Seq[Change] {
	return func(yield func(Change) bool) {
		for number := 1; number <= l.Log.Len(); number++ {
			tenant := l.Log.At(number).Tenant
			if _, last := l.Log.Find(tenant); last != number {
				continue
			}
			from := l.listedNode(tenant)
			to := next.listedNode(tenant)
			staysRefused := from == core.RemovedNode && to == "" && !next.Rules.places(tenant)
			if from != to && !staysRefused && !yield(Change{string(tenant), from, to}) {
				return
			}
		}
	}
}

// listedNode returns the node in a tenant's last entry that is no hold, or "".
func (l *List) listedNode(tenant []byte) core.NodeID {
	last := l.lastNode(tenant)
	if last == core.HeldNode {
		return l.Held[string(tenant)].From
	}
	return last
}
