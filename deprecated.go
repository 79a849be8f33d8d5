package roost

import (
	"net/netip"
	"time"

	"roost/internal/compat/frozen"
)

// This file keeps the names of release 0.3.0 that belonged to the engine. Add nothing to it.

// The engine's types for attempts and retries.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Why     = frozen.Why
	Attempt = frozen.Attempt
	Tried   = frozen.Tried
	Stage   = frozen.Stage
	Fault   = frozen.Fault
	Outcome = frozen.Outcome
	Load    = frozen.Load
	Refusal = frozen.Refusal
	Step    = frozen.Step
	Replay  = frozen.Replay
)

// The engine's constants for attempts and retries.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	WhyNone           = frozen.WhyNone
	WhyHome           = frozen.WhyHome
	WhyNextHome       = frozen.WhyNextHome
	WhyPin            = frozen.WhyPin
	WhyHot            = frozen.WhyHot
	WhyMoved          = frozen.WhyMoved
	WhySuccessor      = frozen.WhySuccessor
	WhySpill          = frozen.WhySpill
	WhyLeast          = frozen.WhyLeast
	WhyBalance        = frozen.WhyBalance
	WhyRetry          = frozen.WhyRetry
	WhyPanic          = frozen.WhyPanic
	WhyRemembered     = frozen.WhyRemembered
	WhyLeastBusy      = frozen.WhyLeastBusy
	MaxTries          = frozen.MaxTries
	StageConnect      = frozen.StageConnect
	StageSend         = frozen.StageSend
	StageHead         = frozen.StageHead
	StageBody         = frozen.StageBody
	StageDone         = frozen.StageDone
	NoFault           = frozen.NoFault
	FaultRefused      = frozen.FaultRefused
	FaultConnect      = frozen.FaultConnect
	FaultResolve      = frozen.FaultResolve
	FaultForbidden    = frozen.FaultForbidden
	FaultTLS          = frozen.FaultTLS
	FaultReset        = frozen.FaultReset
	FaultTimeout      = frozen.FaultTimeout
	FaultProtocol     = frozen.FaultProtocol
	FaultTooLarge     = frozen.FaultTooLarge
	FaultClientGone   = frozen.FaultClientGone
	FaultClientSlow   = frozen.FaultClientSlow
	FaultClientFrames = frozen.FaultClientFrames
	FaultLocal        = frozen.FaultLocal
	FaultRelay        = frozen.FaultRelay
	NotRefused        = frozen.NotRefused
	RefusedEmpty      = frozen.RefusedEmpty
	RefusedFull       = frozen.RefusedFull
	RefusedTried      = frozen.RefusedTried
	RefusedOwner      = frozen.RefusedOwner
	RefusedForNow     = frozen.RefusedForNow
	StepDone          = frozen.StepDone
	StepRetry         = frozen.StepRetry
	StepFail          = frozen.StepFail
)

// The engine's types for cluster membership.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Roles        = frozen.Roles
	Member       = frozen.Member
	SeedSource   = frozen.SeedSource
	BucketObject = frozen.BucketObject
)

// The engine's constants for cluster membership.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	Balancer = frozen.Balancer
	Agent    = frozen.Agent
)

// The engine's types for the configuration.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Config           = frozen.Config
	Gossip           = frozen.Gossip
	Listener         = frozen.Listener
	ListenProtocol   = frozen.ListenProtocol
	ListenerSettings = frozen.ListenerSettings
	Forwarding       = frozen.Forwarding
	TLS              = frozen.TLS
	CertFile         = frozen.CertFile
	ACME             = frozen.ACME
	ClientAuth       = frozen.ClientAuth
	NodeTLS          = frozen.NodeTLS
	Secret           = frozen.Secret
	Pool             = frozen.Pool
	NodeProtocol     = frozen.NodeProtocol
	RelayUse         = frozen.RelayUse
	BusyRetry        = frozen.BusyRetry
	PoolSettings     = frozen.PoolSettings
	HealthKind       = frozen.HealthKind
	HealthSettings   = frozen.HealthSettings
	Admin            = frozen.Admin
	ShowKeys         = frozen.ShowKeys
	Log              = frozen.Log
	Service          = frozen.Service
	Readiness        = frozen.Readiness
	Render           = frozen.Render
)

