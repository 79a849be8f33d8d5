// Package peers speaks with other balancers by gossip. It tells them what control says, gives control what they say, and asks and
// answers what is too large to be told: tables, edits and keys. What others said is also kept in files, for the next start.
//
// Guarantee: control never waits for another balancer, and one that does not answer keeps no other from being asked.
//
// Trap: a process that replaces another gets the port of gossip only after that one has left. What is told before waits until then.
package peers

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"roost"
	"roost/internal/cluster/gossip"
	"roost/internal/cluster/seeds"
	"roost/internal/format/dburl"
	"roost/internal/plan/control"
	"roost/internal/plan/tablecache"
	"roost/internal/plan/wire"
	"roost/internal/store"
)

const (
	// bindEvery is how often a process that replaces another tries to take the port from it.
	bindEvery = 100 * time.Millisecond
	// bindPatience is how long that is no reason to worry: the new process starts within a second or two, and the goodbye of the old one
	// takes one.
	bindPatience = 10 * time.Second
)

// Options are what Peers are given.
type Options struct {
	Config    *roost.Config // without Gossip.Listen this balancer is alone
	Self      roost.Member
	Replacing bool            // another process has the port until this one serves
	Replaced  <-chan struct{} // closed when another process serves instead, and writes the files
	Tables    *tablecache.Cache
	Log       *slog.Logger
	Stream    func(roost.MemberID, net.Conn) // takes connections that others open

	Edits     func() *roost.Edits                       // of this balancer; nil: none are in force yet
	Merge     func(context.Context, *roost.Edits) error // takes those of another balancer; nil: all find them in Store
	Announced func() []roost.AnnouncedStatus            // for agents that ask for theirs
	Found     func(rev uint64)                          // is told the revision that another balancer has
	// Store is where balancers that share it find each other, and the key of their gossip unless they are given one. nil: they share none.
	Store store.Store
}

// Peers are the other balancers. Make them with New, then Open, and Run once.
type Peers struct {
	o       Options
	control *control.Loop
	gossip  gossip.Options
	finder  *seeds.Finder       // nil: alone
	fetches chan roost.MemberID // the next to be asked for its tables; only the latest counts
	changed chan struct{}       // has an element when another balancer has other edits
	saving  sync.Mutex          // one writes the files at a time

	mu        sync.Mutex                        // guards all below
	cluster   *gossip.Cluster                   // nil: alone, or the port is not free yet
	unsent    map[string][]byte                 // by topic, until there is a cluster
	balancers int                               // others that are heard
	epochs    map[roost.Incarnation]roost.Epoch // in force at those that are heard
	edits     map[roost.MemberID]roost.Digest   // of others
	ownEdits  roost.Digest
}

// New makes Peers. They send and receive nothing before Run.
func New(o Options) *Peers {
	return &Peers{o: o, fetches: make(chan roost.MemberID, 1), changed: make(chan struct{}, 1), unsent: map[string][]byte{}, edits: map[roost.MemberID]roost.Digest{}}
}

// Alone reports whether there can be no others.
func (p *Peers) Alone() bool { return p.o.Config.Gossip.Listen == "" }

// Open takes the port of gossip, unless another process still has it. control is told what others say, until ctx ends.
func (p *Peers) Open(ctx context.Context, control *control.Loop) error {
	p.control = control
	if p.Alone() {
		return nil
	}
	g := &p.o.Config.Gossip
	var configured [][]byte
	for _, k := range g.Keys {
		configured = append(configured, k)
	}
	if len(configured) == 0 && p.o.Store != nil {
		secret := p.o.Store.Secret()
		configured = append(configured, secret[:])
	}
	file := keyFile{p.o.Config.State, keysID(configured)}
	p.gossip = gossip.Options{Self: p.o.Self, Cluster: p.o.Config.Cluster, Bind: g.Listen, Advertise: g.Advertise, Others: others(p.o.Config),
		Keys: file.read(configured), Log: p.o.Log, Seeds: p.seeds, Known: p.savedAddresses(),
		Members:  func(all []roost.Member) { p.membersChanged(ctx, all) },
		Told:     func(from roost.Member, topic string, body []byte) { p.told(ctx, from, topic, body) },
		Datagram: func(from roost.Incarnation, topic string, body []byte) { p.receiveLoad(ctx, from, topic, body) },
		Answer:   p.answer,
		Stream:   p.o.Stream,
		Rekeyed: func(keys [][]byte) {
			if err := file.write(keys); err != nil {
				p.o.Log.Warn("the keys of gossip cannot be kept: put the new ones into the configuration", "error", err)
			}
		}}
	p.finder = seeds.Attach(&p.gossip, g.Seeds, p.o.Config.State)
	bind := p.bind
	if p.o.Replacing {
		bind = func() error { return gossip.CheckAddress(&p.gossip) }
	}
	err := bind()
	if errors.Is(err, gossip.ErrNoAddress) { // as at a boot before the network is up: Run tries again
		p.o.Log.Error("this balancer hears no others yet", "error", err)
		return nil
	}
	return err
}

