// Package gossip lets the processes of a cluster find each other, publish topics, and ask each other questions. It uses SWIM with
// Lifeguard (hashicorp/memberlist), and adds that members which lost each other go on looking, and find each other again.
//
// Each member writes its own topics, and all members have the latest version of each: at once when the network is well, else after
// two members have compared their states, which they do every few seconds.
//
// Guarantee: whatever the network loses, doubles, reorders or replays, a topic never goes back to an earlier version, and members that
// can reach each other end with the same topics. All is encrypted; without the key nothing is read, and a replayed message changes
// nothing.
//
// Trap: a member that is heard here may not be heard by others, and its topics are as old as the last time it was. This package gives no
// agreement.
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

	"roost"
)

// Options are what a member is given. Callbacks are called one after the other by one goroutine, except Answer, Seeds and
// FindSeeds; a slow one delays the others and loses nothing but what was replaced meanwhile.
type Options struct {
	Self    roost.Member // ID, Incarnation, Roles and Version; Addr is found out
	Cluster string       // its name: members of another cluster are refused
	Bind    string       // host:port for packets and streams; port 0 takes a free one
	// Advertise is the IP address, with or without port, at which others reach this member. "": that of Bind; where that is
	// any, the one the system would send from.
	Advertise string
	// Others are addresses of some others, or of what they have in common, as far as they are known now. Loopback does not reach members
	// on other machines.
	Others []string
	// OthersUnknown says that there may be members on other machines than Others names.
	OthersUnknown bool
	// Keys are 16, 24 or 32 bytes long. The first encrypts, all decrypt. There is no cluster without one.
	Keys [][]byte
	// Seeds names where members may be, as host:port. It is asked again and again, and may be slow. nil: nowhere.
	Seeds func(context.Context) []string
	// FindSeeds runs for as long as Run does, and calls SeedsChanged when Seeds has news. nil: nothing runs.
	FindSeeds func(context.Context, *Cluster)
	// Known are addresses that this member knew before its last end (Cluster.Known).
	Known []string

	// Members gets all that are heard now, this one included, by ID. It is called before Told names a new one.
	Members func([]roost.Member)
	// Told gets the latest version of another member's topic; a nil body withdraws it. Topics stay in force when their member is heard no
	// more, and after its restart until it sends new ones. They are told again when a member is back.
	Told func(from roost.Member, topic string, body []byte)
	// Datagram gets a message that another balancer sent by Broadcast. nil: they are dropped.
	Datagram func(from roost.Incarnation, topic string, body []byte)
	// Answer answers Ask, for several members at once. The asking member gets an error's text. nil: nothing is answered.
	Answer func(ctx context.Context, from roost.MemberID, question []byte) ([]byte, error)
	// Stream gets a stream that another member opened by Open, and closes it. It is called by a goroutine that the end of
	// Run waits for. nil: there are no streams.
	Stream func(from roost.MemberID, conn net.Conn)
	// Rekeyed gets the keys after a change by this or another member, to be kept for the next start.
	Rekeyed func(keys [][]byte)

	Log     *slog.Logger // nil: discarded
	Network Network      // zero: the operating system's
}

// Cluster is this process as a member. Make one with New, run it once.
type Cluster struct {
	opts         Options
	log          *slog.Logger
	self         nodeMeta
	address      string // advertised
	transport    *transport
	keys         *memberlist.Keyring
	rumors       memberlist.TransmitLimitedQueue // small topics on their way from member to member
	cached       atomic.Pointer[credentials]
	logFilter    *logFilter
	questions    chan question // to be answered
	wakeNotifier chan struct{} // for notifyLoop
	wakeSender   chan struct{} // for sendLoop
	wakeJoiner   chan struct{} // for joinLoop
	wakeSeeker   chan struct{} // for seedLoop

	created  time.Time
	outgoing chan datagram // for sendLoop
	incoming chan datagram // for notifyLoop

	tasks      sync.WaitGroup // what spawn started
	rekeying   sync.Mutex     // one change of the keys at a time
	keyChanges uint64         // how many AddKey, UseKey and RemoveKey have made; guarded by rekeying
	heardCount atomic.Int32   // how many other members are
	leaving    atomic.Bool    // all packets say goodbye from now on

	// mu guards what follows. memberlist calls us with its own lock held: it is never called with mu held.
	mu             sync.Mutex
	list           *memberlist.Memberlist // nil before Run and after its end
	peers          map[roost.Incarnation]*peer
	topics         topicStore
	unreported     map[key]struct{}    // to be passed to Told
	unsent         map[string]struct{} // own topics that are new
	contacts       contacts
	lastVersion    uint64        // of this member's topics
	lastQuestion   uint64        // number of the last question
	lastDatagram   time.Duration // when it was sent, since created
	pendingAsks    map[uint64]pendingAsk
	earlyQuestions []earlyQuestion // questions, at most maxQuestions
	compareAt      time.Time       // when to compare states with a member because members changed; zero: no need
	comparesLeft   int             // how often to do so
	returned       bool            // a member that was lost is back
	rekeyed        bool
	stats          Stats
}

