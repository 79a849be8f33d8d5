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
	// maxPacket is how large a topic may be to go by packet, with what it is wrapped in: memberlist's packets have 1,400 bytes.
	maxPacket = 1200
	// maxSends is how many streams sendLoop has open at once. A member that hangs holds its place for streamTime,
	// and is found dead before there are many.
	maxSends = 16
	// maxBatch is how much one stream brings: more waits for the next.
	maxBatch = 8 << 20
	// maxProbes is how often a new member is pinged. Each ping takes up to probeTime.
	maxProbes = 3
)

// Tell replaces the body of one of this member's topics; nil withdraws it. It returns at once; all members that are heard have it
// soon, others when they are heard. The body is not to be changed afterwards. What is over MaxTopics or MaxTold is refused.
func (c *Cluster) Tell(topic string, body []byte) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	k := key{c.self.member.Incarnation, topic}
	old, said := c.topics.get(k)
	if said && bytes.Equal(old.body, body) && (old.body == nil) == (body == nil) || !said && body == nil {
		return nil
	}
	if _, err := c.topics.put(entry{k, c.lastVersion + 1, body}); err != nil {
		return fmt.Errorf("tell %q: %w", topic, err)
	}
	c.lastVersion++
	c.unsent[topic] = struct{}{}
	wake(c.wakeSender)
	return nil
}

// rumor is a small topic that goes from member to member, until a later one replaces it.
type rumor struct {
	of      key
	message []byte
}

// newRumor reports whether e is small enough for one.
func newRumor(e entry) (rumor, bool) {
	if len(e.body) > maxPacket {
		return rumor{}, false
	}
	message := e.append([]byte{kindRumor})
	return rumor{e.key, message}, len(message) <= maxPacket
}

func (r rumor) Name() string                          { return string(r.of.member[:]) + r.of.topic }
func (r rumor) Invalidates(memberlist.Broadcast) bool { return false } // the name says it
func (r rumor) Message() []byte                       { return r.message }
func (r rumor) Finished()                             {}

// GetBroadcasts returns what goes along with a packet of memberlist's.
func (d delegate) GetBroadcasts(overhead, limit int) [][]byte {
	if !d.c.leaving.Load() {
		return d.c.rumors.GetBroadcasts(overhead, limit)
	}
	bye := append([]byte{kindBye}, d.c.self.member.Incarnation[:]...)
	return append(d.c.rumors.GetBroadcasts(overhead, limit-overhead-len(bye)), bye)
}

// sendLoop sends this member's topics to the others: small ones as a packet to each and as a rumor, the rest by streams.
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

// sendSmall sends new topics that are small, and queues those that are large.
func (c *Cluster) sendSmall() {
	var rumors []rumor
	var to []memberlist.Node
	c.mu.Lock()
	list := c.list
	if list == nil { // Run ends
		c.mu.Unlock()
		return
	}
	for topic := range c.unsent {
		e, _ := c.topics.get(key{c.self.member.Incarnation, topic})
		if r, ok := newRumor(e); ok {
			rumors = append(rumors, r)
			continue
		}
		for _, p := range c.peers {
			if p.heard {
				c.queueTopic(p, e.key)
			}
		}
	}
	clear(c.unsent)
	if len(rumors) > 0 {
		for _, p := range c.peers {
			if p.heard {
				to = append(to, p.node)
			}
		}
	}
	c.mu.Unlock()
	for _, r := range rumors {
		c.rumors.QueueBroadcast(r)
		for i := range to {
			list.SendBestEffort(&to[i], r.message) // what is lost comes as a rumor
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

// nextPeer returns a peer that needs a ping or has topics queued, and marks it.
func (c *Cluster) nextPeer() *peer {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		if p.heard && !p.sending && (len(p.queued) > 0 || p.needsProbe() && !p.probed) {
			p.sending = true
			return p
		}
	}
	return nil
}

// sendTo pings a new peer, and sends it what is queued, with a second try. What fails then arrives when
// states are compared.
func (c *Cluster) sendTo(ctx context.Context, list *memberlist.Memberlist, p *peer) {
	defer func() {
		c.mu.Lock()
		p.sending = false
		c.mu.Unlock()
	}()
	c.mu.Lock()
	node, proved := p.node, !p.needsProbe()
	p.probed = true
	c.mu.Unlock()
	at := &net.UDPAddr{IP: node.Addr, Port: int(node.Port)}
	for try := 0; try < maxProbes && !proved && ctx.Err() == nil; try++ {
		_, err := list.Ping(node.Name, at) // NotifyPingComplete is for memberlist's own pings only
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

// nextBatch takes topics that are queued for a peer, up to maxBatch bytes. It also returns which versions of our own topics
// are in it.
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
