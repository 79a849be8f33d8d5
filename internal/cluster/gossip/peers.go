package gossip

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

const (
	// verifyTime is how long a member that does not respond to our pings is left out of the member
	// list. It exceeds memberlist's failure detection time, so a member that is still alive
	// afterwards must be reachable by others.
	verifyTime = 5 * time.Second
	// duplicateAfter is how long two processes must share a name before that counts as a
	// misconfiguration instead of a restart. memberlist detects a crash in half that time.
	duplicateAfter = 10 * time.Second
	// keepTopics is how long the topics of a departed member are kept in case it returns.
	keepTopics = 10 * time.Minute
	// maxGone is the maximum number of departed incarnations that are remembered in order to reject
	// replays of their messages.
	maxGone = 512
	// maxPeers is a sanity limit on the number of peers, well above any real cluster of balancers
	// and agents.
	maxPeers = 2048
)

// peer is one incarnation of another member. It may be reachable, departed, or known only from
// topics that other members forwarded.
type peer struct {
	nodeMeta
	node         memberlist.Node
	reachable    bool
	verified     bool // responded after joining, so the join was not a replay
	probed       bool // a verification ping was sent
	wasReachable bool // has been reachable at some point
	left         bool // sent a leave message
	retired      bool // will not return after it exits
	forgotten    bool // an operator has removed it, which no late topic may undo
	since        time.Time
	reported     bool // its duplicate name has been logged

	// When processes share a name, the one that started first keeps it if it is still running. To
	// find out, it is pinged when a duplicate joins.
	duplicateSeen time.Time // when a duplicate joined; zero if none has
	confirmed     bool      // responded since duplicateSeen
	unconfirmed   bool      // did not respond, or the duplicate now has its address

	queued        map[key]struct{}  // topics to send to the peer over a stream
	delivered     map[string]uint64 // versions of our own topics sent to it over streams
	sending       bool              // sendTo is running for the peer
	answered      time.Time
	rtt           time.Duration
	seenQuestions window
	lastDatagram  datagramClock
	link          link
	calls         *callStream // nil before the first CallOnStream
}

// delegate implements memberlist's callbacks. They run with memberlist's locks held or in its
// packet loop, so they must not block on anything but mu, and code that holds mu must not block.
type delegate struct{ c *Cluster }

func (d delegate) NodeMeta(int) []byte { return d.c.self.encode() }

// NotifyAlive refuses members whose name and metadata don't match.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	k, err := readNodeMeta(n.Meta)
	if err != nil {
		return fmt.Errorf("read the metadata of member %q: %w", n.Name, err)
	}
	if k.nodeName() != n.Name {
		return errors.New("metadata belongs to another member")
	}
	return nil
}

func (d delegate) NotifyJoin(n *memberlist.Node) {
	c := d.c
	k, err := readNodeMeta(n.Meta)
	if err != nil || k.member.Incarnation == c.self.member.Incarnation {
		return
	}
	now := time.Now()
	k.member.Addr = n.Address()
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peerOf(k.member.Incarnation)
	if p == nil {
		return
	}
	if p.wasReachable && !p.reachable && !p.left {
		c.returned = true
	}
	if !p.reachable {
		c.reachableCount.Add(1)
	}
	p.nodeMeta = k
	p.node = *n
	p.reachable = true
	p.wasReachable = true
	p.verified = false
	p.probed = false
	p.left = false
	p.since = now
	c.probeDuplicates(p, now)
	c.contacts.markReachable(now, k.member.Addr, k.member.ID)
	delete(c.departures, k.member.Addr)
	c.membersChanged(now)
	c.queueEarly(k.member.Incarnation)
	// Each member sends its own topics to new members. A returning member already has most of them.
	c.queueOwnTopics(p)
	wake(c.wakeSender) // ping the peer
}