// others are addresses of other balancers, or of the database that they share, as configured.
func others(c *roost.Config) []string {
	where := slices.Clone(c.Gossip.Join)
	if u, err := dburl.Parse(c.Store); err == nil && strings.Contains(c.Store, "://") {
		where = append(where, strings.Split(u.Hosts, ",")...)
	}
	return slices.DeleteFunc(where, func(host string) bool { return host == "" })
}

// seeds are where others may be: as configured, and as they noted in the store.
func (p *Peers) seeds(ctx context.Context) []string {
	seeds := slices.Clone(p.o.Config.Gossip.Join)
	if p.o.Store == nil {
		return seeds
	}
	self := p.Cluster().Self()
	// The store has one address for each name. It is that of another balancer with this one's name until this one writes its own.
	for _, m := range []roost.Member{{ID: "self"}, self} { // the former writes no address
		ctx, cancel := context.WithTimeout(ctx, askLimit)
		members, err := p.o.Store.Greet(ctx, m)
		cancel()
		if err != nil {
			break
		}
		for _, m := range members {
			if m.Addr != "" && m.Addr != self.Addr && !slices.Contains(seeds, m.Addr) {
				seeds = append(seeds, m.Addr)
			}
		}
	}
	return seeds
}

// bind takes the port, and tells what waited for it.
func (p *Peers) bind() error {
	cluster, err := gossip.New(p.gossip)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cluster = cluster
	for topic, body := range p.unsent {
		p.send(cluster, topic, body)
	}
	p.unsent = nil
	return nil
}

func (p *Peers) send(cluster *gossip.Cluster, topic string, body []byte) {
	if err := cluster.Tell(topic, body); err != nil {
		p.o.Log.Error("other balancers do not hear all", "error", err)
	}
}

// Cluster is nil while this balancer is alone, or the port is not free yet.
func (p *Peers) Cluster() *gossip.Cluster {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.cluster
}

// Reach returns the host at which others reach this machine, "" if there are none. It isn't known before the port of gossip is open.
func (p *Peers) Reach() (host string, known bool) {
	if p.Alone() {
		return "", true
	}
	cluster := p.Cluster()
	if cluster == nil {
		return "", false
	}
	host, _, err := net.SplitHostPort(cluster.Self().Addr)
	return host, err == nil
}

// Run gossips until ctx ends.
func (p *Peers) Run(ctx context.Context) error {
	worry := time.Now().Add(bindPatience)
	for p.Cluster() == nil {
		err := p.bind()
		if err == nil {
			break
		}
		if !worry.IsZero() && time.Now().After(worry) {
			p.o.Log.Error("this balancer hears no others: gossip cannot begin; it is tried on and on", "error", err)
			worry = time.Time{} // once
		}
		select {
		case <-time.After(bindEvery):
		case <-ctx.Done():
			return nil
		}
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	for range fetchers {
		asking.Go(func() { p.fetchTables(ctx) })
	}
	if p.o.Merge != nil {
		asking.Go(func() { p.fetchEdits(ctx) })
	}
	return p.Cluster().Run(ctx)
}

// Tell says something to all others, in place of what was said before. It does not wait.
func (p *Peers) Tell(say any) {
	if p.Alone() {
		return
	}
	topic, body := wire.Encode(say)
	p.mu.Lock()
	if state, ok := say.(control.State); ok {
		p.ownEdits = state.Edits
	}
	cluster := p.cluster
	if cluster == nil {
		p.unsent[topic] = body
	}
	p.mu.Unlock()
	if cluster != nil {
		p.send(cluster, topic, body)
	}
}

// membersChanged gets all that are heard now, this balancer included.
func (p *Peers) membersChanged(ctx context.Context, all []roost.Member) {
	p.mu.Lock()
	p.balancers = 0
	epochs := map[roost.Incarnation]roost.Epoch{}
	for _, m := range all {
		if m.ID != p.o.Self.ID && m.Roles&roost.Balancer != 0 {
			p.balancers++
			if e, ok := p.epochs[m.Incarnation]; ok {
				epochs[m.Incarnation] = e
			}
		}
	}
	p.epochs = epochs
	maps.DeleteFunc(p.edits, func(id roost.MemberID, _ roost.Digest) bool {
		return !slices.ContainsFunc(all, func(m roost.Member) bool { return m.ID == id })
	})
	p.mu.Unlock()
	p.handle(ctx, control.MembersChanged{Members: all})
}

// told gets what another member says of itself.
func (p *Peers) told(ctx context.Context, from roost.Member, topic string, body []byte) {
	if body == nil {
		return // the member leaves
	}
	say, err := wire.Decode(topic, body)
	if err != nil {
		p.o.Log.Warn("what a balancer says is not understood", "member", string(from.ID), "error", err)
		return
	}
	if say == nil {
		return // a later version's
	}
	if state, ok := say.(control.State); ok {
		p.compareEdits(from, state.Edits)
		p.mu.Lock()
		p.epochs[from.Incarnation] = state.Epoch
		p.mu.Unlock()
		p.o.Found(state.Rev)
	}
	p.handle(ctx, control.PeerMessage{From: from, Body: say})
}

func (p *Peers) handle(ctx context.Context, e control.Event) {
	if err := p.control.Handle(ctx, e); err != nil && ctx.Err() == nil && !errors.Is(err, control.ErrEnded) {
		p.o.Log.Error("what other balancers say cannot be used", "error", err)
	}
}
