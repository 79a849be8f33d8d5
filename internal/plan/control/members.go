package control

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"roost"
	"roost/internal/plan/moves"
)

// State is what a balancer tells its peers about itself.
type State struct {
	Epoch   roost.Epoch   `json:"Epoch"`  // of the manifest in force there
	Store   roost.StoreID `json:"Store"`  // whose lease decides who leads; zero: they share none
	Rev     uint64        `json:"Rev"`    // of the edits in that store: whoever has an earlier one reads them at once
	Edits   roost.Digest  `json:"Edits"`  // of its edits, where balancers share no store
	Leaving bool          `json:"Leaves"` // it will not return when it falls silent
	Condition
	Config        string `json:"Config"`          // short digest of its routes and pools, for people
	UnheardVoters uint64 `json:"Misses"`          // hash of the voters that it does not hear; 0: it hears all
	Lease         bool   `json:"Lease,omitempty"` // it holds that of the store
}

// syncTimeout is how long a leader waits for the nodes and edits of a balancer that it has just begun to hear. A leader that does
// not know all nodes would move keys twice.
const syncTimeout = 5 * time.Second

// clusterState is what a World knows of the other members, and what is agreed with them.
type clusterState struct {
	self      roost.Member
	store     roost.StoreID // whose lease decides who leads; zero: they share none
	peers     map[roost.MemberID]*peer
	balancers []roost.MemberID // those that are heard now, this one included, in order

	manifest   *roost.Manifest               // in force; nil: none yet
	tables     map[roost.PoolID]*roost.Table // those that it names
	strict     bool                          // one of them has strict owners; known from the first install on
	lastKept   *roost.Manifest               // the last one to be stored
	maxTerm    uint64                        // the highest seen anywhere
	leaseTerm  uint64                        // of the store's lease while this balancer holds it; 0: it does not
	storeEpoch roost.Epoch                   // of the manifest in the store; only the holder of the lease knows it
	proposed   *roost.Manifest               // on its way into the store
	fetches    int                           // how often peers were asked for a later manifest since one came
	nextFetch  int64

	lastState   State // sent to peers last, once stateSent
	stateSent   bool
	leaving     bool // as State.Leaves
	condition   Condition
	editsDigest roost.Digest      // as State.Edits
	suspects    map[nodeKey]int64 // nodes that some balancer cannot reach, and since when
	timer       int64             // when runTimers has something to do
	calmAt      int64             // when a split that has healed counts as over
	isolatedAt  int64             // when this balancer last heard nobody
	hasSeeds    bool              // as in Origin
	wantsStrict bool              // the configuration has a pool with strict owners
	savedPeers  []SavedPeer       // until the first step
}

// peer is what is known of one member, this one included.
type peer struct {
	member     roost.Member
	heard      bool
	since      int64 // when it was first heard, or fell silent
	forgotten  bool  // an operator said that it will not return
	state      State
	lists      *Lists // nil: none came
	listsSaved bool   // the lists come from disk; the peer has not sent them to this process yet
	reports    map[nodeKey]NodeReport
	lost       roost.Incarnation // the process that fell silent last
	groups     Groups
	histories  []moves.History      // that no planner has taken yet; this balancer's own are from the process before
	memory     []roost.MemoryReport // of an agent's nodes

	announced   []roost.Announcement
	announcedBy roost.Incarnation
}

func newClusterState(o Origin) clusterState {
	c := clusterState{self: o.Self, store: o.Store, manifest: o.Manifest, lastKept: o.Manifest, tables: map[roost.PoolID]*roost.Table{}, timer: never, savedPeers: o.SavedPeers}
	c.peers = map[roost.MemberID]*peer{o.Self.ID: {member: o.Self, heard: true, histories: slices.Clone(o.Histories)}}
	c.hasSeeds = o.HasSeeds
	c.balancers = []roost.MemberID{o.Self.ID}
	if o.Manifest != nil {
		c.maxTerm = o.Manifest.Epoch.Term
		for _, t := range o.Tables {
			if o.Manifest.Tables[t.Pool] == t.Digest {
				c.tables[t.Pool] = t
			}
		}
	}
	return c
}

