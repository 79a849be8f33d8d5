package gossip

import (
	"cmp"
	"slices"
	"time"

	"roost/internal/core"
)

// Stats holds figures for metrics and debugging. Its counters never decrease.
type Stats struct {
	Peers   []PeerStats // reachable peers sorted by ID, including those with duplicate names
	Missing int         // addresses of former or potential members that are being retried
	Topics  int         // topics stored, across all members
	Held    int         // total size of those topics in bytes
	Health  int         // 0 if this process keeps up with gossip; higher is worse

	Refused    Refused
	Dropped    uint64 // messages, topics and streams dropped because of a limit
	Malformed  uint64 // messages that were decrypted but malformed
	Unsent     uint64 // sends that failed twice; the member gets the data later
	Duplicates int    // processes that have shared a name too long for it to be a restart
}

// PeerStats describes another process in the cluster.
type PeerStats struct {
	Member   core.Member
	Since    time.Time     // when the peer became reachable
	Answered time.Time     // its last response to our pings; other members ping it too
	RTT      time.Duration // round-trip time of that ping
}

// Stats returns the current statistics.
func (c *Cluster) Stats() Stats {
	c.mu.Lock()
	s := c.stats
	list := c.list
	for _, p := range c.peers {
		if p.reachable {
			s.Peers = append(s.Peers, PeerStats{p.member, p.since, p.answered, p.rtt})
		}
	}
	s.Missing = c.contacts.missing()
	for _, of := range c.topics.members {
		s.Topics += len(of.topics)
	}
	s.Held = c.topics.size
	c.mu.Unlock()
	slices.SortFunc(s.Peers, func(a, b PeerStats) int {
		return cmp.Or(cmp.Compare(a.Member.ID, b.Member.ID), a.Since.Compare(b.Since))
	})
	if list != nil {
		s.Health = list.GetHealthScore()
	}
	s.Refused.Key = c.logFilter.key.Load()
	s.Refused.Cluster = c.logFilter.cluster.Load()
	s.Refused.Protocol = c.logFilter.protocol.Load()
	s.Dropped += c.transport.tooMany.Load()
	return s
}