// probeDuplicates schedules a ping to every process that shares p's name. Called with mu held.
func (c *Cluster) probeDuplicates(p *peer, now time.Time) {
	p.duplicateSeen = time.Time{}
	p.confirmed = false
	p.unconfirmed = false
	for _, q := range c.peers {
		if q != p && q.reachable && q.member.ID == p.member.ID {
			p.duplicateSeen = now
			q.duplicateSeen = now
			q.confirmed = false
			q.unconfirmed = q.member.Addr == p.member.Addr
			q.probed = false
		}
	}
}

// peerOf returns the peer for an incarnation, creating it if necessary. It returns nil if maxPeers
// is reached. Called with mu held.
func (c *Cluster) peerOf(incarnation core.Incarnation) *peer {
	p := c.peers[incarnation]
	if p == nil && len(c.peers) < maxPeers {
		p = &peer{nodeMeta: nodeMeta{member: core.Member{Incarnation: incarnation}}, since: time.Now()}
		c.peers[incarnation] = p
	}
	if p == nil {
		c.stats.Dropped++
	}
	return p
}

// membersChanged schedules an early state sync. Gossip alone does not deliver every membership
// change: when 50 members start together, one in five misses another member. Called with mu held.
func (c *Cluster) membersChanged(now time.Time) {
	c.comparesLeft = 2 // the first sync partner may have missed the same change
	if c.compareAt.IsZero() {
		c.compareAt = now.Add(compareSoon + rand.N(compareSoon))
	}
	wake(c.wakeJoiner)
}

func (d delegate) NotifyUpdate(*memberlist.Node) {} // nodeMeta does not change

func (d delegate) NotifyLeave(n *memberlist.Node) {
	c := d.c
	k, err := readNodeMeta(n.Meta)
	if err != nil {
		return
	}
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peers[k.member.Incarnation]
	if p == nil || !p.reachable {
		return
	}
	c.reachableCount.Add(-1)
	p.reachable = false
	p.since = now
	p.queued = nil
	if p.calls != nil {
		p.calls.end(ErrUnknown)
	}
	// A restarted member may have joined at this address before its old incarnation was declared
	// dead.
	if !c.isReachableAt(p.member.Addr) {
		c.contacts.missed(now, p.member.Addr)
	}
	c.noteDeparture(p, now)
	c.membersChanged(now)
	wake(c.wakeNotifier)
}

func (d delegate) AckPayload() []byte { return nil }

func (d delegate) NotifyPingComplete(n *memberlist.Node, rtt time.Duration, _ []byte) {
	k, err := readNodeMeta(n.Meta)
	if err != nil {
		return
	}
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	if p := d.c.peers[k.member.Incarnation]; p != nil {
		d.c.markAlive(p)
		p.answered = time.Now()
		p.rtt = rtt
	}
}

// markAlive records that p has responded. Called with mu held.
func (c *Cluster) markAlive(p *peer) {
	if p.reachable && !(p.verified && p.confirmed) {
		p.verified = true
		p.confirmed = true
		wake(c.wakeNotifier)
	}
}

// needsProbe reports whether p should be pinged. Called with mu held.
func (p *peer) needsProbe() bool { return !p.verified || (!p.duplicateSeen.IsZero() && !p.confirmed) }

// compareStart orders incarnations by start time.
func (p *peer) compareStart(q *peer) int {
	if q.after(p.nodeMeta) {
		return -1
	}
	return 1
}

// hasSuccessor reports whether a later process has had the name of p. Called with mu held.
func (c *Cluster) hasSuccessor(p *peer) bool {
	for _, q := range c.peers {
		if q != p && q.member.ID == p.member.ID && q.after(p.nodeMeta) {
			return true
		}
	}
	return false
}

// isAgent reports whether p lacks the balancer role. Agents neither lead nor vote, so a balancer
// wins a name conflict with an agent.
func (p *peer) isAgent() bool { return p.member.Roles&core.Balancer == 0 }

// namedPeer is a peer together with the name under which it is reported.
type namedPeer struct {
	*peer
	as core.Member
}

