package roost

import (
	"math"
	"math/bits"
	"sync/atomic"
	"time"
)

// Snapshot is all that one request needs, behind one atomic pointer. It is immutable but for the live counters.
type Snapshot struct {
	Seq       uint64
	Config    Digest
	Listeners []ListenerView // by ListenerID; one that was never in use, or not any more, is zero
	Pools     []PoolView     // by PoolRef
}

// Listener is the listener id as requests see it; where the snapshot has none, the zero view.
func (s *Snapshot) Listener(id ListenerID) *ListenerView {
	if int(id) >= len(s.Listeners) {
		return &ListenerView{}
	}
	return &s.Listeners[id]
}

// ListenerView is a listener as requests see it.
type ListenerView struct {
	Name     string
	Address  string // as configured
	Settings ListenerSettings
	Routes   []*Route      // in order; the first match wins
	ByHost   *HostIndex    // of Routes; nil: all of them are looked at
	Retired  bool          // out of the configuration: its connections finish what they have, and then close
	Want     []string      // lower-case names of the fields that routes look at, by slot; at most MaxWant
	Retry    *atomic.Int32 // nil, or a service's: who gets here came while its program can't start, and may try again after so many seconds
	Hello    bool          // routes look at the name that a TLS client asks for: without terminating TLS, its ClientHello is waited for
}

// HostIndex finds the routes of a listener that may take a host. Package route makes it, and reads it.
type HostIndex struct {
	Names  map[string]RouteSpan // by host, in the form of Match.Host
	Others RouteSpan            // routes that take any host, or have to be asked
	Places []uint32             // in ListenerView.Routes; in order within a span
	Stars  [4]uint64            // bit n: there is a name that begins with a star, and n bytes follow
}

// RouteSpan is a part of HostIndex.Places.
type RouteSpan struct{ From, To uint32 }

// PoolView is a pool as requests see it.
type PoolView struct {
	ID       PoolID
	Table    *Table
	Liveness *Liveness // agreed deaths
	Nodes    []NodeView
	// Nodes is indexed by NodeRef and as long as Table.Roster.
	Weight   uint64 // sum of the weights of nodes that take new requests, in thousandths
	Takers   int    // how many nodes take new requests
	Live     *PoolLive
	Settings PoolSettings

	Pace     Pace
	Minority bool // owners are Strict, and this balancer is on the side of a split that must not route keys
}

// Spreads reports whether hot keys get more homes, and balancers share the loads of the nodes.
func (p *PoolView) Spreads() bool {
	return !p.Settings.NoSpread && p.Table.Policy.Owner == Shared && len(p.Nodes) > 1
}

// NodeView is a node as requests see it.
type NodeView struct {
	ID      NodeID
	Addr    string
	Weight  uint32 // effective, in thousandths: share, halved while ailing, ramped in slow start; 0 takes nothing new
	Verdict Verdict
	Duty    Duty
	Cut     bool // an operator took it down, or its drain's deadline passed: what is still open there is ended
	Barred  bool // the table names it, but no valid announcement does: it gets nothing new, not even as the last resort
	Live    *Live
	Via     *Way       // nil: directly
	Ports   *NodePorts // nil: it has Addr alone
}

// Way is how a node is reached that this balancer cannot reach by itself: through another one that can.
type Way struct {
	Member MemberID
	Pool   PoolID
	Node   NodeID
	Port   string // its name; "": the node's own address. Snapshots leave it empty
}

// Live holds one node's counters on this balancer. It outlives snapshots, so that requests in flight over a reload are
// still counted where they run. Fields that change with every request share the first cache line; the padding keeps two
// nodes from sharing one (64 bytes on amd64, 128 covers arm64 and the adjacent-line prefetcher).
type Live struct {
	InFlight  atomic.Int64 // requests sent and not ended
	Conns     atomic.Int64 // upgraded and raw connections: a gauge apart, so that idle WebSockets do not raise the bound
	HoldUntil atomic.Int64 // Unix nanoseconds; until then this balancer sends nothing new. In pools with an owner its keys wait
	Load      atomic.Uint64
	// Load packs what the node last reported: pressure in 1/65535 (upper 16 bits) and when, in Unix milliseconds (lower
	// 48 bits). Zero: never. Report writes it, Pressure reads it.

	// Control writes these from the loads of the last seconds. They stay zero in a pool that does not spread load.
	Elsewhere  atomic.Int64 // requests in flight from other balancers, in thousandths
	Overloaded atomic.Bool  // the node has been far above the mean of its pool

	// Cumulative tallies, read by control ten times a second; they only grow. What a client broke off before the node
	// answered, and a pooled connection that had gone stale, say nothing of the node and are in none of them.
	Nanos    atomic.Uint64 // sum of durations until the response head
	Requests atomic.Uint64 // attempts that ended by the node's answer or its failure
	_        [128 - 64]byte

	ConnectFail atomic.Uint64 // of Requests: connections refused, unreachable or timed out
	Broken      atomic.Uint64 // of these: broken, timed out or unintelligible before a whole response head
	Errors      atomic.Uint64 // of these: responses with a status of 500 or more, except busy ones (Outcome.Busy)
	DoubleEnds  atomic.Uint64 // attempts ended twice: a bug, counted and alarmed

	// Since control last looked, the keys (a KeySet) whose requests ended in Broken or Errors, and those that were answered well: an
	// error may be the fault of what was asked for.
	Failing atomic.Uint64
	Served  atomic.Uint64

	// Back is when the node last came back from the dead, Unix nanoseconds, set by control. How attempts that began before
	// end says nothing of the node that came back.
	Back atomic.Int64

	// Heard is when something last came from the node, within a second; Lost is when control decided that what is open to it ends, since
	// it is dead and nothing is heard of it, 0: it did not. Unix nanoseconds.
	Heard atomic.Int64
	Lost  atomic.Int64

	// When the next long connection may be made to the node, and when the next one may be sent to it from another. By the engine's clock.
	NextConn atomic.Int64
	NextMove atomic.Int64
	// When a balancer that ends may send away the next of the node's clients.
	NextRelease atomic.Int64
	_           [128 - 96]byte

	Latency Latencies // until the response head
	_       [256 - 4*LatencyBuckets]byte
}

