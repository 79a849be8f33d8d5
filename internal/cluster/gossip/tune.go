package gossip

import (
	"crypto/sha256"
	"fmt"
	"log"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

// label returns the cleartext prefix of every message. The encryption authenticates it.
func label(cluster string, major int) string {
	sum := sha256.Sum256([]byte(cluster))
	return fmt.Sprintf("roost%d-%x", major, sum[:6])
}

// The intervals are tuned for 2 to 50 balancers on one network. The cost of an idle member depends
// on how often it wakes up; BenchmarkIdle measures it.
const (
	// probeEvery is roughly how often each member is probed by one of the others. All members
	// detect a crash within 2.5 to 3.5 s, or 4 s with 50 members.
	probeEvery = 500 * time.Millisecond
	// probeTimeout is the timeout of a direct probe, after which other members probe indirectly.
	// Within one site a probe takes 1 ms.
	probeTimeout = 200 * time.Millisecond
	// suspicion is the time that a suspected member has to refute the suspicion, in multiples of
	// probeEvery. It is longer in large clusters.
	suspicion = 3
	// gossipEvery is the interval for gossiping updates that may not have arrived directly. An
	// update reaches 50 members within a second.
	gossipEvery = 500 * time.Millisecond
	// agentSlowdown is the factor by which an agent's intervals are longer, because an agent shares
	// a small machine with the nodes that it announces. Agents outnumber balancers, so together
	// they still detect a crash as quickly.
	agentSlowdown = 4
	// compareEvery is the interval at which a member syncs its full state with another.
	compareEvery = 10 * time.Second
	// compareSoon sets the delay of the two extra syncs after a membership change. Each waits
	// between one and two times this long.
	compareSoon = time.Second
	// rumorMult makes each member retransmit a small topic 3 times, or 6 times in a cluster of ten.
	// Rumors only repair losses among the packets that the topic's owner sent to every member. With
	// 50 members, one in 400 of those that missed the packet also misses the rumor, and gets the
	// topic in the next state sync.
	rumorMult = 3
	// leaveTimeout is the timeout for delivering the leave message. Without that message, peers
	// notice the departure 2 to 3 s later.
	leaveTimeout = time.Second
)

func (c *Cluster) config() *memberlist.Config {
	conf := memberlist.DefaultLANConfig()
	conf.Name = c.self.nodeName()
	conf.Label = c.logFilter.label
	conf.Transport = c.transport
	conf.ProtocolVersion = memberlist.ProtocolVersionMax
	conf.Keyring = c.keys
	conf.GossipVerifyIncoming = true
	conf.GossipVerifyOutgoing = true
	// LZW would run again for each receiver, and large payloads are already compact.
	conf.EnableCompression = false
	conf.UDPBufferSize = maxPayload - checksumBytes
	conf.DisableTcpPingsForNode = c.pingFailed
	conf.TCPTimeout = streamTimeout
	conf.ProbeInterval = probeEvery
	conf.ProbeTimeout = probeTimeout
	conf.SuspicionMult = suspicion
	conf.SuspicionMaxTimeoutMult = 3
	conf.GossipInterval = gossipEvery
	conf.GossipToTheDeadTime = gossipToDead
	conf.PushPullInterval = compareEvery
	if c.self.member.Roles == core.Agent {
		conf.ProbeInterval = agentSlowdown * probeEvery
		conf.GossipInterval = agentSlowdown * gossipEvery
	}
	d := delegate{c}
	conf.Delegate = d
	conf.Events = d
	conf.Alive = d
	conf.Ping = d
	conf.Logger = log.New(c.logFilter, "", 0)
	return conf
}
