package hostnames

import (
	"maps"
	"net/netip"
	"slices"
	"time"
)

const (
	// An answer serves for lifetimeFactor times as long as the resolver needs for a query, so that about one new
	// connection in a hundred waits. minLifetime and maxLifetime bound that time. With less, a few busy names
	// exceed the rate limits of common resolvers.
	lifetimeFactor = 100
	minLifetime    = time.Second
	maxLifetime    = 5 * time.Second
	// freshFor is how long an answer is too new to be repeated. It is also the lifetime for the name of a container.
	freshFor = 250 * time.Millisecond
	// timedQueries is the number of recent queries of which the fastest counts. A cache misses now and then.
	timedQueries = 3

	// A call waits for a name with addresses for its timeout divided by waitDivisor, which leaves
	// time to connect, and for at most maxWait.
	waitDivisor = 4
	maxWait     = time.Second

	// A name rotates its addresses if rotationLosses answers within rotationTime have each lacked an earlier one.
	rotationLosses = 3
	rotationTime   = time.Minute

	// demotedFor is how long an address that has lost a race is dialed last. It is short, because one lost packet
	// can decide a race. An address that stays silent costs a head start that often.
	demotedFor = 10 * time.Second
)

// answer is the immutable part of a name that the engine reads.
type answer struct {
	addrs      []netip.Addr // nil if the name has none
	expiresAt  time.Time
	generation uint32
}

// name is the state of a host name.
type name struct {
	host        string
	addrs       []netip.Addr // of the last successful query
	usable      bool         // addrs may be dialed
	isContainer bool
	expiresAt   time.Time
	overtakenAt map[netip.Addr]time.Time

	onEngineNetwork bool // it may be a container's name, even if isContainer is false
	connects        bool // the last Dial has connected

	generation uint32
	hasLost    bool        // it has lost an address in this generation
	losses     []time.Time // the latest times at which it lost one

	queriedAt time.Time     // start of the latest query
	pending   chan struct{} // closed when the query in progress ends; nil if there is none

	answeredAt   time.Time       // end of the last finished query
	queryTimes   []time.Duration // of the latest queries, oldest first
	err          error           // of the last finished query
	failingSince time.Time       // valid if err is set
}

// setAddresses applies a successful answer.
func (n *name) setAddresses(answered []netip.Addr, isContainer func([]netip.Addr) bool) {
	addrs := alternateFamilies(answered)
	isMissing := func(old netip.Addr) bool { return !slices.Contains(addrs, old) }
	loses := slices.ContainsFunc(n.addrs, isMissing)
	if loses || !n.usable {
		n.onEngineNetwork = isContainer(addrs)
		n.isContainer = n.onEngineNetwork && isContainerName(n.host)
	}
	if loses {
		n.hasLost = true
		n.losses = appendRecent(n.losses, time.Now(), rotationLosses)
	}
	if n.hasLost && !n.rotates() {
		n.hasLost = false
		n.generation++
	}
	n.addrs = addrs
	n.usable = true
}

// ofMissingFamilies returns those of the last addresses of whose family an answer has none.
func ofMissingFamilies(last, answered []netip.Addr) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(last), func(old netip.Addr) bool {
		return slices.ContainsFunc(answered, func(a netip.Addr) bool { return a.Unmap().Is4() == old.Is4() })
	})
}

// rotates reports whether each answer seems to have only a part of the name's addresses.
func (n *name) rotates() bool {
	return !n.isContainer && len(n.losses) == rotationLosses && time.Since(n.losses[0]) < rotationTime
}

// endQuery records the end of a query. err is nil if setAddresses has had its answer.
func (n *name) endQuery(err error) {
	if isGone(err) || n.isRemovedContainer(err) {
		n.usable = false
	}
	if n.err == nil {
		n.failingSince = n.queriedAt
	}
	n.err = err
	n.answeredAt = time.Now()
	n.queryTimes = appendRecent(n.queryTimes, n.answeredAt.Sub(n.queriedAt), timedQueries)
	n.expiresAt = n.answeredAt.Add(n.lifetime())
}

func (n *name) lifetime() time.Duration {
	if n.isContainer {
		return freshFor
	}
	return min(max(lifetimeFactor*slices.Min(n.queryTimes), minLifetime), maxLifetime)
}

// needsAnswer reports whether the name has no addresses that could stand in for a late answer.
func (n *name) needsAnswer() bool { return !n.usable || n.isContainer }

// waitTime returns how long a caller with the given timeout waits for the query in progress.
func (n *name) waitTime(timeout time.Duration) time.Duration {
	if n.needsAnswer() {
		return queryTimeout
	}
	wait := maxWait
	if timeout > 0 {
		wait = min(wait, timeout/waitDivisor)
	}
	wasJustLate := time.Since(n.answeredAt) < queryTimeout && n.queryTimes[len(n.queryTimes)-1] > wait
	if wasJustLate {
		return 0
	}
	return wait - time.Since(n.queriedAt)
}

func (n *name) noteOvertaken(addrs []netip.Addr) {
	if n.overtakenAt == nil {
		n.overtakenAt = map[netip.Addr]time.Time{}
	}
	maps.DeleteFunc(n.overtakenAt, func(_ netip.Addr, at time.Time) bool { return time.Since(at) >= demotedFor })
	for _, addr := range addrs {
		n.overtakenAt[addr] = time.Now()
	}
}

// ordered returns the addresses in the order for dialing, or nil if the name has none.
func (n *name) ordered() []netip.Addr {
	if !n.usable {
		return nil
	}
	demotedAt := func(addr netip.Addr) time.Time {
		if at := n.overtakenAt[addr]; time.Since(at) < demotedFor {
			return at
		}
		return time.Time{}
	}
	return slices.SortedStableFunc(slices.Values(n.addrs), func(a, b netip.Addr) int { return demotedAt(a).Compare(demotedAt(b)) })
}

// alternateFamilies interleaves IPv4 and IPv6, so that a broken family costs only one head start (RFC 8305, 4).
func alternateFamilies(addrs []netip.Addr) []netip.Addr {
	var all, second []netip.Addr
	for _, addr := range addrs {
		if addr.Unmap().Is4() == addrs[0].Unmap().Is4() {
			all = append(all, addr.Unmap())
		} else {
			second = append(second, addr.Unmap())
		}
	}
	for i, addr := range second {
		all = slices.Insert(all, min(2*i+1, len(all)), addr)
	}
	return all
}

// appendRecent appends v, and keeps the last limit values.
func appendRecent[T any](values []T, v T, limit int) []T {
	if len(values) == limit {
		values = slices.Delete(values, 0, 1)
	}
	return append(values, v)
}
