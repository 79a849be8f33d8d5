package proxy

import (
	"roost/internal/core/mono"
	"roost/internal/traffic/pick"
)

// AwaitsTransfer reports whether the request's key has just moved, and may still be open on its previous owner. The
// engine should then wait, for at most core.TransferWait.
func (x *Exchange) AwaitsTransfer(now mono.Time) bool {
	if x.Pool.Settings.Moves.Rate == 0 || !x.keyed || x.InSubrequest() {
		return false
	}
	t := x.Pool.Live.Transfer.Load()
	return t != nil && t.Includes(x.Pool, pick.HashOf(x.Pool, &x.Key), now)
}