// The engine's constants for the configuration.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	ServesHTTP         = frozen.ServesHTTP
	ServesTCP          = frozen.ServesTCP
	ForwardX           = frozen.ForwardX
	ForwardRFC         = frozen.ForwardRFC
	ForwardBoth        = frozen.ForwardBoth
	ForwardOff         = frozen.ForwardOff
	ClientAuthOff      = frozen.ClientAuthOff
	ClientAuthOptional = frozen.ClientAuthOptional
	ClientAuthRequired = frozen.ClientAuthRequired
	ProtocolAuto       = frozen.ProtocolAuto
	ProtocolHTTP1      = frozen.ProtocolHTTP1
	ProtocolH2C        = frozen.ProtocolH2C
	RelayAuto          = frozen.RelayAuto
	RelayAlways        = frozen.RelayAlways
	RelayOff           = frozen.RelayOff
	RetryIdempotent    = frozen.RetryIdempotent
	RetryAll           = frozen.RetryAll
	RetryNone          = frozen.RetryNone
	HealthTCP          = frozen.HealthTCP
	HealthHTTP         = frozen.HealthHTTP
	HealthNone         = frozen.HealthNone
	HealthMQTT         = frozen.HealthMQTT
	ShowKeysAuto       = frozen.ShowKeysAuto
	ShowKeysAll        = frozen.ShowKeysAll
	ShowKeysNone       = frozen.ShowKeysNone
	Nginx              = frozen.Nginx
	HAProxy            = frozen.HAProxy
)

// The engine's types for node sources and announcements.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	NodeSource   = frozen.NodeSource
	Announcement = frozen.Announcement
	Announcer    = frozen.Announcer
	AnnounceRule = frozen.AnnounceRule
)

// The engine's types for operators' edits.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Edits      = frozen.Edits
	EditKey    = frozen.EditKey
	PoolEdits  = frozen.PoolEdits
	Change     = frozen.Change
	AddNode    = frozen.AddNode
	RemoveNode = frozen.RemoveNode
	SetWeight  = frozen.SetWeight
	SetHold    = frozen.SetHold
	LiftHold   = frozen.LiftHold
	SetPin     = frozen.SetPin
	RemovePin  = frozen.RemovePin
	SetHomes   = frozen.SetHomes
	Listing    = frozen.Listing
)

// The engine's types for moves of long connections.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	MoveSettings = frozen.MoveSettings
	Pace         = frozen.Pace
	MemoryReport = frozen.MemoryReport
	Census       = frozen.Census
)

// The engine's constants for moves of long connections.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	MaxCensusSlots = frozen.MaxCensusSlots
	MaxSplit       = frozen.MaxSplit
)

// The engine's types for nodes and their health.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Node        = frozen.Node
	Source      = frozen.Source
	HoldKind    = frozen.HoldKind
	Hold        = frozen.Hold
	Stamp       = frozen.Stamp
	Verdict     = frozen.Verdict
	Duty        = frozen.Duty
	NodePorts   = frozen.NodePorts
	Target      = frozen.Target
	ProbeResult = frozen.ProbeResult
)

// The engine's constants for nodes and their health.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	WeightOne    = frozen.WeightOne
	MaxWeight    = frozen.MaxWeight
	MaxName      = frozen.MaxName
	Draining     = frozen.Draining
	Down         = frozen.Down
	Unproven     = frozen.Unproven
	Well         = frozen.Well
	Ailing       = frozen.Ailing
	Dead         = frozen.Dead
	Up           = frozen.Up
	Joining      = frozen.Joining
	DutyDraining = frozen.DutyDraining
	DutyDown     = frozen.DutyDown
	MaxPorts     = frozen.MaxPorts
)

// The engine's types for ranges of keys.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	KeyRanges   = frozen.KeyRanges
	KeyRangeSet = frozen.KeyRangeSet
)

