package gossip

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net"

	"github.com/hashicorp/memberlist"
)

const (
	// maxSends is the maximum number of streams that sendLoop has open at once. A hung member
	// occupies a slot for streamTimeout, and is declared dead before many slots are blocked.
	maxSends = 16
	// maxBatch is the maximum number of bytes sent in one stream. The rest goes in the next.
	maxBatch = 8 << 20
	// maxProbes is the maximum number of pings sent to a new member. Each takes up to probeTimeout.
	maxProbes = 3
)

// PublishTopic publishes a new body for one of this member's topics; nil withdraws the topic. It does not
// block. Reachable members receive the update soon, and others once they become reachable. The
// caller must not modify body afterwards. PublishTopic fails if the update would exceed MaxTopics or
// MaxTopicBytes.
func (c *Cluster) PublishTopic(topic string, body []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := key{c.self.member.Incarnation, topic}
	old, exists := c.topics.get(k)
	if (exists && bytes.Equal(old.body, body) && (old.body == nil) == (body == nil)) || (!exists && body == nil) {
		return nil
	}
	if _, err := c.topics.put(entry{k, c.lastVersion + 1, body}); err != nil {
		return fmt.Errorf("publish topic %q: %w", topic, err)
	}
	c.lastVersion++
	c.unsent[topic] = struct{}{}
	wake(c.wakeSender)
	return nil
}

// rumor is a small topic that is gossiped from member to member until a later version replaces it.
type rumor struct {
	of      key
	message []byte
}

// newRumor returns e as a rumor and reports whether it fits in a packet.
func newRumor(e entry) (rumor, bool) {
	if len(e.body) > maxRumor {
		return rumor{}, false
	}
	message := e.append([]byte{kindRumor})
	return rumor{e.key, message}, len(message) <= maxRumor
}

func (r rumor) Name() string                          { return string(r.of.member[:]) + r.of.topic }
func (r rumor) Invalidates(memberlist.Broadcast) bool { return false } // memberlist uses Name instead
func (r rumor) Message() []byte                       { return r.message }
func (r rumor) Finished()                             {}

// GetBroadcasts returns the messages to piggyback on one of memberlist's packets.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	if !d.c.leaving.Load() {
		return d.c.rumors.GetBroadcasts(overhead, limit)
	}
	leave := d.c.leaveMessage()
	return append(d.c.rumors.GetBroadcasts(overhead, limit-overhead-len(leave)), leave)
}

// sendLoop sends this member's topics to the others. Small topics are sent in a packet to each peer
// and also gossiped as rumors. Large topics are sent over streams.
func (c *Cluster) sendLoop(ctx context.Context) {
	slots := make(chan struct{}, maxSends)
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-c.outgoing:
			c.sendDatagram(d)
			continue
		case <-c.wakeSender:
		}
		c.sendSmall()
		for len(slots) < maxSends {
			p := c.nextPeer()
			if p == nil {
				break
			}
			slots <- struct{}{}
			if !c.spawn(func(list *memberlist.Memberlist) {
				c.sendTo(ctx, list, p)
				<-slots
				wake(c.wakeSender)
			}) {
				return
			}
		}
	}
}

// sendSmall sends updated topics that fit in a packet, and queues the larger ones.
func (c *Cluster) sendSmall() {
	var rumors []rumor
	var to []memberlist.Node
	c.mu.Lock()
	list := c.list
	if list == nil { // Run is returning
		c.mu.Unlock()
		return
	}
	for topic := range c.unsent {
		e, _ := c.topics.get(key{c.self.member.Incarnation, topic})
		r, small := newRumor(e)
		if small {
			rumors = append(rumors, r)
		}
		for _, p := range c.peers {
			if p.reachable && (!small || p.link.tcpOnly()) {
				c.queueTopic(p, e.key)
			}
		}
	}
	clear(c.unsent)
	if len(rumors) > 0 {
		for _, p := range c.peers {
			if p.reachable {
				to = append(to, p.node)
			}
		}
	}
	c.mu.Unlock()
	for _, r := range rumors {
		c.rumors.QueueBroadcast(r)
		for i := range to {
			list.SendBestEffort(&to[i], r.message) // the rumor makes up for lost packets
		}
	}
}

// queueTopic queues a topic for a peer. Called with mu held.
func (c *Cluster) queueTopic(p *peer, k key) {
	if p.queued == nil {
		p.queued = map[key]struct{}{}
	}
	p.queued[k] = struct{}{}
	wake(c.wakeSender)
}

// queueOwnTopics queues those of this member's topics that p has not received in a stream. Called
// with mu held.
func (c *Cluster) queueOwnTopics(p *peer) {
	for _, topic := range c.topics.names(c.self.member.Incarnation) {
		k := key{c.self.member.Incarnation, topic}
		if e, _ := c.topics.get(k); e.version > p.delivered[topic] {
			c.queueTopic(p, k)
		}
	}
}

// nextPeer returns a peer that needs a ping or has topics queued, and sets its sending flag.
func (c *Cluster) nextPeer() *peer {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		if p.reachable && !p.sending && (len(p.queued) > 0 || (p.needsProbe() && !p.probed)) {
			p.sending = true
			return p
		}
	}
	return nil
}

// sendTo pings p if necessary and sends its queued topics, retrying once. Topics that still fail
// are delivered by a later state sync.
func (c *Cluster) sendTo(ctx context.Context, list *memberlist.Memberlist, p *peer) {
	defer func() {
		c.mu.Lock()
		p.sending = false
		c.mu.Unlock()
	}()
	c.mu.Lock()
	node := p.node
	proved := !p.needsProbe()
	p.probed = true
	c.mu.Unlock()
	at := &net.UDPAddr{IP: node.Addr, Port: int(node.Port)}
	for try := 0; try < maxProbes && !proved && ctx.Err() == nil; try++ {
		_, err := list.Ping(node.Name, at) // NotifyPingComplete fires only for memberlist's own pings
		proved = err == nil
		c.mu.Lock()
		if proved {
			c.markAlive(p)
		} else if !p.unconfirmed {
			p.unconfirmed = true
			wake(c.wakeNotifier)
		}
		c.mu.Unlock()
	}
	for ctx.Err() == nil {
		message, versions := c.nextBatch(p)
		if message == nil {
			return
		}
		err := list.SendReliable(&node, message)
		if err != nil && ctx.Err() == nil {
			err = list.SendReliable(&node, message)
		}
		c.mu.Lock()
		if err != nil {
			p.queued = nil
			c.stats.Unsent++
			c.mu.Unlock()
			return
		}
		if p.delivered == nil {
			p.delivered = map[string]uint64{}
		}
		maps.Copy(p.delivered, versions)
		c.mu.Unlock()
	}
}

// nextBatch dequeues and encodes up to maxBatch bytes of topics for p. It also returns the versions
// of our own topics in the batch.
func (c *Cluster) nextBatch(p *peer) (b []byte, versions map[string]uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	versions = map[string]uint64{}
	for k := range p.queued {
		e, ok := c.topics.get(k)
		if ok && len(b) > 0 && len(b)+len(e.body) > maxBatch {
			break
		}
		delete(p.queued, k)
		if !ok {
			continue
		}
		if b == nil {
			b = append(b, kindDirect)
		}
		b = e.append(b)
		if k.member == c.self.member.Incarnation {
			versions[k.topic] = e.version
		}
	}
	return b, versions
}
