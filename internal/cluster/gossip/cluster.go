// Package gossip lets the processes of a cluster find each other, publish topics, and send each
// other requests. It uses SWIM with Lifeguard (hashicorp/memberlist). In addition, members that
// lose contact keep trying to reconnect, so partitions heal.
//
// Each member writes only its own topics, and all members receive the latest version of each. On a
// healthy network that happens immediately. Otherwise it happens in the state sync that pairs of
// members perform every few seconds.
//
// Even if the network drops, duplicates, reorders or replays messages, a topic never reverts to an
// earlier version, and members that can reach each other converge on the same topics. All traffic
// is encrypted with the cluster key, and a replayed message has no effect.
//
// The package does not provide consensus. A member that is reachable from here may be
// unreachable from others, and its topics are only as fresh as the last contact with it.
package gossip

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"roost/internal/core"
)

// Options configures a member. All callbacks except Answer, Seeds and FindSeeds are called
// sequentially from one goroutine. A slow callback delays the others, but only updates that were
// superseded in the meantime are lost.
type Options struct {
	Self    core.Member // ID, Incarnation, Roles and Version; New sets Addr
	Cluster string      // cluster name; members of other clusters are rejected
	Bind    string      // host:port for packets and streams; port 0 picks a free port
	// Advertise is the IP address, with optional port, at which other members reach this one. If
	// empty, the address of Bind is used or, if that is a wildcard, the system's outbound source
	// address.
	Advertise string
	// Others holds the currently known addresses of other members, or of something that they share.
	// If any is on another machine, this member cannot use a loopback address.
	Others []string
	// OthersUnknown indicates that there may be members on machines that Others does not list.
	OthersUnknown bool
	// Keys are 16, 24 or 32 bytes long. The first encrypts and all decrypt. At least one is
	// required.
	Keys [][]byte
	// Seeds, if not nil, returns host:port addresses at which members may be found. It is called
	// periodically and may be slow.
	Seeds func(context.Context) []string
	// FindSeeds, if not nil, runs for as long as Run does. It should call SeedsChanged when Seeds
	// has new results.
	FindSeeds func(context.Context, *Cluster)
	// Known holds the addresses that Cluster.Known returned in the previous run.
	Known []string
	// KnownNames holds the names of the members at those addresses, as far as they are known.
	KnownNames map[string]core.MemberID

	// Members receives all reachable members, including this one, sorted by ID. It is called for a
	// new member before OnTopic is.
	Members func([]core.Member)
	// OnTopic receives the latest version of another member's topic; a nil body withdraws the topic.
	// Topics stay in effect when their member becomes unreachable, and after it restarts until it
	// sends new ones. They are delivered again when the member returns.
	OnTopic func(from core.Member, topic string, body []byte)
	// OnLateTopic is like OnTopic, for a version that the member's own leave message has overtaken. Members no longer
	// lists that member. This is common after a stall, because memberlist handles its newest packets first.
	OnLateTopic func(from core.Member, topic string, body []byte)
	// Datagram receives messages that other balancers sent with Broadcast. If it is nil, they are
	// dropped.
	Datagram func(from core.Incarnation, topic string, body []byte)
	// Answer handles requests sent with Call and may be called concurrently. The text of an error is
	// returned to the sender. If Answer is nil, requests are rejected.
	Answer func(ctx context.Context, from core.MemberID, question []byte) ([]byte, error)
	// Stream receives a stream that another member opened with Open, and must close it. Run waits
	// for the calling goroutine before it returns. If Stream is nil, streams are rejected.
	Stream func(from core.MemberID, conn net.Conn)
	// Rekeyed receives the keys after any member has changed them, so that they can be saved for
	// the next start.
	Rekeyed func(keys [][]byte)
	// AddressDropped is called after Known has lost the address of a member that will not return.
	AddressDropped func()
	// Replaced is closed before Run ends if a new process takes over this member's name and port.
	Replaced <-chan struct{}

	Log     *slog.Logger // nil discards the log
	Network Network      // the zero value uses the real network
}

