package proxy

import "roost/internal/core"

// Withdraw cancels an attempt that has not started to connect. The attempt does not count as a try,
// and its node may be chosen again.
func (x *attempts) Withdraw() {
	x.Abandon()
	x.tried.N, x.Record.Tries = x.Attempt.Try, x.Attempt.Try
	for i, ref := range x.tried.Refs[:x.tried.N] {
		if ref == x.Attempt.Node { // an earlier attempt at this node failed over another path
			x.tried.Refs[i] = core.NoNode
		}
	}
}

// AsksUpgrade reports whether the request may become a tunnel.
func (x *Exchange) AsksUpgrade() bool { return x.upgrade }
