package control

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/plan/tables/moves"
)

// State is the message in which a balancer reports its own state to its peers.
type State struct {
	Epoch   core.Epoch   `json:"Epoch"`  // epoch of its current manifest
	Store   core.StoreID `json:"Store"`  // ID of the shared store; zero if there is none
	Rev     uint64       `json:"Rev"`    // revision of the edits in Store; peers that lag reload at once
	Edits   core.Digest  `json:"Edits"`  // digest of its edits, if there is no shared store
	Leaving bool         `json:"Leaves"` // it will not return after it shuts down
	Condition
	Config            string `json:"Config"`              // short digest of its routes and pools, for display
	UnreachableVoters uint64 `json:"Misses"`              // hash of the voters that it cannot reach; 0 if none
	Lease             bool   `json:"Lease,omitempty"`     // it holds the store's lease
	Interim           bool   `json:"Interim,omitempty"`   // it leads while the store fails; see interim.go
	Behind            bool   `json:"Behind,omitempty"`    // it has lacked newer tables or their addresses for some seconds
	LacksPins         bool   `json:"LacksPins,omitempty"` // it started without state, and waits for pins; see data.go

	Delegate   core.MemberID `json:"Heir,omitempty"`       // see Seat.Delegate
	FormerName core.MemberID `json:"Formerly,omitempty"`   // Seat.Member, if that is not its own name
	Retires    bool          `json:"Retires,omitempty"`    // its release retires voters that have shut down
	FineRanges bool          `json:"FineRanges,omitempty"` // its release has fine ranges; see core.KeyRange
}

// syncTimeout is how long a leader waits for the nodes and edits of a balancer that has just become
// reachable. Building tables before all nodes are known would move keys twice.
const syncTimeout = 5 * time.Second

// clusterState holds a World's view of the other members and the state agreed with them.
type clusterState struct {
	self      core.Member
	store     core.StoreID // ID of the shared store; zero if there is none
	peers     map[core.MemberID]*peer
	balancers []core.MemberID // reachable balancers including this one, sorted

	ownListeners map[string]string // names of this balancer's listeners, by listed address

	manifest   *core.Manifest              // manifest in effect; nil if there is none yet
	tables     map[core.PoolID]*core.Table // the tables of manifest
	lastKept   *core.Manifest              // last manifest stored
	maxTerm    uint64                      // highest term seen on any balancer
	leaseTerm  uint64                      // term of the lease that we hold; 0 if none
	storeEpoch core.Epoch                  // epoch in the store; valid only for the lease holder
	proposed   *core.Manifest              // pending proposal to the store
	held       *heldManifest               // received, but not yet installed

	leasedAt       mono.Time     // when leaseTerm last changed
	unconfirmed    *heldManifest // the last proposal, until the store accepts or rejects it; outlasts the lease
	interim        bool          // see State.Interim
	missedAuthorAt mono.Time     // see awaitsAuthor

	lastState   State // last State sent to peers
	leaving     bool  // see State.Leaving
	condition   Condition
	editsDigest core.Digest           // see State.Edits
	reported    map[nodeKey]mono.Time // nodes that some balancer cannot reach, and since when
	timer       mono.Time             // next deadline for runTimers
	settledAt   mono.Time             // end of the settling time after a partition heals
	isolatedAt  mono.Time             // when this balancer last had no reachable peer
	hasSeeds    bool                  // see Origin.HasSeeds
	wantsStrict bool                  // the configuration has a pool with strict owners
	lacksPins   bool                  // see State.LacksPins
	seeds       *SeedsChecked         // the latest; nil if none has arrived
	agentNodes  AgentNodes            // see Lists.AgentNodes
	savedPeers  []SavedPeer           // restored in the first step

	credit   credit                // see pair.go
	listedAt map[nodeKey]mono.Time // in a pair, when this balancer last listed each of its recent nodes
	editedAt map[nodeKey]mono.Time // likewise, when a reload changed or removed it

	seat      Seat
	savedSeat Seat // last Seat passed to SeatChanged
	stopping  bool // seat is final

	replacing bool      // see Origin.Replacing
	rejoinBy  mono.Time // see isRejoining
}

// peer holds the state of one member, which may be this balancer.
type peer struct {
	member     core.Member
	reachable  bool
	since      mono.Time // when it last became reachable or unreachable
	caughtUp   bool      // its State has arrived since then, and we have had a manifest of its term
	forgotten  bool      // an operator has removed it permanently
	state      State
	lists      *Lists // nil if none were received
	listsSaved bool   // lists were restored from disk, not received by this process
	ceded      ceded
	reports    map[nodeKey]NodeReport
	lost       core.Incarnation // the incarnation that last became unreachable
	voted      core.Incarnation // the last incarnation that was a voter
	groups     Groups
	histories  []moves.History     // not yet given to a planner; our own come from the previous process
	memory     []core.MemoryReport // memory use of an agent's nodes

	historyWanted bool // it has become reachable, and its histories have not been fetched since
	lent          loan

	announced   []core.Announcement
	announcedBy core.Incarnation
}