// Cluster represents this process's membership in a cluster. Create it with New and call Run once.
type Cluster struct {
	opts         Options
	log          *slog.Logger
	self         nodeMeta
	address      string // advertised address
	transport    *transport
	keys         *memberlist.Keyring
	rumors       memberlist.TransmitLimitedQueue // small topics being gossiped
	cached       atomic.Pointer[credentials]
	logFilter    *logFilter
	questions    chan question // requests waiting to be handled
	wakeNotifier chan struct{} // for notifyLoop
	wakeSender   chan struct{} // for sendLoop
	wakeJoiner   chan struct{} // for joinLoop
	wakeSeeker   chan struct{} // for seedLoop

	created  time.Time
	outgoing chan datagram // for sendLoop
	incoming chan datagram // for notifyLoop

	tasks          sync.WaitGroup // goroutines started by spawn
	rekeying       sync.Mutex     // serializes key changes
	keyChanges     uint64         // changes made by AddKey, UseKey and RemoveKey; guarded by rekeying
	reachableCount atomic.Int32   // number of other reachable members
	leaving        atomic.Bool    // once set, every packet carries the leave message

	// mu guards the fields below. memberlist calls the delegate with its own lock held, so never
	// call memberlist while holding mu.
	mu             sync.Mutex
	list           *memberlist.Memberlist // nil unless Run is running
	peers          map[core.Incarnation]*peer
	handoverAt     time.Time // see LastHandover
	topics         topicStore
	unreported     map[key]struct{}    // topics not yet passed to OnTopic
	unsent         map[string]struct{} // own topics that changed and were not yet sent
	contacts       contacts
	departures     map[string]departure // by address
	lastVersion    uint64               // highest version of this member's topics
	lastQuestion   uint64               // number of the last request sent
	lastDatagram   time.Duration        // send time of the last datagram, relative to created
	pendingCalls   map[uint64]pendingCall
	earlyQuestions []earlyQuestion // held requests, at most maxQuestions
	compareAt      time.Time       // next state sync after a membership change; zero if none
	comparesLeft   int             // number of such syncs remaining
	returned       bool            // a lost member has become reachable again
	rekeyed        bool
	addressDropped bool
	stats          Stats
}

// New validates the options and opens the sockets, so that Self can report the address. Run closes
// the sockets.
func New(o Options) (*Cluster, error) {
	c := &Cluster{
		opts: o, log: o.Log, self: nodeMeta{member: o.Self, started: time.Now().UnixNano()},
		questions: make(chan question, maxQuestions), wakeNotifier: make(chan struct{}, 1), wakeSender: make(chan struct{}, 1),
		wakeJoiner: make(chan struct{}, 1), wakeSeeker: make(chan struct{}, 1),
		peers: map[core.Incarnation]*peer{}, unreported: map[key]struct{}{}, unsent: map[string]struct{}{}, contacts: contacts{},
		pendingCalls: map[uint64]pendingCall{}, departures: map[string]departure{},
		created: time.Now(), outgoing: make(chan datagram, maxDatagrams), incoming: make(chan datagram, maxDatagrams),
	}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	c.logFilter = newLogFilter(c.log, label(o.Cluster, major))
	c.rumors.RetransmitMult = rumorMult
	c.rumors.NumNodes = func() int { return int(c.reachableCount.Load()) + 1 }
	if err := c.self.check(); err != nil {
		return nil, err
	}
	if len(o.Keys) == 0 {
		return nil, errors.New("a cluster needs a key")
	}
	var err error
	c.keys, err = memberlist.NewKeyring(o.Keys, o.Keys[0])
	if err != nil {
		return nil, fmt.Errorf("read the cluster's keys: %w", err)
	}
	network := o.Network.orDefault()
	packets, streams, err := network.open(o.Bind)
	if err != nil {
		return nil, fmt.Errorf("listen for gossip: %w", err)
	}
	advertise, err := advertised(&o, streams.Addr(), c.log)
	if err != nil {
		packets.Close()
		streams.Close()
		return nil, err
	}
	if advertise.Addr().IsLoopback() && Elsewhere(o.Others) {
		c.log.Error("members on other machines cannot reach this one, because it advertises a loopback address: correct gossip.advertise, or gossip.listen",
			"address", advertise)
	}
	c.transport = newTransport(network, packets, streams, advertise)
	c.transport.handshake = c.acceptStream
	c.transport.isMember = c.isMemberIP
	c.transport.failed = c.dialFailed
	c.transport.muted = c.isMuted
	c.address = advertise.String()
	c.self.member.Addr = c.address
	c.contacts.restore(time.Now(), slices.DeleteFunc(slices.Clone(o.Known), func(a string) bool { return a == c.address }), o.KnownNames)
	return c, nil
}

