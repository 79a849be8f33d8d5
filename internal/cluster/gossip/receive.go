package gossip

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"roost"
)

// receiveTopics takes topics from others. New rumors are passed on; what came directly is not, because its member, or
// whoever compared states, sends it to everybody.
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
		e.body = bytes.Clone(e.body) // memberlist's buffer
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
		c.stats.Garbled++
	}
	c.mu.Unlock()
	wake(c.wakeNotifier)
	for _, r := range rumors {
		c.rumors.QueueBroadcast(r)
	}
}

// LocalState is sent to a member to compare states with: who we are, and which versions we have. The one that has more sends it.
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
		c.stats.Garbled++
		return
	}
	p := c.peers[from]
	if p == nil || !p.heard {
		return
	}
	for incarnation := range c.topics.members {
		if q := c.peers[incarnation]; incarnation == from || q != nil && !q.heard {
			continue // it has its own topics, and those of members that are gone are not sent
		}
		for _, k := range c.topics.missing(there, incarnation) {
			c.queueTopic(p, k)
		}
	}
}

// notifyLoop calls Members, Told, Datagram and Rekeyed when something is new.
func (c *Cluster) notifyLoop(ctx context.Context) {
	type news struct {
		from roost.Member
		entry
	}
	tell := func(all []news) {
		slices.SortFunc(all, func(a, b news) int { // as each member said it
			return cmp.Or(cmp.Compare(a.from.ID, b.from.ID), cmp.Compare(a.version, b.version))
		})
		for _, n := range all {
			if c.opts.Told != nil {
				c.opts.Told(n.from, n.topic, n.body)
			}
		}
	}
	var before []roost.Member
	spoke := map[roost.MemberID]roost.Incarnation{} // which incarnation's topics were reported last under each name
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
		var all, last []news // last: of members that are gone by now
		c.mu.Lock()
		current := c.current()
		as := map[roost.Incarnation]roost.Member{}
		for id, k := range current {
			incarnation := k.member.Incarnation
			if incarnation == c.self.member.Incarnation {
				continue
			}
			as[incarnation] = k.as
			// All topics of an incarnation that is new under this name are reported. That includes those that were reported before it was
			// lost, or before another one had its name, because the process may have dropped them since.
			if spoke[id] != incarnation {

				spoke[id] = incarnation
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
			case p == nil || !p.heardBefore: // it waits for its member to be heard
			case is:
				delete(c.unreported, k)
				all = append(all, news{from, e})
			default:
				for id, incarnation := range spoke {
					if incarnation == k.member && current[id].peer == nil { // it went since the last round
						from = p.member
						from.ID = id
						delete(c.unreported, k)
						last = append(last, news{from, e})
					}
				}
			}
		}
		maps.DeleteFunc(spoke, func(id roost.MemberID, _ roost.Incarnation) bool { return current[id].peer == nil })
		keys := c.rekeyed
		c.rekeyed = false
		c.mu.Unlock()

		tell(last) // while they still count as members: it may be why they went
		if members := sorted(current); first || !slices.Equal(members, before) {
			c.logChange(before, members)
			before, first = members, false
			if c.opts.Members != nil {
				c.opts.Members(slices.Clone(members))
			}
		}
		tell(all)
		if keys && c.opts.Rekeyed != nil {
			c.opts.Rekeyed(c.Keys())
		}
	}
}
