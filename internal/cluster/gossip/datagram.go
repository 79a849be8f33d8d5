package gossip

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

const (
	// maxDatagrams is the length of the datagram queue in each direction. Excess datagrams are
	// dropped and counted.
	maxDatagrams = 256
	// maxRoundTrip is the round-trip time above which a peer's datagrams are dropped as stale.
	maxRoundTrip = time.Second
)

// datagram is a message for one incarnation of a balancer. Its times are relative to the start of a
// process, so clocks need not be synchronized.
type datagram struct {
	from, to core.Incarnation
	sent     time.Duration // increases with each datagram, so that replays are ignored
	// echo is the send time on the receiver's clock, minus the transit time of the receiver's last
	// datagram. The receiver computes the round-trip time from it, as in NTP. It is zero if no
	// datagram has arrived from the receiver.
	echo  time.Duration
	topic string
	body  []byte
}

// datagramClock holds the times of a peer's last datagram.
type datagramClock struct{ sent, received time.Duration }

func (d *datagram) encode() []byte {
	b := append([]byte{kindDatagram}, d.from[:]...)
	b = append(b, d.to[:]...)
	b = binary.AppendUvarint(b, uint64(d.sent))
	b = binary.AppendUvarint(b, uint64(d.echo))
	b = appendText(b, d.topic)
	return append(b, d.body...)
}

func readDatagram(b []byte) (datagram, error) {
	r := reader{rest: b}
	d := datagram{from: r.incarnation(), to: r.incarnation(), sent: time.Duration(r.number()), echo: time.Duration(r.number()), topic: string(r.text())}
	if r.short {
		return datagram{}, errShort
	}
	d.body = r.rest
	return d, nil
}

// Broadcast sends one packet to each reachable balancer, but not to agents, and does not block. It
// is meant for short-lived measurements: the packet is not stored, retransmitted or forwarded, and
// it is dropped if it arrives late or after a newer one. A balancer that is reachable only by
// TCP gets it in a stream. The caller must not modify body afterwards.
func (c *Cluster) Broadcast(topic string, body []byte) error {
	if size := len(topic) + len(body); size > MaxDatagram {
		return fmt.Errorf("broadcast %q: %w: %d bytes, but a packet holds %d", topic, ErrTooLarge, size, MaxDatagram)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueDatagram(c.outgoing, datagram{from: c.self.member.Incarnation, topic: topic, body: body})
	return nil
}

// queueDatagram queues d, or drops it if the queue is full. Called with mu held.
func (c *Cluster) queueDatagram(queue chan<- datagram, d datagram) {
	select {
	case queue <- d:
	default:
		c.stats.Dropped++
	}
}

func (c *Cluster) sendDatagram(d datagram) {
	var nodes []memberlist.Node
	var packets [][]byte
	c.mu.Lock()
	list := c.list
	c.lastDatagram = max(c.lastDatagram+1, time.Since(c.created))
	for incarnation, p := range c.peers {
		if list == nil || !p.reachable || p.isAgent() {
			continue
		}
		d.to = incarnation
		d.sent = c.lastDatagram
		d.echo = 0
		if last := p.lastDatagram; last.sent > 0 {
			d.echo = last.sent + d.sent - last.received
		}
		if p.link.tcpOnly() {
			c.detour(list, p, d.encode())
			continue
		}
		nodes = append(nodes, p.node)
		packets = append(packets, d.encode())
	}
	c.mu.Unlock()
	for i := range nodes {
		list.SendBestEffort(&nodes[i], packets[i]) // the next datagram makes up for a loss
	}
}

func (c *Cluster) receiveDatagram(b []byte) error {
	d, err := readDatagram(b)
	if err != nil || c.opts.Datagram == nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peers[d.from]
	if d.to != c.self.member.Incarnation || p == nil || !p.reachable || p.isAgent() || d.sent <= p.lastDatagram.sent {
		return nil
	}
	now := time.Since(c.created)
	p.lastDatagram = datagramClock{d.sent, now}
	if d.echo == 0 || now-d.echo <= maxRoundTrip {
		d.body = bytes.Clone(d.body) // memberlist owns the buffer
		c.queueDatagram(c.incoming, d)
	}
	return nil
}
