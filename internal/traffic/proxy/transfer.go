package proxy

import (
	"roost/internal/core"
	"roost/internal/traffic/pick"
)

// IsMovedBy reports whether a transfer in the request's pool gives its key another owner.
func (x *Exchange) IsMovedBy(t *core.Transfer) bool {
	return x.keyed && !x.InSubrequest() && t.Includes(x.Pool, pick.HashOf(x.Pool, &x.Key))
}

// WaitForOwner makes WaitsFor return the current owner of the request's key.
func (x *Exchange) WaitForOwner() {
	x.tried.Awaited = x.Pool.Table.Owner(x.Pool.Liveness, pick.HashOf(x.Pool, &x.Key))
}
