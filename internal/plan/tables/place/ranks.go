package place

import "roost/internal/core"

// minCached is the number of nodes from which Ranks is worth its memory.
const minCached = 64

// Ranks caches the top-ranked nodes of every slot for the successive tables of one pool. Encoding or
// decoding a table then ranks only the nodes that have changed. It takes 16 bytes per slot. The zero
// value is empty, and a Ranks is not safe for concurrent use.
type Ranks struct {
	hash   core.Hash
	roster []core.RosterNode
	rows   []core.Row
}

// update returns the top-ranked nodes of all slots of t, whose ranking is k.
func (r *Ranks) update(t *core.Table, k *ranking) []core.Row {
	// In a draft without homes, rows are in the order of rank.
	d := draft{ranking: *k, rows: r.rows, reranked: make([]bool, len(t.Roster))}
	var changed []core.NodeRef
	for ref, n := range t.Roster {
		if ref >= len(r.roster) || n.ID != r.roster[ref].ID || n.Weight != r.roster[ref].Weight {
			changed = append(changed, core.NodeRef(ref))
		}
	}
	if r.hash != t.Hash || len(r.rows) != t.Slots() || len(r.roster) > len(t.Roster) || len(changed) > len(k.nodes)/4 {
		r.rows = make([]core.Row, t.Slots())
		k.rank(0, r.rows)
	} else {
		d.homes = make([]core.NodeRef, len(r.rows))
		for slot := range d.homes {
			d.homes[slot] = core.NoNode
		}
		d.rerank(changed)
	}
	r.hash = t.Hash
	r.roster = t.Roster
	return r.rows
}
