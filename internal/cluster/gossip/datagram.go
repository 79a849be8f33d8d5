package gossip

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/hashicorp/memberlist"

	"roost"
)

const (
	// maxDatagrams is how many datagrams may wait in each direction. Further ones are dropped and counted.
	maxDatagrams = 256
	// maxRoundTrip is how slow the way to a peer and back may be before its datagrams are dropped as late.
	maxRoundTrip = time.Second
)

// datagram is a message for one incarnation of a balancer. Its times are those since a process started, so clocks need not agree.
type datagram struct {
	from, to roost.Incarnation
	sent     time.Duration // rises with each datagram, so that a replay has no effect
	// echo is the time on the receiver's clock at which the datagram was sent, less the delay of the receiver's last datagram on its
	// way here. The receiver gets the round-trip time from it, as in NTP. It is zero if there was no such datagram.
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

// Broadcast sends one packet to each balancer that is heard, and returns at once. It is for figures that are soon replaced: the packet
// is not stored, repeated or forwarded, and it is dropped if it arrives late or after a newer one. Agents do not get it. The body must
// not change afterwards.
func (c *Cluster) Broadcast(topic string, body []byte) error {
	if size := len(topic) + len(body); size > maxPacket {
		return fmt.Errorf("broadcast %q: %w: %d bytes, and a packet has %d", topic, ErrTooLarge, size, maxPacket)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queueDatagram(c.outgoing, datagram{from: c.self.member.Incarnation, topic: topic, body: body})
	return nil
}

// queueDatagram is called with mu held.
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
		if list == nil || !p.heard || p.isAgent() {
			continue
		}
		d.to, d.sent, d.echo = incarnation, c.lastDatagram, 0
		if last := p.lastDatagram; last.sent > 0 {
			d.echo = last.sent + d.sent - last.received
		}
		nodes, packets = append(nodes, p.node), append(packets, d.encode())
	}
	c.mu.Unlock()
	for i := range nodes {
		list.SendBestEffort(&nodes[i], packets[i]) // if it is lost, the next one replaces it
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
	if d.to != c.self.member.Incarnation || p == nil || !p.heard || p.isAgent() || d.sent <= p.lastDatagram.sent {
		return nil
	}
	now := time.Since(c.created)
	p.lastDatagram = datagramClock{d.sent, now}
	if d.echo == 0 || now-d.echo <= maxRoundTrip {
		d.body = bytes.Clone(d.body) // memberlist's buffer
		c.queueDatagram(c.incoming, d)
	}
	return nil
}
