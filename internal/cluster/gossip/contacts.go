package gossip

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
)

const (
	// maxContacts is the maximum number of addresses remembered, more than twice the size of a
	// large cluster.
	maxContacts = 128
	// An unreachable address is retried after 1% of the time for which it has been unreachable,
	// clamped to these bounds. A ten-minute partition thus heals within ten seconds, and a
	// decommissioned machine costs two packets a minute.
	minRetryDelay = time.Second
	maxRetryDelay = 30 * time.Second
	// warnAfter is how long a seed may be unreachable before that is logged. It gives other members
	// time to start.
	warnAfter = 15 * time.Second
)

// contacts holds the addresses of current, former and potential members. memberlist forgets a
// member that it has lost, but contacts keeps the address, so that a partition can heal however
// long it lasts.
type contacts map[string]*contact

type contact struct {
	id        core.MemberID // empty for a seed at which no member has been seen yet
	reachable bool
	since     time.Time // when the address became reachable or unreachable
	next      time.Time // time of the next attempt
	alias     bool      // the member here, possibly this process, is known under another address
	reported  bool      // the lack of a response has been logged
	seed      bool      // Options.Seeds returned the address last time
	saved     bool      // the address is from Options.Known
	expires   time.Time // when the retries end, unless it is a seed; zero for never
}

// learn adds unknown addresses and makes them due immediately.
func (cs contacts) learn(now time.Time, addresses ...string) {
	for _, a := range addresses {
		if cs[a] == nil {
			cs[a] = &contact{since: now, next: now}
		}
	}
	cs.bound()
}

// restore adds the addresses from the previous run. names may lack some of them.
func (cs contacts) restore(now time.Time, addresses []string, names map[string]core.MemberID) {
	for _, a := range addresses {
		cs[a] = &contact{id: names[a], since: now, next: now, saved: true}
	}
	cs.bound()
}

// setSeeds replaces the seeds. A former seed is dropped unless a member has been seen there.
func (cs contacts) setSeeds(now time.Time, addresses []string) {
	cs.learn(now, addresses...)
	for a, c := range cs {
		c.seed = slices.Contains(addresses, a)
		if !c.seed && !c.saved && c.id == "" {
			delete(cs, a)
		}
	}
}

// markReachable records that a member is reachable at an address, and drops the member's earlier addresses.
func (cs contacts) markReachable(now time.Time, address string, id core.MemberID) {
	maps.DeleteFunc(cs, func(a string, c *contact) bool { return c.id == id && !c.reachable && a != address })
	cs[address] = &contact{id: id, reachable: true, since: now, seed: cs[address] != nil && cs[address].seed}
	cs.bound()
}

// missed records that the member at an address has become unreachable. The address is retried even
// after a graceful leave, because such members usually restart right away and may have lost their
// own contacts. It is dropped if the member has restarted at another address.
func (cs contacts) missed(now time.Time, address string) {
	c := cs[address]
	if c == nil {
		return
	}
	for a, other := range cs {
		if a != address && other.id == c.id && other.reachable {
			delete(cs, address)
			return
		}
	}
	c.reachable = false
	c.alias = false
	c.since = now
	c.next = now.Add(minRetryDelay)
}

// due returns up to n addresses to try now, most overdue first, and schedules their next attempts.
// random returns a random number from 0 to 1, for jitter.
func (cs contacts) due(now time.Time, n int, random func() float64) (addresses []string) {
	for a, c := range cs {
		if !c.reachable && !now.Before(c.next) {
			addresses = append(addresses, a)
		}
	}
	slices.SortFunc(addresses, func(a, b string) int { return cmp.Or(cs[a].next.Compare(cs[b].next), cmp.Compare(a, b)) })
	addresses = addresses[:min(n, len(addresses))]
	for _, a := range addresses {
		c := cs[a]
		wait := min(max(now.Sub(c.since)/100, minRetryDelay), maxRetryDelay)
		c.next = now.Add(time.Duration((0.75 + random()/2) * float64(wait)))
	}
	return addresses
}

// tried records whether a member responded at an address. It returns true, only once, for a seed
// that has not responded for warnAfter.
func (cs contacts) tried(now time.Time, address string, ok bool) bool {
	c := cs[address]
	if c == nil || c.reachable {
		return false
	}
	c.alias = ok
	if ok || c.reported || c.id != "" || now.Sub(c.since) < warnAfter {
		return false
	}
	c.reported = true
	return true
}

// missing returns the number of addresses at which no member responds.
func (cs contacts) missing() (n int) {
	for _, c := range cs {
		if !c.reachable && !c.alias {
			n++
		}
	}
	return n
}

// next returns the time of the earliest retry, or zero if all addresses are reachable.
func (cs contacts) next() (at time.Time) {
	for _, c := range cs {
		if !c.reachable && (at.IsZero() || c.next.Before(at)) {
			at = c.next
		}
	}
	return at
}

// known returns all addresses at which a member has been seen: reachable ones first, then the most
// recently lost. Until there is one, it returns the remaining addresses from the previous run.
func (cs contacts) known() []string {
	all := slices.Collect(maps.Keys(cs))
	anySeen := slices.ContainsFunc(all, func(a string) bool { return cs[a].id != "" && !cs[a].saved })
	all = slices.DeleteFunc(all, func(a string) bool { return cs[a].id == "" && (anySeen || !cs[a].saved) })
	slices.SortFunc(all, cs.order)
	return all
}

func (cs contacts) order(a, b string) int {
	x, y := cs[a], cs[b]
	if x.reachable != y.reachable {
		if x.reachable {
			return -1
		}
		return 1
	}
	if !x.reachable {
		return cmp.Or(y.since.Compare(x.since), cmp.Compare(a, b))
	}
	return cmp.Compare(a, b)
}

func (cs contacts) bound() {
	if len(cs) <= maxContacts {
		return
	}
	all := slices.SortedFunc(maps.Keys(cs), cs.order)
	for _, a := range all[maxContacts:] {
		delete(cs, a)
	}
}

// expected returns the name of the lost member that a retry of the address must find. It is empty
// if any member may be joined there.
func (cs contacts) expected(address string) core.MemberID {
	if c := cs[address]; c != nil && !c.reachable && !c.seed {
		return c.id
	}
	return ""
}

// lostAt returns the addresses at which a member is being looked for.
func (cs contacts) lostAt(id core.MemberID) (addresses []string) {
	for a, c := range cs {
		if c.id == id && !c.reachable {
			addresses = append(addresses, a)
		}
	}
	return addresses
}

func (cs contacts) expireAt(address string, t time.Time) {
	if c := cs[address]; c != nil {
		c.expires = t
	}
}

func (cs contacts) expire(now time.Time) {
	maps.DeleteFunc(cs, func(_ string, c *contact) bool { return !c.seed && !c.expires.IsZero() && now.After(c.expires) })
}