func newClusterState(o Origin) clusterState {
	c := clusterState{self: o.Self, store: o.Store, manifest: o.Manifest, lastKept: o.Manifest, tables: map[core.PoolID]*core.Table{}, timer: never, savedPeers: o.SavedPeers}
	c.peers = map[core.MemberID]*peer{o.Self.ID: {member: o.Self, reachable: true, histories: slices.Clone(o.Histories)}}
	c.hasSeeds = o.HasSeeds
	c.lacksPins = startsWithoutPins(&o)
	c.seat = restoreSeat(o)
	c.replacing = o.Replacing
	c.balancers = []core.MemberID{o.Self.ID}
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

// updateMembers records which members are reachable by gossip.
func (w *World) updateMembers(now mono.Time, members []core.Member) {
	c := &w.cluster
	c.noteIsolation(now)
	reachable := map[core.MemberID]bool{c.self.ID: true}
	for _, m := range members {
		reachable[m.ID] = true
		p := c.peers[m.ID]
		if p == nil {
			p = &peer{}
			c.peers[m.ID] = p
		}
		if p.member.Incarnation != m.Incarnation {
			// The member restarted. Its old lists stay in effect until it sends new ones.
			p.state = State{}
			p.reports = nil
			p.since = now
			p.forgotten = false
			p.groups = Groups{}
			p.memory = nil
			p.caughtUp = false
			for id, q := range c.peers {
				if q.member.Incarnation == m.Incarnation { // it had another name during a name conflict
					p.state = q.state
					p.reports = q.reports
					p.lists = q.lists
					p.listsSaved = q.listsSaved
					p.announced = q.announced
					p.announcedBy = q.announcedBy
					p.groups = q.groups
					p.memory = q.memory
					delete(c.peers, id)
				}
			}
		}
		p.member = m
		if p.since == 0 {
			p.since = now
		}
		if m.ID != c.self.ID && m.Roles&core.Balancer != 0 && (!p.reachable || p.since == now) {
			p.historyWanted = true
		}
	}
	c.balancers = c.balancers[:0:0]
	for _, id := range slices.Sorted(maps.Keys(c.peers)) {
		p := c.peers[id]
		if p.reachable != reachable[id] {
			p.reachable = reachable[id]
			p.since = now
			p.caughtUp = false
			if !p.reachable {
				p.lost = p.member.Incarnation
			} else if p.lost == p.member.Incarnation && p.member.Roles&core.Balancer != 0 {
				c.settledAt = now.Add(settleTime)
			}
			c.setTimer(now.Add(voterSilence))
		}
		if p.reachable && p.member.Roles&core.Balancer != 0 {
			c.balancers = append(c.balancers, id)
		}
	}
	w.recheckNodes(now, func(nodeKey) bool { return true })
	w.rebuildWithSameInputs(now)
}

// updatePeer records a message from a peer. The message may arrive before gossip lists the peer, in
// which case it takes effect later.
func (w *World) updatePeer(now mono.Time, e PeerMessage) {
	c := &w.cluster
	if e.From.ID == c.self.ID {
		return
	}
	p := c.peers[e.From.ID]
	if p == nil {
		p = &peer{member: e.From, since: now}
		c.peers[e.From.ID] = p
	}
	if p.member.Incarnation != e.From.Incarnation && !p.reachable {
		p.member = e.From
		p.state = State{}
		p.reports = nil
		p.groups = Groups{}
		p.memory = nil
	}
	if p.member.Incarnation != e.From.Incarnation {
		return // stale message from the peer's previous process
	}
	switch body := e.Body.(type) {
	case State:
		w.updateState(now, p, body)
	case Lists:
		p.lists = &body
		p.listsSaved = false
		p.ceded = ceded{}
		w.rebuildWithSameInputs(now)
	case Announcements:
		p.announced = body.Services
		p.announcedBy = e.From.Incarnation
		w.reportAnnouncers(now)
	case Groups:
		p.groups = body
	case Histories:
		if slices.Contains(body.For, c.self.Incarnation) {
			w.receiveHistories(now, HistoriesReceived{e.From.ID, body.Pools})
		}
	case []core.MemoryReport:
		p.memory = body
	case []NodeReport:
		w.updateReports(now, p, body)
	}
}

// updateState records a peer's State, and rebuilds the tables if the change may affect which
// balancer leads.
func (w *World) updateState(now mono.Time, p *peer, s State) {
	c := &w.cluster
	prev := p.state
	confirmed := c.majorityConfirmed()
	p.state = s
	w.facts = nil
	c.noteCaughtUp()
	if p.member.Roles&core.Balancer == 0 {
		w.reportAnnouncers(now) // an agent's State only signals that it is leaving
		return
	}
	if s.Store != c.store {
		if prev == (State{}) || prev.Store != s.Store {
			w.log(slog.LevelError, "balancers of one cluster must share one store: ignoring the tables of this peer", slog.String("member", string(p.member.ID)))
			w.rebuildWithSameInputs(now) // take over the probes assigned to that peer
		}
		return
	}
	c.maxTerm = max(c.maxTerm, s.Epoch.Term)
	if s.Draining != prev.Draining {
		w.recheckNodes(now, c.isReported) // some reported nodes may be relayed through this peer
	}
	synced := s.Edits != prev.Edits && now.Sub(p.since) < syncTimeout
	roleChanged := s.Condition != prev.Condition || s.Delegate != prev.Delegate || s.FormerName != prev.FormerName
	mayChangeVoters := (!confirmed && c.majorityConfirmed()) || (s.Epoch.Term != prev.Epoch.Term && c.hasApplicants())
	claimChanged := s.Lease != prev.Lease || s.Interim != prev.Interim
	if synced || roleChanged || claimChanged || mayChangeVoters {
		w.rebuildWithSameInputs(now)
	}
}

// forgetMember removes a balancer permanently at an operator's request. It refuses if the balancer
// is still reachable.
func (w *World) forgetMember(now mono.Time, id core.MemberID) {
	c := &w.cluster
	p := c.peers[id]
	voter := slices.Contains(votersAndRetired(c.manifest), id)
	switch {
	case p != nil && p.reachable:
		w.do(Refuse{fmt.Errorf("%s is still reachable: stop it first", id)})
		return
	case p == nil && !voter:
		return
	case p == nil:
		p = &peer{member: core.Member{ID: id}, since: now}
		c.peers[id] = p
	}
	p.forgotten = true
	w.log(slog.LevelInfo, "balancer removed from the cluster", slog.String("member", string(id)))
	w.rebuildWithSameInputs(now)
}

// willNotReturn reports whether an unreachable member is gone for good, because an operator removed
// it or it announced so before exiting.
func (c *clusterState) willNotReturn(id core.MemberID) bool {
	p := c.peers[id]
	return p != nil && !p.reachable && (p.forgotten || p.state.Leaving)
}

// knownMembers returns the members whose lists count: those that are reachable and those that may
// return.
func (c *clusterState) knownMembers() []core.MemberID {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(c.peers)), c.willNotReturn)
	slices.Sort(ids)
	return ids
}

