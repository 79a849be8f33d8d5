package control

import (
	"net/netip"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/core/sourcekind"
)

// An operator's drain outlasts its node's absence, so that a machine returns from maintenance drained. But a
// discovered node without a name is known only by its address, which may pass to another node. Such a drain
// therefore expires.

const (
	// podDrainLife applies where addresses are reused. Some networks reuse an address after only 30 s.
	podDrainLife = 20 * time.Second
	// machineDrainLife applies where an address usually stands for a machine.
	machineDrainLife = 7 * 24 * time.Hour
)

// absence is the state of a node that an operator has drained or taken down.
type absence struct {
	hold      core.Stamp
	wasListed bool      // this process has seen the node with this hold
	since     mono.Time // when it left the pool; 0 while it is listed
	returned  bool
	expiresAt mono.Time
}

// trackAbsences records, for each node that an operator holds, whether its pool still lists it. merged must begin with the
// pools of w.cfg, in the same order.
func (w *World) trackAbsences(now mono.Time, merged []core.Pool) {
	before := w.absences
	w.absences = map[nodeKey]absence{}
	if w.edits == nil {
		return
	}
	for i := range w.cfg.Pools {
		conf := &w.cfg.Pools[i]
		holds := w.edits.Pools[conf.ID].Holds
		if len(holds) == 0 {
			continue
		}
		listed := listedIDs(&merged[i])
		for id, hold := range holds {
			key := nodeKey{conf.ID, id}
			a := before[key]
			if a.hold != hold.Since {
				a = absence{hold: hold.Since}
			}
			a.update(now, listed[id], drainLife(conf, id))
			w.absences[key] = a
		}
	}
}

// update records whether the node is listed now. life is 0 if its hold never expires.
func (a *absence) update(now mono.Time, listed bool, life time.Duration) {
	a.expiresAt = never
	if listed {
		// After a start, a node's source may just not have responded yet.
		left := a.since != 0 && (a.wasListed || now.Sub(a.since) >= podDrainLife)
		a.returned = a.returned || left
		a.wasListed = true
		a.since = 0
		return
	}
	if a.since == 0 {
		a.since = now
	}
	if life > 0 {
		a.expiresAt = a.since.Add(life)
	}
}

// listedIDs returns the nodes of a pool, including those that are not ready.
func listedIDs(p *core.Pool) map[core.NodeID]bool {
	ids := map[core.NodeID]bool{}
	for i := range p.Intent.Nodes {
		ids[p.Intent.Nodes[i].ID] = true
	}
	for i := range p.Unready {
		ids[p.Unready[i].Node.ID] = true
	}
	return ids
}

// drainLife returns how long the hold of an absent node is kept, or 0 for no limit.
func drainLife(conf *core.Pool, id core.NodeID) time.Duration {
	if _, err := netip.ParseAddrPort(string(id)); err != nil || len(conf.Sources) == 0 {
		return 0
	}
	listsMachines := func(s core.NodeSource) bool { return !sourcekind.ReusesAddresses(s.Scheme) }
	if len(conf.Intent.Nodes) > 0 || slices.ContainsFunc(conf.Sources, listsMachines) {
		return machineDrainLife
	}
	return podDrainLife
}

// ExpiredDrains is the result of [World.ExpiredDrains].
type ExpiredDrains struct {
	Lift []core.LiftHold
	Soon bool // another hold expires within podDrainLife
}

// ExpiredDrains returns the changes that lift the expired holds.
func (w *World) ExpiredDrains(now mono.Time) (e ExpiredDrains) {
	for key, a := range w.absences {
		if now >= a.expiresAt {
			e.Lift = append(e.Lift, core.LiftHold{Pool: key.pool, Node: key.node})
		} else if a.expiresAt.Sub(now) <= podDrainLife {
			e.Soon = true
		}
	}
	return e
}
