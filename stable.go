package roost

import "roost/internal/core"

// Identifiers and versions, as they appear in the admin API.
type (
	NodeID      = core.NodeID
	PoolID      = core.PoolID
	MemberID    = core.MemberID
	ServiceID   = core.ServiceID
	Incarnation = core.Incarnation
	StoreID     = core.StoreID
	Digest      = core.Digest
	Epoch       = core.Epoch
)

// The keyed hash by which keys are placed.
type (
	Hash     = core.Hash
	HashAlgo = core.HashAlgo
	KeyHash  = core.KeyHash
)

// SipHash13 is the only [HashAlgo].
const SipHash13 = core.SipHash13

// The JSON of "roost status -o json" and of the admin API. Decode it into a [Status].
type (
	SeedStatus      = core.SeedStatus
	RenderStatus    = core.RenderStatus
	SourceStatus    = core.SourceStatus
	AnnouncedStatus = core.AnnouncedStatus
	AnnouncedNode   = core.AnnouncedNode
	LeftOut         = core.LeftOut
	MovesStatus     = core.MovesStatus
	GroupLoad       = core.GroupLoad
	MoveProgress    = core.MoveProgress
	NodeLoad        = core.NodeLoad
	Status          = core.Status
	Problem         = core.Problem
	Subject         = core.Subject
	ServiceStatus   = core.ServiceStatus
	StoreStatus     = core.StoreStatus
	MembersStatus   = core.MembersStatus
	MemberStatus    = core.MemberStatus
	Blocked         = core.Blocked
	ReloadStatus    = core.ReloadStatus
	Mistake         = core.Mistake
	ListenerStatus  = core.ListenerStatus
	CertStatus      = core.CertStatus
	ACMEStatus      = core.ACMEStatus
	AutoCertStatus  = core.AutoCertStatus
	RateStatus      = core.RateStatus
	ResolverStatus  = core.ResolverStatus
	UnsavedFile     = core.UnsavedFile
	PoolStatus      = core.PoolStatus
	CheckFailure    = core.CheckFailure
	Lag             = core.Lag
	DataStatus      = core.DataStatus
	PoolShards      = core.PoolShards
	Held            = core.Held
	NodeStatus      = core.NodeStatus
	StaleFile       = core.StaleFile
	UsersProblem    = core.UsersProblem
	WaitingFile     = core.WaitingFile
	CameHome        = core.CameHome
)

// The JSON of a rejected change, and of the preview of a change.
type (
	ChangeError = core.ChangeError
	Preview     = core.Preview
	KeyCount    = core.KeyCount
	NodeKeys    = core.NodeKeys
	PinMoved    = core.PinMoved
)

// Values of ChangeError.Code.
const (
	CodeNoPool       = core.CodeNoPool
	CodeNoNode       = core.CodeNoNode
	CodeNoPin        = core.CodeNoPin
	CodeNoService    = core.CodeNoService
	CodeListedByFile = core.CodeListedElsewhere
	CodeLastNode     = core.CodeLastNode
	CodeNodeExists   = core.CodeNodeExists
	CodeBadChange    = core.CodeBadChange
	CodeNoMember     = core.CodeNoMember
	CodeMemberHeard  = core.CodeMemberReachable
	CodeRevMoved     = core.CodeRevisionChanged
	CodeStoreAway    = core.CodeStoreUnavailable
	CodeEnding       = core.CodeShuttingDown
)

// Values of RenderStatus.State.
const (
	RenderPending = core.RenderPending
	RenderInForce = core.RenderInForce
	RenderHeld    = core.RenderHeld
	RenderWaiting = core.RenderWaiting
	RenderFailed  = core.RenderFailed
	RenderSilent  = core.RenderSilent
)

// Values of NodeLoad.Unhealthy.
const (
	UnhealthyServing = core.UnhealthyServing
	UnhealthyInGrace = core.UnhealthyInGrace
)

// WarmFor is how long a key counts as warm on a node that served it. See [CameHome].
const WarmFor = core.WarmFor

// HealthOf converts NodeStatus.Verdict to the corresponding NodeStatus.Health, which older balancers
// do not send. Other strings are returned unchanged.
func HealthOf(verdict string) string { return core.HealthOf(verdict) }
