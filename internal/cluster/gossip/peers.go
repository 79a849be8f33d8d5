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

	"roost"
)

const (
	// verifyTime is how long a member that does not answer us stays out of the list: longer than memberlist needs to find it
	// dead. After it, others evidently reach it.
	verifyTime = 5 * time.Second
	// duplicateAfter is how long two processes with one name are heard before that counts as a mistake, and not a restart: memberlist finds one
	// that crashed dead in half of it.
	duplicateAfter = 10 * time.Second
	// keepTopics is how long the topics of a member that is gone are kept, for its return.
	keepTopics = 10 * time.Minute
	// maxGone is how many incarnations that are gone are remembered, so that replayed messages of them stay refused.
	maxGone = 512
	// maxPeers is how many members there may be. More is no cluster of balancers and their agents, but something gone wrong.
	maxPeers = 2048
)

// peer is one incarnation of another member: heard, gone, or not heard yet while others already pass on what it says.
type peer struct {
	nodeMeta
	node        memberlist.Node
	heard       bool
	verified    bool // it answered since it was heard: it is no replay of a member that is gone
	probed      bool // it was pinged for that
	heardBefore bool // it was heard before
	left        bool // it said goodbye
	since       time.Time
	reported    bool // logged as sharing its name

	// Of processes with one name the one that started first keeps it, if it still runs. It is pinged when another one is heard.
	duplicateSeen time.Time // when another one was heard; zero: none was
	confirmed     bool      // it answered since then
	unconfirmed   bool      // it did not answer, or its address is the other one's now

	queued        map[key]struct{}  // topics to be sent to it by a stream
	delivered     map[string]uint64 // versions of our own topics that it got by streams
	sending       bool              // sendTo runs for it
	answered      time.Time
	rtt           time.Duration
	seenQuestions window
	lastDatagram  datagramClock
}

// delegate is what memberlist calls. It calls with locks of its own held, or in the loop that reads packets: nothing here
// waits for anything but mu, and nothing that holds mu waits.
type delegate struct{ c *Cluster }

func (d delegate) NodeMeta(int) []byte { return d.c.self.encode() }

// NotifyAlive refuses members whose name and metadata don't match.
func (d delegate) NotifyAlive(n *memberlist.Node) error {
	k, err := readNodeMeta(n.Meta)
	if err != nil {
		return fmt.Errorf("read the card of %q: %w", n.Name, err)
	}
	if k.nodeName() != n.Name {
		return errors.New("the card is another member's")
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
	if p.heardBefore && !p.heard && !p.left {
		c.returned = true
	}
	if !p.heard {
		c.heardCount.Add(1)
	}
	p.nodeMeta, p.node, p.heard, p.heardBefore, p.verified, p.probed, p.left, p.since = k, *n, true, true, false, false, false, now
	c.probeDuplicates(p, now)
	c.contacts.met(now, k.member.Addr, k.member.ID)
	c.membersChanged(now)
	c.queueEarly(k.member.Incarnation)
	// Each member sends its own topics to new members. One that is back has most of them.
	for _, topic := range c.topics.names(c.self.member.Incarnation) {
		k := key{c.self.member.Incarnation, topic}
		if e, _ := c.topics.get(k); e.version > p.delivered[topic] {
			c.queueTopic(p, k)
		}
	}
	wake(c.wakeSender) // to ping it
}

// probeDuplicates has all processes pinged that share p's name. Called with mu held.
func (c *Cluster) probeDuplicates(p *peer, now time.Time) {
	p.duplicateSeen, p.confirmed, p.unconfirmed = time.Time{}, false, false
	for _, q := range c.peers {
		if q != p && q.heard && q.member.ID == p.member.ID {
			p.duplicateSeen, q.duplicateSeen = now, now
			q.confirmed, q.unconfirmed, q.probed = false, q.member.Addr == p.member.Addr, false
		}
	}
}

// peerOf returns the peer of an incarnation, a new one if it was unknown; nil if there are too many. Called with mu held.
func (c *Cluster) peerOf(incarnation roost.Incarnation) *peer {
	p := c.peers[incarnation]
	if p == nil && len(c.peers) < maxPeers {
		p = &peer{nodeMeta: nodeMeta{member: roost.Member{Incarnation: incarnation}}, since: time.Now()}
		c.peers[incarnation] = p
	}
	if p == nil {
		c.stats.Dropped++
	}
	return p
}

// membersChanged plans to compare states soon. Gossip tells most members who came and went, not all: of 50 that start together one
// in five misses one. Called with mu held.
func (c *Cluster) membersChanged(now time.Time) {
	c.comparesLeft = 2 // the first may have missed the same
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
	if p == nil || !p.heard {
		return
	}
	c.heardCount.Add(-1)
	p.heard, p.since, p.queued = false, now, nil
	if !c.isHeardAt(p.member.Addr) { // else it was restarted there, and heard before its old incarnation was found dead
		c.contacts.missed(now, p.member.Addr)
	}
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
		p.answered, p.rtt = time.Now(), rtt
	}
}

