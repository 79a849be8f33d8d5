package gossip

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

// memberlist keeps a peer alive if it responds over TCP, or through other members. Datagrams need a
// direct path for UDP, and requests one for TCP, so a balancer checks both whenever one has failed.
// A healthy link is never checked.

const (
	// checkEvery is the pause between two checks of a link that is failing.
	checkEvery = time.Second
	// blockedAfter is how long all checks must fail before the link is reported. By then memberlist
	// has dropped a peer that has crashed, hung or been replaced in an upgrade.
	blockedAfter = 7 * time.Second
	// maxDetoured is the length of a peer's queue of datagrams that wait for a stream. It holds one
	// round of rate reports. Excess datagrams are dropped and counted.
	maxDetoured = 32
)

// link is the state of the direct path to a peer. The zero value is a working link.
type link struct {
	checking bool
	udpSince time.Time // start of the current run of failed pings; zero if UDP works
	tcpSince time.Time // start of the current run of failed dials; zero if TCP works
	blocked  core.Blocked

	detoured [][]byte // datagrams waiting for a stream
	detours  bool     // sendDetoured is running
}

// tcpOnly reports whether messages that normally travel in packets need a stream.
func (l *link) tcpOnly() bool { return !l.udpSince.IsZero() && l.tcpSince.IsZero() }

// record stores the result of a check that started at began.
func (l *link) record(udpWorks, tcpWorks bool, began, now time.Time) {
	lasts := func(since *time.Time, works bool) bool {
		if works {
			*since = time.Time{}
		} else if since.IsZero() {
			*since = began
		}
		return !works && now.Sub(*since) >= blockedAfter
	}
	switch udp, tcp := lasts(&l.udpSince, udpWorks), lasts(&l.tcpSince, tcpWorks); {
	case udp && tcp:
		l.blocked = core.BlockedBoth
	case udp:
		l.blocked = core.BlockedUDP
	case tcp:
		l.blocked = core.BlockedTCP
	default:
		l.blocked = ""
	}
}

// pingFailed is memberlist's DisableTcpPingsForNode, its only callback for a direct ping that timed
// out. It leaves TCP pings enabled.
func (c *Cluster) pingFailed(node string) bool {
	c.suspectLink(func(p *peer) bool { return p.node.Name == node })
	return false
}

func (c *Cluster) dialFailed(address string) {
	c.suspectLink(func(p *peer) bool { return p.member.Addr == address })
}

// suspectLink starts checking the links to the reachable peers that match. Agents check nothing,
// because they have no status to report the result in.
func (c *Cluster) suspectLink(match func(*peer) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := c.list
	if list == nil || c.self.member.Roles&core.Balancer == 0 {
		return
	}
	for _, p := range c.peers {
		if p.reachable && !p.link.checking && match(p) {
			p.link.checking = true
			c.tasks.Go(func() { c.watchLink(c.transport.life, list, p) })
		}
	}
}

// watchLink checks the link to p until it works, p is gone or ctx is done.
func (c *Cluster) watchLink(ctx context.Context, list *memberlist.Memberlist, p *peer) {
	for c.checkLink(ctx, list, p) {
		select {
		case <-ctx.Done():
			return
		case <-time.After(checkEvery):
		}
	}
}

// checkLink checks the link to p once, and reports whether it needs another check.
func (c *Cluster) checkLink(ctx context.Context, list *memberlist.Memberlist, p *peer) bool {
	c.mu.Lock()
	node := p.node
	member := p.member
	before := p.link
	c.mu.Unlock()
	began := time.Now()
	udpWorks := false
	for try := 0; try < maxProbes && !udpWorks && ctx.Err() == nil; try++ {
		_, err := list.Ping(node.Name, &net.UDPAddr{IP: node.Addr, Port: int(node.Port)})
		udpWorks = err == nil
	}
	roundTrip, tcpWorks := c.timeDial(ctx, member.Addr)
	if !udpWorks && tcpWorks && roundTrip > probeTimeout*3/4 {
		udpWorks = before.udpSince.IsZero() // pings time out on a slow link, which proves nothing
	}

	c.mu.Lock()
	if !p.reachable || p.left || ctx.Err() != nil {
		udpWorks = true
		tcpWorks = true
		before.blocked = "" // the departure is logged instead
	}
	p.link.record(udpWorks, tcpWorks, began, time.Now())
	p.link.checking = !udpWorks || !tcpWorks
	after := p.link
	if after.tcpOnly() && !before.tcpOnly() {
		c.queueOwnTopics(p) // the latest updates may have been lost
	}
	c.mu.Unlock()

	if after.blocked != before.blocked && after.blocked != "" {
		c.log.Warn("the gossip port of a member is blocked", "member", member.ID, "addr", member.Addr, "protocol", after.blocked)
	} else if after.blocked != before.blocked {
		c.log.Info("the gossip port of a member is no longer blocked", "member", member.ID, "addr", member.Addr)
	}
	return after.checking
}

// timeDial opens a connection and closes it again, which the peer ignores.
func (c *Cluster) timeDial(ctx context.Context, address string) (took time.Duration, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	began := time.Now()
	conn, err := c.transport.dialFastest(ctx, address)
	if err != nil {
		return 0, false
	}
	took = time.Since(began)
	conn.Close()
	return took, true
}

// detour queues a datagram for a peer that is reachable only by TCP. It is sent
// in a stream. Called with mu held, while Run is running.
func (c *Cluster) detour(list *memberlist.Memberlist, p *peer, message []byte) {
	if len(p.link.detoured) == maxDetoured {
		c.stats.Dropped++
		return
	}
	p.link.detoured = append(p.link.detoured, message)
	if !p.link.detours {
		p.link.detours = true
		c.tasks.Go(func() { c.sendDetoured(list, p) })
	}
}

// sendDetoured sends p's queued datagrams in order. After a failure it drops the rest, which would
// be late.
func (c *Cluster) sendDetoured(list *memberlist.Memberlist, p *peer) {
	for failed := false; ; {
		c.mu.Lock()
		if failed || len(p.link.detoured) == 0 {
			p.link.detoured = nil
			p.link.detours = false
			c.mu.Unlock()
			return
		}
		node := p.node
		message := p.link.detoured[0]
		p.link.detoured = p.link.detoured[1:]
		c.mu.Unlock()
		failed = list.SendReliable(&node, message) != nil
	}
}

// Blocked returns the protocols that do not reach each member, for the members that have any.
func (c *Cluster) Blocked() map[core.MemberID]core.Blocked {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all map[core.MemberID]core.Blocked
	for id, p := range c.current() {
		if p.link.blocked == "" {
			continue
		}
		if all == nil {
			all = map[core.MemberID]core.Blocked{}
		}
		all[id] = p.link.blocked
	}
	return all
}