// updateMembers records which members gossip hears now.
func (w *World) updateMembers(now int64, members []roost.Member) {
	c := &w.cluster
	c.noteIsolation(now)
	heard := map[roost.MemberID]bool{c.self.ID: true}
	for _, m := range members {
		heard[m.ID] = true
		p := c.peers[m.ID]
		if p == nil {
			p = &peer{}
			c.peers[m.ID] = p
		}
		if p.member.Incarnation != m.Incarnation {
			// It was restarted. Its lists count until it sends new ones.
			p.state, p.reports, p.since, p.forgotten = State{}, nil, now, false
			p.groups, p.memory = Groups{}, nil
			for id, q := range c.peers {
				if q != p && q.member.Incarnation == m.Incarnation { // it had another name while two had this one
					p.state, p.reports, p.lists, p.listsSaved = q.state, q.reports, q.lists, q.listsSaved
					p.announced, p.announcedBy = q.announced, q.announcedBy
					p.groups, p.memory = q.groups, q.memory
					delete(c.peers, id)
				}
			}
		}
		if p.member = m; p.since == 0 {
			p.since = now
		}
		if m.ID != c.self.ID && m.Roles&roost.Balancer != 0 && (!p.heard || p.since == now) {
			w.historiesPending = true
		}
	}
	c.balancers = c.balancers[:0:0]
	for _, id := range slices.Sorted(maps.Keys(c.peers)) {
		p := c.peers[id]
		if p.heard != heard[id] {
			p.heard, p.since = heard[id], now
			if !p.heard {
				p.lost = p.member.Incarnation
			} else if p.lost == p.member.Incarnation && p.member.Roles&roost.Balancer != 0 {
				c.calmAt = now + int64(calmTime)
			}
			c.setTimer(now + int64(voterSilence))
		}
		if p.heard && p.member.Roles&roost.Balancer != 0 {
			c.balancers = append(c.balancers, id)
		}
	}
	w.fetchNewer(now) // what a peer said before it was heard counts now
	w.recheckNodes(now, func(nodeKey) bool { return true })
	w.rebuildSame(now)
}

// updatePeer records what a peer says of itself. It may come before gossip lists the peer, and counts from then on.
func (w *World) updatePeer(now int64, e PeerMessage) {
	c := &w.cluster
	if e.From.ID == c.self.ID {
		return
	}
	p := c.peers[e.From.ID]
	if p == nil {
		p = &peer{member: e.From, since: now}
		c.peers[e.From.ID] = p
	}
	if p.member.Incarnation != e.From.Incarnation && !p.heard {
		p.member, p.state, p.reports = e.From, State{}, nil
		p.groups, p.memory = Groups{}, nil
	}
	if p.member.Incarnation != e.From.Incarnation {
		return // of the process before
	}
	switch say := e.Body.(type) {
	case State:
		w.updateState(now, p, say)
	case Lists:
		p.lists, p.listsSaved = &say, false
		w.rebuildSame(now)
	case Announcements:
		p.announced, p.announcedBy = say.Services, e.From.Incarnation
		w.reportAnnouncers(now)
	case Groups:
		p.groups = say
	case Histories:
		w.receiveHistories(now, p, say)
	case []roost.MemoryReport:
		p.memory = say
	case []NodeReport:
		w.updateReports(now, p, say)
	}
}

// updateState takes a peer's state, and rebuilds the tables if another balancer may lead by it.
func (w *World) updateState(now int64, p *peer, s State) {
	c := &w.cluster
	prev, confirmed := p.state, c.majorityConfirmed()
	p.state, w.facts = s, nil
	if p.member.Roles&roost.Balancer == 0 {
		w.reportAnnouncers(now) // an agent only says that it leaves
		return
	}
	if s.Store != c.store {
		if prev == (State{}) || prev.Store != s.Store {
			w.log(slog.LevelError, "balancers of one cluster must share one store: no tables are taken from this one", slog.String("member", string(p.member.ID)))
			w.rebuildSame(now) // this balancer probes what the other one did
		}
		return
	}
	c.maxTerm = max(c.maxTerm, s.Epoch.Term)
	if s.Draining != prev.Draining {
		w.recheckNodes(now, c.isSuspect) // some may be reached through it
	}
	w.fetchNewer(now)
	synced := s.Edits != prev.Edits && now-p.since < int64(syncTimeout)
	if synced || s.Condition != prev.Condition || !confirmed && c.majorityConfirmed() {
		w.rebuildSame(now)
	}
}