// markAlive is called when p has answered. Called with mu held.
func (c *Cluster) markAlive(p *peer) {
	if p.heard && !(p.verified && p.confirmed) {
		p.verified, p.confirmed = true, true
		wake(c.wakeNotifier)
	}
}

// needsProbe reports whether p should be pinged. Called with mu held.
func (p *peer) needsProbe() bool { return !p.verified || !p.duplicateSeen.IsZero() && !p.confirmed }

// compareStart sorts incarnations by when they started.
func (p *peer) compareStart(q *peer) int {
	if q.after(p.nodeMeta) {
		return -1
	}
	return 1
}

// isAgent reports whether p is no balancer. Agents need their name neither to lead nor to vote, so a balancer with the same one keeps it.
func (p *peer) isAgent() bool { return p.member.Roles&roost.Balancer == 0 }

// namedPeer is a peer with the name that it is known by.
type namedPeer struct {
	*peer
	as roost.Member
}

// current returns the peers that count as members, this process included, by their names. A name belongs to the first process that has
// it and still runs, balancers before agents; the others are known by name and address. A process that may have ended keeps its name
// until it was pinged; then the later one gets it, which was restarted elsewhere. To itself this process has its name in any case.
// Called with mu held.
func (c *Cluster) current() map[roost.MemberID]namedPeer {
	self := &peer{nodeMeta: c.self, confirmed: true}
	named := map[roost.MemberID][]*peer{c.self.member.ID: {self}}
	for _, p := range c.peers {
		if p.heard && p.verified && !p.left && (p.confirmed || p.member.ID != c.self.member.ID) {
			named[p.member.ID] = append(named[p.member.ID], p)
		}
	}
	now := map[roost.MemberID]namedPeer{}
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
		if first := all[0]; !first.confirmed { // it is being pinged, or is the last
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

// isMemberIP reports whether a member is heard at an address.
func (c *Cluster) isMemberIP(ip netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		if at, ok := netip.AddrFromSlice(p.node.Addr); ok && p.heard && at.Unmap() == ip {
			return true
		}
	}
	return false
}

// isHeardAt reports whether a member is heard at an address. Called with mu held.
func (c *Cluster) isHeardAt(address string) bool {
	for _, p := range c.peers {
		if p.heard && p.member.Addr == address {
			return true
		}
	}
	return false
}

func sorted(current map[roost.MemberID]namedPeer) []roost.Member {
	all := make([]roost.Member, 0, len(current))
	for _, k := range current {
		all = append(all, k.as)
	}
	slices.SortFunc(all, func(a, b roost.Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// cleanUp drops what has been gone for long, and returns processes that have shared a name with another one for some time, each once.
// Called with mu held, now and then.
func (c *Cluster) cleanUp(now time.Time) (duplicates []namedPeer) {
	c.earlyQuestions = slices.DeleteFunc(c.earlyQuestions, func(e earlyQuestion) bool { return now.Sub(e.came) > askTime }) // the asker has given up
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
		if p.heard {
			if !p.verified && now.Sub(p.since) > verifyTime {
				p.verified = true
				wake(c.wakeNotifier)
			}
			if !p.duplicateSeen.IsZero() && !p.confirmed && now.Sub(p.duplicateSeen) > duplicateAfter { // others reach it, or it would be found dead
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
