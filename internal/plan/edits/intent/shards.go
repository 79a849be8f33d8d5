package intent

import (
	"fmt"
	"maps"
	"slices"

	"roost/internal/core"
)

// dataPins adapts operators' pins to a pool that keeps data, where a pin names exactly one node. A pin that was set before the pool
// kept data may name several. Only the first node stays, because the key has been there.
func (m *merger) dataPins(edited []core.PinIntent) []core.PinIntent {
	pins := make([]core.PinIntent, 0, len(edited))
	for _, p := range edited {
		if len(p.Nodes) == 0 {
			m.notes.add("the pin of key %s is left out: it names no node, and the pool keeps data", quoted(p.Key))
			continue
		}
		p.Nodes = p.Nodes[:1]
		pins = append(pins, p)
	}
	return pins
}

// withoutDisputed removes the nodes to which two members' files or agents give different addresses, as while a restored store
// is being announced. Nothing shows which machine has the current data, so the node counts as absent until the members agree.
// offers must be in the order of listedNodes.
func (m *merger) withoutDisputed(offers []listedNode) []listedNode {
	strongest := map[core.NodeID][]*listedNode{} // all of them, because each may have only some of the node's ports
	disputed := map[core.NodeID]bool{}
	for i := range offers {
		o := &offers[i]
		earlier := strongest[o.ID]
		isWrittenByOperator := o.strength == strengthConfiguration || o.strength == strengthAgent
		isRival := len(earlier) > 0 && isWrittenByOperator && o.strength == earlier[0].strength && !o.terminating
		if len(earlier) == 0 || isRival {
			strongest[o.ID] = append(earlier, o)
		}
		if isRival && !disputed[o.ID] {
			disputed[o.ID] = m.noteDispute(earlier, o)
		}
	}
	return slices.DeleteFunc(offers, func(o listedNode) bool { return disputed[o.ID] })
}

// noteDispute adds a note if o gives its node another address than one of the earlier entries, and reports whether it did.
func (m *merger) noteDispute(earlier []*listedNode, o *listedNode) bool {
	for _, e := range earlier {
		if one, other := differingAddresses(&e.Node, &o.Node, m.pool.RoutedPorts); one != other {
			m.notes.add("node %s is left out: it is at %s according to %s, but at %s according to %s; if one of these members is gone, run 'roost members forget'",
				quoted(string(o.ID)), one, sourceAndMember(&e.Node), other, sourceAndMember(&o.Node))
			return true
		}
	}
	return false
}

// differingAddresses returns the addresses that two entries of a node give for one of the routed ports, if they differ.
// Otherwise it returns two empty strings. The port "" is that of the node's main address.
func differingAddresses(a, b *core.Node, routed []string) (ofA, ofB string) {
	host := hostOf(a.Addr)
	mainDiffers := a.Addr != b.Addr && (len(routed) == 0 || slices.Contains(routed, ""))
	if mainDiffers || host != hostOf(b.Addr) {
		return a.Addr, b.Addr
	}
	for _, name := range routed {
		bothHaveIt := a.Ports[name] != 0 && b.Ports[name] != 0
		if bothHaveIt && a.Ports[name] != b.Ports[name] {
			return fmt.Sprintf("%s:%d", host, a.Ports[name]), fmt.Sprintf("%s:%d", host, b.Ports[name])
		}
	}
	return "", ""
}

// noteOverriddenPins notes each tenant that a command pins to another node than the configuration does. An operator who
// has moved the tenant by editing the file would otherwise delete the copy that is still in use.
func (m *merger) noteOverriddenPins(configured, inEffect map[string]core.PinIntent) {
	for _, key := range slices.Sorted(maps.Keys(configured)) {
		ignored := configured[key].Nodes
		used := inEffect[key].Nodes
		if len(ignored) > 0 && !slices.Equal(ignored, used) {
			m.notes.add("key %s goes to node %s, because its pin by command overrides the configuration's pin to %s; let both pins name the node that has its data",
				quoted(key), used[0], ignored[0])
		}
	}
}

// addAbsent adds a node without an address for each shard and each pinned node that no source lists. Such a node keeps
// its place in the table, so requests for its keys fail and go nowhere else.
func (m *merger) addAbsent(edited []core.PinIntent) {
	in := &m.pool.Intent
	names := slices.Clone(in.Shards)
	pinned := map[string]bool{}
	for _, p := range slices.Concat(edited, in.Pins) { // in the order of precedence
		if !pinned[p.Key] && pinProblem(&p) == "" {
			pinned[p.Key] = true
			names = append(names, p.Nodes...)
		}
	}
	slices.Sort(names)
	for _, id := range slices.Compact(names) {
		if m.node(id) == nil {
			m.indexOf[id] = len(in.Nodes)
			in.Nodes = append(in.Nodes, core.Node{ID: id, Weight: core.WeightOne})
		}
	}
}

// checkDataChange refuses a change that has no meaning in a pool that keeps data.
func (a *applier) checkDataChange(c core.Change) error {
	if !a.conf.KeepsData() {
		return nil
	}
	pool := quoted(string(a.conf.ID))
	switch c := c.(type) {
	case core.SetPin:
		if len(c.Pin.Nodes) != 1 {
			return refuse(core.CodeBadChange, "pool %s keeps data, so a pin must name exactly one node: roost keys pin%s KEY NODE", pool, a.flag)
		}
	case core.SetWeight:
		if c.Weight != 0 {
			return refuse(core.CodeBadChange, "pool %s keeps data, so weights have no effect: only its shards and pins place keys", pool)
		}
	case core.SetHomes:
		if c.Homes != 0 {
			return refuse(core.CodeBadChange, "pool %s keeps data, so each key has one home", pool)
		}
	}
	return nil
}
