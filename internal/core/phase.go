package core

// Phase is a node's place in its life cycle, which is the same for all sources: starting, waiting,
// warming, serving, draining, gone. Trouble makes a node limited or failed.
type Phase uint8

const (
	PhaseServing  Phase = iota // gets all its keys
	PhaseStarting              // has yet to pass its first health check
	PhaseWarming               // gets a growing part of its keys
	PhaseDraining              // gets no new keys
	PhaseGone                  // removed or taken down
	PhaseWaiting               // is healthy, but the table has no keys for it yet
	PhaseLimited               // gets only a part of its keys, because of failures or slowness
	PhaseFailed                // is unhealthy
)

func (p Phase) String() string {
	return [...]string{"serving", "starting", "warming", "draining", "gone", "waiting", "limited", "failed"}[p]
}

// IsUnready reports whether a node must pass health checks before it gets keys.
func (p Phase) IsUnready() bool { return p == PhaseStarting || p == PhaseFailed }

// Starting returns the nodes that must pass health checks before they get keys. p may be nil.
func (p *PoolView) Starting() (ids []NodeID) {
	for i := 0; p != nil && i < len(p.Nodes); i++ {
		if p.Nodes[i].Phase.IsUnready() {
			ids = append(ids, p.Nodes[i].ID)
		}
	}
	return ids
}
