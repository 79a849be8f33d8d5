package core

// Phase is a node's place in its life cycle, which is the same for all sources: starting, warming,
// serving, draining, gone. A node that fails or is undrained starts again.
type Phase uint8

const (
	PhaseServing  Phase = iota
	PhaseStarting       // has yet to pass its health checks
	PhaseWarming        // gets a growing part of its keys
	PhaseDraining       // gets no new keys
	PhaseGone           // removed or taken down
)

func (p Phase) String() string {
	return [...]string{"serving", "starting", "warming", "draining", "gone"}[p]
}

// Starting returns the nodes in PhaseStarting. p may be nil.
func (p *PoolView) Starting() (ids []NodeID) {
	for i := 0; p != nil && i < len(p.Nodes); i++ {
		if p.Nodes[i].Phase == PhaseStarting {
			ids = append(ids, p.Nodes[i].ID)
		}
	}
	return ids
}
