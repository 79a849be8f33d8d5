package gossip

import (
	"context"
	"crypto/tls"
	"fmt"
	"maps"
	"time"

	"roost/internal/core"
)

// The address of a departed member may go to another installation with the same key, and a join
// would merge the two. How long the address is retried therefore depends on how the member went:
//
//	crashed or cut off      forever
//	stopped                 for keepTopics
//	retired or forgotten    no more
//
// A retry joins only if the expected member responds. Seeds are always retried, and joined whichever
// member responds.

// gossipToDead is how long memberlist keeps sending packets to a member that it has declared dead.
const gossipToDead = 30 * time.Second

// departure records that the member at an address has stopped, retired or been forgotten.
type departure struct {
	at    time.Time
	muted bool // memberlist believes that the member crashed, so its packets must be dropped
}

// Retire records that a process will not return once it has exited.
func (c *Cluster) Retire(incarnation core.Incarnation) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if p := c.peers[incarnation]; p != nil && !p.retired {
		p.retired = true
		c.noteDeparture(p, time.Now())
	}
}

// noteDeparture limits the retries of p's address if p has gone deliberately. The leave message,
// Retire and memberlist's notification arrive in any order. Called with mu held.
func (c *Cluster) noteDeparture(p *peer, now time.Time) {
	if p.reachable || !p.wasReachable || (!p.left && !p.retired) {
		return
	}
	for _, q := range c.peers {
		if q != p && q.member.Addr == p.member.Addr && (q.reachable || q.since.After(p.since)) {
			return // a later process has the address
		}
	}
	if p.retired {
		c.dropAddress(p.member.Addr, departure{at: now, muted: !p.left})
		return
	}
	c.departures[p.member.Addr] = departure{at: now}
	c.contacts.expireAt(p.member.Addr, now.Add(keepTopics))
	wake(c.wakeSeeker) // the address may be a seed only because the member registered it
}

// dropAddress stops retrying an address, unless Seeds returns it again. Called with mu held.
func (c *Cluster) dropAddress(address string, d departure) {
	delete(c.contacts, address)
	c.departures[address] = d
	c.addressDropped = true
	wake(c.wakeNotifier)
	wake(c.wakeSeeker)
}

// expireDepartures runs periodically with mu held. A departure outlasts the member's entry in a
// store or bucket.
func (c *Cluster) expireDepartures(now time.Time) {
	c.contacts.expire(now)
	maps.DeleteFunc(c.departures, func(_ string, d departure) bool { return now.Sub(d.at) > 2*keepTopics })
}

// Departed reports whether the last member at an address has recently stopped, retired or been
// forgotten. Seed sources in which members register themselves should omit such an address.
func (c *Cluster) Departed(address string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.departures[address]
	return ok
}

func (c *Cluster) isMuted(address string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.departures[address]
	return d.muted && time.Since(d.at) < gossipToDead
}

// Forget removes a permanently departed member from this and all other members, which stop retrying
// its address. It fails for a member that is still reachable; stop that member first.
func (c *Cluster) Forget(ctx context.Context, id core.MemberID) (missed map[core.MemberID]error, err error) {
	if err := c.forget(id); err != nil {
		return nil, err
	}
	return c.callAll(ctx, toForget, []byte(id)), nil
}

func (c *Cluster) forget(id core.MemberID) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current()[id].peer != nil {
		return fmt.Errorf("forget %s: member is still reachable", id)
	}
	for incarnation, p := range c.peers {
		if p.member.ID == id && !p.reachable {
			p.forgotten = true
			c.topics.drop(incarnation)
		}
	}
	for _, address := range c.contacts.lostAt(id) {
		c.dropAddress(address, departure{at: time.Now(), muted: true})
	}
	return nil
}

// mayJoin reports whether to join the member at an address that is being retried. If the address
// now belongs to a member that this one is not looking for, mayJoin drops it. A join cannot make
// that check, because the other side merges before this side has seen its name.
func (c *Cluster) mayJoin(ctx context.Context, address string) bool {
	c.mu.Lock()
	expected := c.contacts.expected(address)
	c.mu.Unlock()
	if expected == "" {
		return true
	}
	found, reachable := c.identify(ctx, address)
	c.mu.Lock()
	reassigned := found != "" && c.contacts.expected(address) == expected && len(c.contacts.lostAt(found)) == 0
	if reassigned {
		c.dropAddress(address, departure{at: time.Now(), muted: true})
	}
	c.mu.Unlock()
	if reassigned {
		c.log.Warn("another member has the address of a lost one; no longer retrying it", "addr", address, "lost", expected, "found", found)
	}
	return reachable && !reassigned
}

// identify returns the name in the certificate of the member at an address. The name is empty if
// the handshake fails, as it does with another key.
func (c *Cluster) identify(ctx context.Context, address string) (name core.MemberID, reachable bool) {
	conn, err := c.transport.DialTimeout(address, dialTimeout)
	if err != nil {
		return "", false
	}
	defer conn.Close()
	conf, err := c.tlsConfig("")
	if err != nil {
		return "", true
	}
	conf.ServerName = identifyOnly
	secure := tls.Client(conn, conf)
	if secure.HandshakeContext(ctx) != nil {
		return "", true
	}
	state := secure.ConnectionState()
	name, _ = c.verifyMember(&state)
	return name, true
}
