package sim

import (
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/plan/control"
)

// This file models the guarantees of package gossip. Each balancer keeps the latest message on each topic.
// A message is broadcast at once, and lost messages are repaired when two balancers compare their topics.

const (
	// syncEvery is how often a balancer compares topics with another.
	syncEvery = 10 * time.Second
	// silentAfter is the time without contact after which a balancer counts as unreachable.
	silentAfter = 4 * time.Second
	// forwardEvery is how often a balancer forwards recent messages, which makes up for lost packets.
	forwardEvery = 500 * time.Millisecond
	// TCP retransmits after one second during the handshake (RFC 6298, 2.1), and after 200 ms later on (Linux).
	connectRetry, sendRetry = time.Second, 200 * time.Millisecond
)

// topic identifies one kind of message from one balancer.
type topic struct {
	from core.MemberID
	kind string
}

type message struct {
	member  core.Member
	life    int
	version uint64
	body    any
}

// replaces reports whether m is later than o.
func (m message) replaces(o message) bool {
	return m.life > o.life || (m.life == o.life && m.version > o.version)
}

// laterMessage stands for a message of a later Roost version, which this one does not know.
type laterMessage struct{}

func kindOf(body any) string {
	switch body.(type) {
	case control.State:
		return "state"
	case control.Lists:
		return "lists"
	case []control.NodeReport:
		return "sights"
	case control.Groups:
		return "groups"
	}
	return "newer"
}

// broadcast sends a message to all peers.
func (b *balancer) broadcast(body any) {
	b.version++
	m := message{b.member, b.life, b.version, body}
	at := topic{b.id, kindOf(body)}
	b.topics[at] = m
	for _, o := range b.sim.balancers {
		if o == b || b.sim.cut[b.site][o.site] > 0 {
			continue
		}
		delay := b.sim.latency()
		if b.sim.chance(b.sim.loss) {
			delay += b.sim.randomTime(0, 2*forwardEvery)
		}
		o.after(delay, func() { o.receive(at, m) })
		if b.sim.chance(b.sim.loss) {
			o.after(b.sim.latency(), func() { o.receive(at, m) }) // a duplicate
		}
	}
}

// receive delivers a message, unless a newer or equal one has already arrived.
func (b *balancer) receive(at topic, m message) {
	if was, ok := b.topics[at]; at.from == b.id || (ok && !m.replaces(was)) {
		return
	}
	b.topics[at] = m
	b.step(control.PeerMessage{From: m.member, Body: m.body})
}

// detectMembers finds the peers that are reachable, directly or through a third one, as SWIM does.
func (b *balancer) detectMembers() {
	sim := b.sim
	for _, o := range sim.balancers {
		if o == b || !o.up || o.paused {
			continue
		}
		direct := sim.connected(b.site, o.site)
		if !direct && !slices.ContainsFunc(sim.balancers, func(via *balancer) bool {
			return via.up && !via.paused && sim.connected(b.site, via.site) && sim.connected(via.site, o.site)
		}) {
			continue
		}
		_, reachable := b.reachableUntil[o.id]
		b.reachableUntil[o.id] = sim.now.Add(silentAfter)
		if !reachable && direct {
			b.after(sim.latency(), func() { b.syncTopicsWith(o) })
		}
	}
	b.updateMembers()
}

// updateMembers sends the reachable members to the world, if they have changed.
func (b *balancer) updateMembers() {
	var ids []core.MemberID
	members := append([]core.Member{b.member}, b.agents...)
	changed := len(b.agents) != b.agentsReported
	for _, o := range b.sim.balancers {
		if until, ok := b.reachableUntil[o.id]; !ok || until < b.sim.now {
			delete(b.reachableUntil, o.id)
			continue
		}
		ids = append(ids, o.id)
		members = append(members, o.member)
		changed = changed || b.lives[o.id] != o.life
		b.lives[o.id] = o.life
	}
	if !changed && slices.Equal(ids, b.members) {
		return
	}
	b.members = ids
	b.agentsReported = len(b.agents)
	b.sim.addToDigest(uint64(b.site), uint64(len(ids)))
	b.step(control.MembersChanged{Members: members})
}

// syncTopics compares topics with one other balancer.
func (b *balancer) syncTopics() {
	if len(b.members) > 0 {
		b.syncTopicsWith(b.sim.balancer(b.members[b.sim.rnd.IntN(len(b.members))]))
	}
}

func (b *balancer) syncTopicsWith(o *balancer) {
	if !b.sim.connected(b.site, o.site) || !o.up || o.paused {
		return
	}
	b.sendTopics(o)
	o.sendTopics(b)
}

func (b *balancer) sendTopics(o *balancer) {
	for _, who := range b.sim.balancers {
		for _, kind := range []string{"groups", "lists", "newer", "sights", "state"} {
			at := topic{who.id, kind}
			if m, ok := b.topics[at]; ok {
				o.after(b.sim.latency(), func() { o.receive(at, m) })
			}
		}
	}
}

// retransmitDelay returns the delay that a packet suffers from being lost, possibly several times.
func (sim *simulation) retransmitDelay(again time.Duration) (late time.Duration) {
	for ; sim.chance(sim.loss); again *= 2 {
		late += again
	}
	return late
}

// callPeer runs do on another balancer, after the delay of a new TCP connection with retransmissions.
func (b *balancer) callPeer(o *balancer, do func()) {
	if !b.sim.connected(b.site, o.site) {
		return
	}
	delay := 3*b.sim.latency() + b.sim.retransmitDelay(connectRetry) + b.sim.retransmitDelay(connectRetry) + b.sim.retransmitDelay(sendRetry)
	o.after(delay, do)
}