// current returns the current members, including this process, by name. A name belongs to the
// earliest running process that uses it, with balancers taking precedence over agents. Other
// processes with that name are listed by name and address. A process that may have exited keeps its
// name until a ping fails; the name then passes to the later process, which is taken to be a
// restart at another address. This process always lists itself under its own name. Called with mu
// held.
func (c *Cluster) current() map[core.MemberID]namedPeer {
	self := &peer{nodeMeta: c.self, confirmed: true}
	named := map[core.MemberID][]*peer{c.self.member.ID: {self}}
	for _, p := range c.peers {
		if p.reachable && p.verified && !p.left && (p.confirmed || p.member.ID != c.self.member.ID) {
			named[p.member.ID] = append(named[p.member.ID], p)
		}
	}
	now := map[core.MemberID]namedPeer{}
	for id, all := range named {
		last := slices.MaxFunc(all, func(a, b *peer) int { return a.compareStart(b) })
		all = slices.DeleteFunc(all, func(p *peer) bool { return p != last && !p.confirmed && p.unconfirmed })
		slices.SortFunc(all, func(a, b *peer) int {
			switch {
			case a.isAgent() == b.isAgent():
				return a.compareStart(b)
			case a.isAgent():
				return 1
			}
			return -1
		})
		if first := all[0]; !first.confirmed { // its ping is pending, or it is the latest incarnation
			all = all[:1]
		}
		for i, p := range all {
			if p != all[0] && !p.confirmed {
				continue
			}
			k := namedPeer{p, p.member}
			k.as.NameTaken = i > 0
			if p != self && (i > 0 || id == c.self.member.ID) {
				k.as.ID = id.At(p.member.Addr)
			}
			now[k.as.ID] = k
		}
	}
	return now
}

// isMemberIP reports whether a reachable member has the given IP address.
func (c *Cluster) isMemberIP(ip netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		if at, ok := netip.AddrFromSlice(p.node.Addr); ok && p.reachable && at.Unmap() == ip {
			return true
		}
	}
	return false
}

// isReachableAt reports whether a reachable member has the given address. Called with mu held.
func (c *Cluster) isReachableAt(address string) bool {
	for _, p := range c.peers {
		if p.reachable && p.member.Addr == address {
			return true
		}
	}
	return false
}

func sorted(current map[core.MemberID]namedPeer) []core.Member {
	all := make([]core.Member, 0, len(current))
	for _, k := range current {
		all = append(all, k.as)
	}
	slices.SortFunc(all, func(a, b core.Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// cleanUp discards the state of long-departed peers. It returns processes that have shared a name
// for longer than duplicateAfter, each only once. Called periodically with mu held.
func (c *Cluster) cleanUp(now time.Time) (duplicates []namedPeer) {
	// The senders of these requests have timed out.
	c.earlyQuestions = slices.DeleteFunc(c.earlyQuestions, func(e earlyQuestion) bool { return now.Sub(e.receivedAt) > requestTimeout })
	c.expireDepartures(now)
	var gone []*peer
	c.stats.Duplicates = 0
	for id, k := range c.current() {
		if id != id.Name() && now.Sub(k.since) > duplicateAfter {
			c.stats.Duplicates++
			if !k.reported {
				k.reported = true
				duplicates = append(duplicates, k)
			}
		}
	}
	for _, p := range c.peers {
		if p.reachable {
			if !p.verified && now.Sub(p.since) > verifyTime {
				p.verified = true
				wake(c.wakeNotifier)
			}
			// Other members must be able to reach p, or memberlist would have declared it dead.
			if !p.duplicateSeen.IsZero() && !p.confirmed && now.Sub(p.duplicateSeen) > duplicateAfter {
				p.confirmed = true
				wake(c.wakeNotifier)
			}
			continue
		}
		gone = append(gone, p)
		if now.Sub(p.since) > keepTopics {
			c.topics.drop(p.member.Incarnation)
		}
	}
	if len(gone) > maxGone {
		slices.SortFunc(gone, func(a, b *peer) int { return a.since.Compare(b.since) })
		for _, p := range gone[:len(gone)-maxGone] {
			c.topics.drop(p.member.Incarnation)
			delete(c.peers, p.member.Incarnation)
		}
	}
	return duplicates
}
