package gossip

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"roost/internal/core"
)

// receiveTopics stores topics received from other members. If pass is set, the entries are rumors,
// and new ones are gossiped onward. Direct messages are not forwarded, because their owner or a
// state sync delivers them to every member.
func (c *Cluster) receiveTopics(entries []byte, pass bool) {
	var rumors []rumor
	c.mu.Lock()
	err := readEntries(entries, func(e entry) {
		if e.member == c.self.member.Incarnation || c.peerOf(e.member) == nil {
			return
		}
		if old, ok := c.topics.get(e.key); ok && old.version >= e.version {
			return
		}
		e.body = bytes.Clone(e.body) // memberlist owns the buffer
		if _, err := c.topics.put(e); err != nil {
			c.stats.Dropped++
			return
		}
		c.unreported[e.key] = struct{}{}
		if r, ok := newRumor(e); ok && pass {
			rumors = append(rumors, r)
		}
	})
	if err != nil {
		c.stats.Malformed++
	}
	c.mu.Unlock()
	wake(c.wakeNotifier)
	for _, r := range rumors {
		c.rumors.QueueBroadcast(r)
	}
}

// LocalState returns the payload of a state sync: this member's incarnation and the version of each
// topic that it holds. The side with the newer version then sends the topic.
func (d delegate) LocalState(bool) []byte {
	d.c.mu.Lock()
	defer d.c.mu.Unlock()
	return d.c.topics.digest(append([]byte(nil), d.c.self.member.Incarnation[:]...))
}

func (d delegate) MergeRemoteState(state []byte, _ bool) {
	c := d.c
	r := reader{rest: state}
	from := r.incarnation()
	there := map[key]uint64{}
	err := readEntries(r.rest, func(e entry) { there[e.key] = e.version })
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || r.short {
		c.stats.Malformed++
		return
	}
	p := c.peers[from]
	if p == nil || !p.reachable {
		return
	}
	for incarnation := range c.topics.members {
		if q := c.peers[incarnation]; incarnation == from || (q != nil && !q.reachable) {
			continue // skip the peer's own topics and those of departed members
		}
		for _, k := range c.topics.missing(there, incarnation) {
			c.queueTopic(p, k)
		}
	}
}

// notifyLoop delivers updates to the callbacks in Options.
func (c *Cluster) notifyLoop(ctx context.Context) {
	type topicUpdate struct {
		from core.Member
		entry
	}
	deliver := func(all []topicUpdate, to func(core.Member, string, []byte)) {
		slices.SortFunc(all, func(a, b topicUpdate) int { // in the order each member published them
			return cmp.Or(cmp.Compare(a.from.ID, b.from.ID), cmp.Compare(a.version, b.version))
		})
		for _, n := range all {
			if to != nil {
				to(n.from, n.topic, n.body)
			}
		}
	}
	var before []core.Member
	lastReported := map[core.MemberID]core.Incarnation{} // by name, the incarnation last reported
	first := true
	for {
		select {
		case <-ctx.Done():
			return
		case d := <-c.incoming:
			c.opts.Datagram(d.from, d.topic, d.body)
			continue
		case <-c.wakeNotifier:
		}
		var all, last, late []topicUpdate // of current members, of those that have just departed, and of earlier ones
		c.mu.Lock()
		current := c.current()
		as := map[core.Incarnation]core.Member{}
		for id, k := range current {
			incarnation := k.member.Incarnation
			if incarnation == c.self.member.Incarnation {
				continue
			}
			as[incarnation] = k.as
			// Report all topics of an incarnation that is new under this name. That includes topics
			// reported before the member was lost or before another process took its name, because
			// the receiver may have discarded them since.
			if lastReported[id] != incarnation {
				lastReported[id] = incarnation
				for _, topic := range c.topics.names(incarnation) {
					c.unreported[key{incarnation, topic}] = struct{}{}
				}
			}
		}
		for k := range c.unreported {
			p := c.peers[k.member]
			e, ok := c.topics.get(k)
			from, is := as[k.member]
			switch {
			case !ok:
				delete(c.unreported, k)
			case p == nil || !p.wasReachable: // hold the topic until its member has joined
			case is:
				delete(c.unreported, k)
				all = append(all, topicUpdate{from, e})
			default:
				for id, incarnation := range lastReported {
					if incarnation == k.member && current[id].peer == nil { // departed since the last round
						from = p.member
						from.ID = id
						delete(c.unreported, k)
						last = append(last, topicUpdate{from, e})
					}
				}
				if _, pending := c.unreported[k]; pending && p.left {
					delete(c.unreported, k)
					if p.verified && !p.forgotten && !c.hasSuccessor(p) {
						late = append(late, topicUpdate{p.member, e})
					}
				}
			}
		}
		maps.DeleteFunc(lastReported, func(id core.MemberID, _ core.Incarnation) bool { return current[id].peer == nil })
		keys := c.rekeyed
		c.rekeyed = false
		dropped := c.addressDropped
		c.addressDropped = false
		c.mu.Unlock()

		deliver(last, c.opts.OnTopic) // before Members drops them: a topic may explain the departure
		if members := sorted(current); first || !slices.Equal(members, before) {
			c.logChange(before, members)
			before = members
			first = false
			if c.opts.Members != nil {
				c.opts.Members(slices.Clone(members))
			}
		}
		deliver(all, c.opts.OnTopic)
		deliver(late, c.opts.OnLateTopic)
		if keys && c.opts.Rekeyed != nil {
			c.opts.Rekeyed(c.Keys())
		}
		if dropped && c.opts.AddressDropped != nil {
			c.opts.AddressDropped()
		}
	}
}
