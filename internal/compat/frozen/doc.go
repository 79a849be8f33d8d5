// Package frozen is a copy of the engine's types as release 0.3.0 exported them. Package roost
// keeps their names as deprecated aliases, so that programs written for a release still compile.
//
// Roost itself does not use this package. Do not change or extend it: the current types are in
// package core.
package frozen

import "roost/internal/core"

// These types are stable, and so need no copy.
type (
	ServiceID   = core.ServiceID
	Hash        = core.Hash
	Status      = core.Status
	Mistake     = core.Mistake
	NodeID      = core.NodeID
	PoolID      = core.PoolID
	MemberID    = core.MemberID
	Incarnation = core.Incarnation
	KeyHash     = core.KeyHash
	Digest      = core.Digest
	Epoch       = core.Epoch
)
