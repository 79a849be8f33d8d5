package core

import (
	"time"

	"roost/internal/core/mono"
)

// TransferWait is the longest time for which a request waits because its key is in a Transfer.
const TransferWait = 2 * time.Second

// Transfer describes the owners that a pool had before its latest tables. Until the balancers have closed a moved
// room's connections, and the old owner has stored the room, the new owner would load an outdated copy.
type Transfer struct {
	Table    *Table
	Liveness *Liveness
	Until    mono.Time // the latest end; package control normally ends the transfer earlier
}

// Includes reports whether a key has another owner in p than it had before the transfer.
func (t *Transfer) Includes(p *PoolView, k KeyHash) bool {
	if t.Table.Hash != p.Table.Hash {
		return false
	}
	was, is := t.Table.Owner(t.Liveness, k), p.Table.Owner(p.Liveness, k)
	return was != NoNode && is != NoNode && t.Table.Roster[was].ID != p.Table.Roster[is].ID
}