func advertised(o *Options, bound net.Addr, log *slog.Logger) (netip.AddrPort, error) {
	option := o.Advertise
	at, err := netip.ParseAddrPort(bound.String())
	if err != nil {
		return at, fmt.Errorf("read the address that was bound: %w", err)
	}
	if option == "" {
		ip := at.Addr()
		if ip.IsUnspecified() {
			if ip, err = ownAddress(o.reachableFrom(), sendsFrom, net.InterfaceAddrs); err != nil {
				return at, err
			}
			if o.Self.Roles&core.Balancer != 0 { // an agent's address is also that of its nodes
				ip = avoidFloating(ip, o.Others, log)
			}
		}
		return netip.AddrPortFrom(ip.Unmap(), at.Port()), nil
	}
	if ip, err := netip.ParseAddr(option); err == nil {
		return netip.AddrPortFrom(ip.Unmap(), at.Port()), nil
	}
	given, err := netip.ParseAddrPort(option)
	if err != nil {
		return given, fmt.Errorf("advertise %q: not an IP address, with or without a port", option)
	}
	return netip.AddrPortFrom(given.Addr().Unmap(), given.Port()), nil
}

// Self returns this member, including the address at which others reach it.
func (c *Cluster) Self() core.Member { return c.self.member }

// Run joins the cluster and stays a member until ctx is done. It then announces that it is leaving
// and waits for its goroutines. A few of memberlist's goroutines may exit up to a second later.
func (c *Cluster) Run(ctx context.Context) error {
	c.transport.start()
	list, err := memberlist.Create(c.config())
	if err != nil {
		c.transport.Shutdown()
		return fmt.Errorf("start gossip: %w", err)
	}
	c.mu.Lock()
	c.list = list
	c.mu.Unlock()

	var loops sync.WaitGroup
	loops.Go(func() { c.logFilter.run(ctx) })
	loops.Go(func() { c.notifyLoop(ctx) })
	loops.Go(func() { c.sendLoop(ctx) })
	loops.Go(func() { c.joinLoop(ctx) })
	loops.Go(func() { c.seedLoop(ctx) })
	if c.opts.FindSeeds != nil {
		loops.Go(func() { c.opts.FindSeeds(ctx, c) })
	}
	for range answerers {
		loops.Go(func() { c.answerLoop(ctx) })
	}
	wake(c.wakeNotifier)
	<-ctx.Done()

	// Do not let Leave wait for several gossip rounds, which take seconds on an agent. announceLeave
	// delivers the same news.
	c.leaving.Store(true)
	list.Leave(time.Nanosecond)
	if !c.announceLeave(list) {
		c.log.Info("no peer acknowledged the leave message")
	}
	c.mu.Lock()
	c.list = nil // makes spawn fail from now on
	c.mu.Unlock()
	list.Shutdown() // aborts sends to unresponsive members
	loops.Wait()
	c.tasks.Wait()
	return nil
}

// spawn runs f in a goroutine that Run waits for, and returns false if Run is not running. f must
// return soon after Run closes the transport.
func (c *Cluster) spawn(f func(*memberlist.Memberlist)) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := c.list
	if list == nil {
		return false
	}
	c.tasks.Go(func() { f(list) })
	return true
}

// wake triggers another iteration of a loop, without blocking.
func wake(loop chan struct{}) {
	select {
	case loop <- struct{}{}:
	default:
	}
}