// New checks the options and opens the sockets, so that Self has its address. Run closes them.
func New(o Options) (*Cluster, error) {
	c := &Cluster{
		opts: o, log: o.Log, self: nodeMeta{member: o.Self, started: time.Now().UnixNano()},
		questions: make(chan question, maxQuestions), wakeNotifier: make(chan struct{}, 1), wakeSender: make(chan struct{}, 1),
		wakeJoiner: make(chan struct{}, 1), wakeSeeker: make(chan struct{}, 1),
		peers: map[roost.Incarnation]*peer{}, unreported: map[key]struct{}{}, unsent: map[string]struct{}{}, contacts: contacts{},
		pendingAsks: map[uint64]pendingAsk{},
		created:     time.Now(), outgoing: make(chan datagram, maxDatagrams), incoming: make(chan datagram, maxDatagrams),
	}
	if c.log == nil {
		c.log = slog.New(slog.DiscardHandler)
	}
	c.logFilter = newLogFilter(c.log, label(o.Cluster, major))
	c.rumors.RetransmitMult = rumorMult
	c.rumors.NumNodes = func() int { return int(c.heardCount.Load()) + 1 }
	if err := c.self.check(); err != nil {
		return nil, err
	}
	if len(o.Keys) == 0 {
		return nil, errors.New("a cluster needs a key")
	}
	var err error
	if c.keys, err = memberlist.NewKeyring(o.Keys, o.Keys[0]); err != nil {
		return nil, fmt.Errorf("read the cluster's keys: %w", err)
	}
	network := o.Network.orReal()
	packets, streams, err := network.open(o.Bind)
	if err != nil {
		return nil, fmt.Errorf("listen for the cluster: %w", err)
	}
	advertise, err := advertised(&o, streams.Addr())
	if err != nil {
		packets.Close()
		streams.Close()
		return nil, err
	}
	if advertise.Addr().IsLoopback() && Elsewhere(o.Others) {
		c.log.Error("members on other machines cannot reach this one, since it tells them a loopback address: correct gossip.advertise, or gossip.listen",
			"address", advertise)
	}
	c.transport = newTransport(network, packets, streams, advertise)
	c.transport.handshake, c.transport.isMember = c.acceptStream, c.isMemberIP
	c.address = advertise.String()
	c.self.member.Addr = c.address
	c.contacts.learn(time.Now(), slices.DeleteFunc(slices.Clone(o.Known), func(a string) bool { return a == c.address })...)
	return c, nil
}

func advertised(o *Options, bound net.Addr) (netip.AddrPort, error) {
	option := o.Advertise
	at, err := netip.ParseAddrPort(bound.String())
	if err != nil {
		return at, fmt.Errorf("read the address that was bound: %w", err)
	}
	if option == "" {
		ip := at.Addr()
		if ip.IsUnspecified() {
			if ip, err = ownAddress(o.toReach(), sendsFrom, net.InterfaceAddrs); err != nil {
				return at, err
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

// Self is this member, with the address at which others reach it.
func (c *Cluster) Self() roost.Member { return c.self.member }

// Run joins the cluster and is a member until ctx ends; then it says goodbye, and returns when all that it started has
// ended. Few things of memberlist's end by themselves up to a second later.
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

	list.Leave(time.Nanosecond) // it would wait for some rounds of gossip, which take an agent seconds; goodbye brings the same
	if !c.goodbye(list) {
		c.log.Info("left the cluster without a goodbye: nobody took it")
	}
	c.mu.Lock()
	c.list = nil // nothing is spawned any more
	c.mu.Unlock()
	list.Shutdown() // ends what is being sent to silent members
	loops.Wait()
	c.tasks.Wait()
	return nil
}

// spawn runs f with memberlist in a goroutine that Run waits for. Whatever f does ends soon after Run closes the transport.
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

// wake makes a loop go round once more.
func wake(loop chan struct{}) {
	select {
	case loop <- struct{}{}:
	default:
	}
}