// The engine's types for requests, log records and traces.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Request     = frozen.Request
	BodyValues  = frozen.BodyValues
	CertNames   = frozen.CertNames
	Key         = frozen.Key
	Record      = frozen.Record
	RequestID   = frozen.RequestID
	Closer      = frozen.Closer
	MoveCause   = frozen.MoveCause
	Tracing     = frozen.Tracing
	TraceID     = frozen.TraceID
	SpanID      = frozen.SpanID
	Trace       = frozen.Trace
	AttemptSpan = frozen.AttemptSpan
	GRPCStatus  = frozen.GRPCStatus
)

// The engine's constants for requests, log records and traces.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	MaxWant          = frozen.MaxWant
	MaxCaptures      = frozen.MaxCaptures
	ProtoTCP         = frozen.ProtoTCP
	ClosedByClient   = frozen.ClosedByClient
	ClosedByNode     = frozen.ClosedByNode
	ClosedByRoost    = frozen.ClosedByRoost
	MovedByRebalance = frozen.MovedByRebalance
	MovedByPin       = frozen.MovedByPin
	MovedByDrain     = frozen.MovedByDrain
	MovedByKeyChange = frozen.MovedByKeyChange
	MovedByFailure   = frozen.MovedByFailure
	MovedByRemoval   = frozen.MovedByRemoval
	MovedByDown      = frozen.MovedByDown
	MovedByShutdown  = frozen.MovedByShutdown
)

// The engine's types for routes and keys.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Route       = frozen.Route
	Rate        = frozen.Rate
	Reply       = frozen.Reply
	Template    = frozen.Template
	HeaderRules = frozen.HeaderRules
	HeaderRule  = frozen.HeaderRule
	Match       = frozen.Match
	Pattern     = frozen.Pattern
	FieldMatch  = frozen.FieldMatch
	Segment     = frozen.Segment
	OnMissing   = frozen.OnMissing
	KeyProgram  = frozen.KeyProgram
	KeySource   = frozen.KeySource
	KeyOp       = frozen.KeyOp
	Token       = frozen.Token
	Matcher     = frozen.Matcher
	Verifier    = frozen.Verifier
	Lookup      = frozen.Lookup
	Redirect    = frozen.Redirect
)

// The engine's constants for routes and keys.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	MaxRates         = frozen.MaxRates
	MissingBalance   = frozen.MissingBalance
	MissingReject    = frozen.MissingReject
	MissingClientIP  = frozen.MissingClientIP
	MissingSetCookie = frozen.MissingSetCookie
	MaxKey           = frozen.MaxKey
	MaxFirst         = frozen.MaxFirst
	MaxMessage       = frozen.MaxMessage
	FromLiteral      = frozen.FromLiteral
	FromPath         = frozen.FromPath
	FromCapture      = frozen.FromCapture
	FromSegment      = frozen.FromSegment
	FromHost         = frozen.FromHost
	FromMethod       = frozen.FromMethod
	FromQuery        = frozen.FromQuery
	FromField        = frozen.FromField
	FromCookie       = frozen.FromCookie
	FromJWT          = frozen.FromJWT
	FromClientIP     = frozen.FromClientIP
	FromSNI          = frozen.FromSNI
	FromCert         = frozen.FromCert
	FromBytes        = frozen.FromBytes
	FromProxyTLV     = frozen.FromProxyTLV
	FromMQTT         = frozen.FromMQTT
	FromJSON         = frozen.FromJSON
	FromScheme       = frozen.FromScheme
	FromRequestID    = frozen.FromRequestID
	FromRest         = frozen.FromRest
	FromRawQuery     = frozen.FromRawQuery
	FromConversation = frozen.FromConversation
)

// The engine's types for snapshots and live counters.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	Snapshot     = frozen.Snapshot
	ListenerView = frozen.ListenerView
	HostIndex    = frozen.HostIndex
	RouteSpan    = frozen.RouteSpan
	PoolView     = frozen.PoolView
	NodeView     = frozen.NodeView
	Way          = frozen.Way
	Live         = frozen.Live
	KeySet       = frozen.KeySet
	PoolLive     = frozen.PoolLive
	RetryBudget  = frozen.RetryBudget
	Latencies    = frozen.Latencies
)