// sendToPeers publishes the messages that have changed since they were last sent. The first node
// report is sent immediately and further ones with the next tick, so that a thousand node failures
// cause only a few messages.
func (w *World) sendToPeers(now mono.Time, tick bool) {
	c := &w.cluster
	if c.self.ID == "" {
		return
	}
	s := State{Epoch: c.epoch(), Store: c.store, Edits: c.editsDigest, Leaving: c.leaving, Condition: c.condition, UnreachableVoters: c.unreachableVoters()}
	s.FineRanges = true
	// Report ReadOnly when yielding, so that releases without support for duplicate names also skip
	// this balancer as leader.
	s.ReadOnly = s.ReadOnly || c.yields(c.self.ID)
	s.Behind = w.missingState.behind
	s.LacksPins = c.lacksPins
	s.Lease = c.leaseTerm != 0
	s.Interim = c.interim
	s.Delegate = c.seat.Delegate
	s.FormerName = c.formerName()
	s.Retires = true
	if w.cfg != nil {
		s.Config = w.cfg.ClusterDigest.String()
	}
	if w.edits != nil && c.hasStore() {
		s.Rev = w.edits.Rev
	}
	if s != c.lastState {
		c.lastState = s
		w.do(PublishTopic{s}) // even without a configuration, since peers wait for it
	}
	if w.cfg == nil {
		return
	}
	if w.listsPending {
		w.listsPending = false
		w.do(PublishTopic{c.ownLists(w.cfg, w.listings)})
	}
	if w.reportsPending && (tick || now.Sub(w.reportedAt) >= tickEvery) {
		w.reportsPending = false
		w.reportedAt = now
		w.do(PublishTopic{w.nodeReports()})
		w.do(Targets{w.probeTargets()}) // all balancers probe reported nodes
	}
}

// setTimer schedules runTimers for time t, unless it is already due earlier.
func (c *clusterState) setTimer(t mono.Time) { c.timer = min(c.timer, t) }

// runTimers handles expired timeouts, such as dropping a member that has been unreachable for too
// long.
func (w *World) runTimers(now mono.Time) {
	c := &w.cluster
	if now < c.timer {
		return
	}
	c.timer = never
	c.noteIsolation(now)
	for id, p := range c.peers {
		switch gone := c.givenUpAt(id); {
		case p.reachable:
		case now < gone:
			c.setTimer(gone) // not expired yet
		case !slices.Contains(votersAndRetired(c.manifest), id):
			delete(c.peers, id)
		}
	}
	w.recheckNodes(now, c.isReported)
	w.rebuildWithSameInputs(now)
}