// Hear notes that the node was heard at now (Unix nanoseconds). It is cheap enough for every read: the time is written once a second.
func (l *Live) Hear(now int64) {
	if now-l.Heard.Load() >= int64(time.Second) {
		l.Heard.Store(now)
	}
}

// IsLost tells whether what is open to the node is to end. One that is heard again is not lost, before control knows.
func (l *Live) IsLost() bool {
	at := l.Lost.Load()
	return at != 0 && l.Heard.Load() < at
}

// KeySet is roughly a set of keys: each is one of 64 bits, so that a few are seldom taken for one, and many count as 64.
type KeySet uint64

// KeySetOf has one key. The upper bits of a hash say where the key is at home, so that they are much the same on one node.
func KeySetOf(k KeyHash) KeySet { return 1 << (k & 63) }

// Len is how many keys there are, as far as can be told.
func (s KeySet) Len() int { return bits.OnesCount64(uint64(s)) }

// LoadHalfLife is how fast a report fades: a node that is sent nothing reports nothing, so that its last word must not
// keep it empty for ever. Ten seconds outlast the gaps between two requests of a pool that is in use.
const LoadHalfLife = 10 * time.Second

// Report remembers what a node said of itself at now (Unix nanoseconds). The last word counts.
func (l *Live) Report(load Load, now int64) {
	if load.Has {
		l.Load.Store(uint64(load.Pressure)<<48 | uint64(now/1e6)&(1<<48-1))
	}
}

// Pressure is what the node last reported, faded since: from 0 (take all) to 1 (take nothing that another can take).
func (l *Live) Pressure(now int64) float64 {
	w := l.Load.Load()
	if w>>48 == 0 {
		return 0
	}
	age := max(0, now/1e6-int64(w&(1<<48-1)))
	return float64(w>>48) / 65535 * math.Exp2(-float64(age)/float64(LoadHalfLife.Milliseconds()))
}

// PoolLive holds one pool's counters on this balancer.
type PoolLive struct {
	InFlight atomic.Int64 // over all its nodes
	Waiting  atomic.Int64 // requests queued because every node is at its hard limit

	Elsewhere atomic.Int64 // sum of Live.Elsewhere over the nodes that take requests

	// Keys count requests in flight by key, in the cache line that each request writes anyway. Control adds MoreKeys while several
	// keys are active. The bits of a counter are internal, and may change between releases.
	Keys     [4]atomic.Uint64
	MoreKeys atomic.Pointer[[]atomic.Uint64]
	_        [128 - 64]byte

	Panics    atomic.Uint64 // attempts made although every node was dead or on hold
	Spills    atomic.Uint64 // attempts that went past their homes because of load
	Retries   atomic.Uint64 // attempts that were made again
	Budget    RetryBudget
	Moved     atomic.Uint64 // long connections that were sent to another node
	Throttled atomic.Int64  // new long connections that wait because of the rate
	// Used collects the keys that a census may miss: those of connections that have ended, and with MoveSettings.WhenIdle those of
	// requests. Control empties it. It is nil in a pool without moves.
	Used atomic.Pointer[KeyRangeSet]
	_    [128 - 64]byte
}

// NoteUse records that a key is in use, so that its group stays on its node.
func (p *PoolLive) NoteUse(k KeyHash) {
	if used := p.Used.Load(); used != nil {
		used.Add(k.Range())
	}
}

// RetryBudget bounds retries to a share of recent requests, so that a failing pool is not stormed. It is a token
// bucket: each first attempt earns a tenth of a retry, each charged retry spends one; the floor lets an idle pool
// retry at all, the cap bounds the burst.
type RetryBudget struct {
	// Tenths of retries earned since start, less ten for each spent, offset by the initial credit.
	Tenths atomic.Int64
}

const (
	// RetryCredit is what a fresh pool may spend before it earned anything: 10 retries.
	RetryCredit = 100
	// RetryCap is the most that can be saved up, in tenths: a burst of 100 retries.
	RetryCap = 1000
)

// Earn credits one first attempt.
func (b *RetryBudget) Earn() {
	if b.Tenths.Load() < RetryCap-RetryCredit {
		b.Tenths.Add(1)
	}
}

// Spend takes one retry, or reports that the budget is used up.
func (b *RetryBudget) Spend() bool {
	if b.Tenths.Add(-10) < -RetryCredit {
		b.Tenths.Add(10)
		return false
	}
	return true
}

// LatencyBuckets reach from 33 µs to over a minute, two for each doubling.
const LatencyBuckets = 44

const latencyShift = 15

// Latencies counts durations. The counts wrap around, so only their differences say something.
type Latencies [LatencyBuckets]atomic.Uint32

// Add counts one duration.
func (l *Latencies) Add(nanos int64) {
	units := uint64(max(nanos, 0)) >> latencyShift
	dropped := max(bits.Len64(units)-2, 0) // all but the two highest bits
	l[min(2*dropped+int(units>>dropped), LatencyBuckets-1)].Add(1)
}

// LatencyFloor is the shortest duration in a bucket, and the end of the bucket before.
func LatencyFloor(bucket int) time.Duration {
	dropped := max(bucket/2-1, 0)
	return time.Duration(bucket-2*dropped) << dropped << latencyShift
}