// forgetMember records an operator's word that a balancer will not return. One that is heard has to be ended first.
func (w *World) forgetMember(now int64, id roost.MemberID) {
	c := &w.cluster
	p := c.peers[id]
	voter := c.manifest != nil && slices.Contains(c.manifest.Voters, id)
	switch {
	case p != nil && p.heard:
		w.do(Refuse{fmt.Errorf("%s is heard: end it first", id)})
		return
	case p == nil && !voter:
		return
	case p == nil:
		p = &peer{member: roost.Member{ID: id}, since: now}
		c.peers[id] = p
	}
	p.forgotten = true
	w.log(slog.LevelInfo, "balancer is removed from the cluster", slog.String("member", string(id)))
	w.rebuildSame(now)
}

// willNotReturn reports whether a silent member is gone for good: an operator said so, or the member itself before it ended.
func (c *clusterState) willNotReturn(id roost.MemberID) bool {
	p := c.peers[id]
	return p != nil && !p.heard && (p.forgotten || p.state.Leaving)
}

// knownMembers returns the members whose lists count: those that are heard, and those that may come back.
func (c *clusterState) knownMembers() []roost.MemberID {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(c.peers)), c.willNotReturn)
	slices.Sort(ids)
	return ids
}

// tellPeers sends what has changed since peers were last told. The first report about a node goes out at once, and further ones
// with the next tick: when a thousand nodes fail, that makes a few messages, and not a thousand.
func (w *World) tellPeers(now int64, tick bool) {
	c := &w.cluster
	if c.self.ID == "" {
		return
	}
	s := State{Epoch: c.epoch(), Store: c.store, Edits: c.editsDigest, Leaving: c.leaving, Condition: c.condition, UnheardVoters: c.unheardVoters()}
	s.ReadOnly = s.ReadOnly || c.yields(c.self.ID) // so that versions which do not know of shared names pass it over, too
	s.Lease = c.leaseTerm != 0 && c.strict
	if w.cfg != nil {
		s.Config = w.cfg.Service.String()
	}
	if w.edits != nil && c.hasStore() {
		s.Rev = w.edits.Rev
	}
	if s != c.lastState || !c.stateSent {
		c.lastState, c.stateSent = s, true
		w.do(Tell{s}) // even before there is a configuration: peers wait for it
	}
	if w.cfg == nil {
		return
	}
	if w.listsPending {
		w.listsPending = false
		w.do(Tell{c.ownLists(w.cfg, w.listings)})
	}
	if w.historiesPending {
		w.historiesPending = false
		w.tellHistories(now)
	}
	if w.reportsPending && (tick || now-w.reportedAt >= int64(tickEvery)) {
		w.reportsPending, w.reportedAt = false, now
		w.do(Tell{w.nodeReports()})
		w.do(Targets{w.probeTargets()}) // all balancers probe suspects
	}
}

// setTimer has runTimers look again at t. Others may have it look earlier.
func (c *clusterState) setTimer(t int64) { c.timer = min(c.timer, t) }

// runTimers does what only time brings about, such as giving up a member that has been silent for long.
func (w *World) runTimers(now int64) {
	c := &w.cluster
	if now < c.timer {
		return
	}
	c.timer = never
	c.noteIsolation(now)
	for id, p := range c.peers {
		switch gone := c.givenUpAt(id); {
		case p.heard:
		case now < gone:
			c.setTimer(gone) // the timer was for something else
		case c.manifest == nil || !slices.Contains(c.manifest.Voters, id):
			delete(c.peers, id)
		}
	}
	w.fetchNewer(now)
	w.recheckNodes(now, c.isSuspect)
	w.rebuildSame(now)
}