// The engine's constants for snapshots and live counters.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	LoadHalfLife   = frozen.LoadHalfLife
	RetryCredit    = frozen.RetryCredit
	RetryCap       = frozen.RetryCap
	LatencyBuckets = frozen.LatencyBuckets
)

// The engine's types for statistics.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	LoopStats   = frozen.LoopStats
	Outcomes    = frozen.Outcomes
	GossipStats = frozen.GossipStats
)

// The engine's types for tables.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
type (
	NodeRef    = frozen.NodeRef
	ListenerID = frozen.ListenerID
	PoolRef    = frozen.PoolRef
	Ownership  = frozen.Ownership
	Policy     = frozen.Policy
	RosterNode = frozen.RosterNode
	Cause      = frozen.Cause
	Exception  = frozen.Exception
	Row        = frozen.Row
	Page       = frozen.Page
	Table      = frozen.Table
	Walk       = frozen.Walk
	Liveness   = frozen.Liveness
	Intent     = frozen.Intent
	PinIntent  = frozen.PinIntent
	Manifest   = frozen.Manifest
)

// The engine's constants for tables.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
const (
	NoNode           = frozen.NoNode
	MaxNodes         = frozen.MaxNodes
	Shared           = frozen.Shared
	Available        = frozen.Available
	Strict           = frozen.Strict
	RowLen           = frozen.RowLen
	MaxHomes         = frozen.MaxHomes
	DefaultHomes     = frozen.DefaultHomes
	DefaultWalkFloor = frozen.DefaultWalkFloor
	PageBits         = frozen.PageBits
	PageSlots        = frozen.PageSlots
	MinSlotBits      = frozen.MinSlotBits
	MaxSlotBits      = frozen.MaxSlotBits
	Pin              = frozen.Pin
	HotKey           = frozen.HotKey
	MovedGroup       = frozen.MovedGroup
	Quarantined      = frozen.Quarantined
	MaxStrides       = frozen.MaxStrides
)

// SumCensuses adds up the censuses of each pool.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func SumCensuses(all []Census) (sums []Census) { return frozen.SumCensuses(all) }

// IsName reports whether s is a valid name for a node, a zone or a port.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func IsName(s string) bool { return frozen.IsName(s) }

// IsHostName reports whether s is a lower-case host name that can be looked up.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func IsHostName(s string) bool { return frozen.IsHostName(s) }

// IsPublicHost reports whether s is valid for Node.Public.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func IsPublicHost(s string) bool { return frozen.IsPublicHost(s) }

// DutyOf derives a node's admin state from its holds.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func DutyOf(holds []Hold) Duty { return frozen.DutyOf(holds) }

// ParsePorts parses named ports, such as "mqtt=1883,web=8080".
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func ParsePorts(text string) (map[string]uint16, error) { return frozen.ParsePorts(text) }

// CheckPorts returns an error if ports is not a valid set of named ports.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func CheckPorts(ports map[string]uint16) error { return frozen.CheckPorts(ports) }

// MainPort returns the port to use for an address given without one.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func MainPort(ports map[string]uint16, probed string) uint16 { return frozen.MainPort(ports, probed) }

// PortsOf returns the additional addresses of n, or nil if it has none.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func PortsOf(n *Node, pool map[string]uint16) *NodePorts { return frozen.PortsOf(n, pool) }

// Forbidden reports whether a is link-local or the address of a metadata service.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func Forbidden(a netip.Addr) bool { return frozen.Forbidden(a) }

// KeySetOf returns the set that contains only k.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func KeySetOf(k KeyHash) KeySet { return frozen.KeySetOf(k) }

// LatencyFloor returns the lower bound of a bucket of Latencies.
//
// Deprecated: This is a frozen copy that Roost no longer uses.
func LatencyFloor(bucket int) time.Duration { return frozen.LatencyFloor(bucket) }
