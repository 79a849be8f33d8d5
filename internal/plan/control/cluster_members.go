package control

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// State is the message in which a balancer reports its own state to its peers.
type State struct {
	Epoch   core.Epoch   `json:"Epoch"`  // epoch of its current manifest
	Store   core.StoreID `json:"Store"`  // ID of the shared store; zero if there is none
	Rev     uint64       `json:"Rev"`    // revision of the edits in Store; peers that lag reload at once
	Edits   core.Digest  `json:"Edits"`  // digest of its edits, if there is no shared store
	Leaving bool         `json:"Leaves"` // it will not return after it shuts down
	Condition
	Config            string `json:"Config"`            // short digest of its routes and pools, for display
	UnreachableVoters uint64 `json:"Misses"`            // hash of the voters that it cannot reach; 0 if none
	Lease             bool   `json:"Lease,omitempty"`   // it holds the store's lease
	Interim           bool   `json:"Interim,omitempty"` // it leads while the store fails; see cluster_interim_leader.go
	Behind            bool   `json:"Behind,omitempty"`  // it has lacked newer tables or their addresses for some seconds

	Delegate   core.MemberID `json:"Heir,omitempty"`     // the balancer to which it has lent its vote; see cluster_seat.go
	FormerName core.MemberID `json:"Formerly,omitempty"` // the stopped balancer whose state and vote it has taken over
}

// syncTimeout is how long a leader waits for the nodes and edits of a balancer that has just become
// reachable. Building tables before all nodes are known would move keys twice.
const syncTimeout = 5 * time.Second

// clusterState holds a World's view of the other members and the state agreed with them. Any file may read its
// fields, but only its own methods change them; a test checks that. They use nothing of pools or nodes, and emit no
// actions. cluster_events.go connects them to the World.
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
	interim        bool          // this balancer leads while the store fails; see cluster_interim_leader.go
	missedAuthorAt mono.Time     // when the manifest came from across a partition, or 0; see awaitsAuthor

	lastState   State // last State sent to peers
	leaving     bool  // this balancer will not return after it shuts down
	condition   Condition
	editsDigest core.Digest           // digest of this balancer's edits; zero with a shared store
	reported    map[nodeKey]mono.Time // nodes that some balancer cannot reach, and since when
	timer       mono.Time             // next deadline for runTimers
	settledAt   mono.Time             // end of the settling time after a partition heals
	isolatedAt  mono.Time             // when this balancer last had no reachable peer
	hasSeeds    bool                  // the configuration has seeds for finding other balancers
	wantsStrict bool                  // the configuration has a pool with strict owners
	ownHosts    []netip.Addr          // see Lists.OwnHosts
	agentNodes  AgentNodes            // nodes that this process has received from agents, and reports to its peers
	savedPeers  []SavedPeer           // restored in the first step

	credit   credit                // earned by serving while the partner is absent; see cluster_pair.go
	listedAt map[nodeKey]mono.Time // in a pair, when this balancer last listed each of its recent nodes
	editedAt map[nodeKey]mono.Time // in a pair, when a recent reload changed or removed each node

	seat      Seat
	savedSeat Seat // last Seat passed to SeatChanged
	stopping  bool // seat is final

	replacing bool      // the previous process of an upgrade still has the gossip port
	rejoinBy  mono.Time // end of the wait for the peers after an upgrade; see isRejoining
}

func newClusterState(o Origin) clusterState {
	c := clusterState{self: o.Self, store: o.Store, manifest: o.Manifest, lastKept: o.Manifest, tables: map[core.PoolID]*core.Table{}, timer: never, savedPeers: o.SavedPeers}
	c.peers = map[core.MemberID]*peer{o.Self.ID: {member: o.Self, reachable: true, histories: slices.Clone(o.Histories)}}
	c.hasSeeds = o.HasSeeds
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

// setMembers records which members are reachable by gossip.
func (c *clusterState) setMembers(now mono.Time, members []core.Member) {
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
			c.restart(now, p, m.Incarnation)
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
}

// restart clears the messages of a member's previous process. The old lists stay in effect until the member sends new ones.
// If the new process is known under another name, because of a name conflict, p takes over the entry for that name.
func (c *clusterState) restart(now mono.Time, p *peer, incarnation core.Incarnation) {
	p.clearMessages()
	p.since = now
	p.forgotten = false
	p.caughtUp = false
	for id, q := range c.peers {
		if q.member.Incarnation == incarnation {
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

// sender returns the peer that has sent a message, or nil if the message must be ignored. A message may arrive
// before gossip lists its sender, in which case it takes effect later.
func (c *clusterState) sender(now mono.Time, from core.Member) *peer {
	if from.ID == c.self.ID {
		return nil
	}
	p := c.peers[from.ID]
	if p == nil {
		p = &peer{member: from, since: now}
		c.peers[from.ID] = p
	}
	if p.member.Incarnation != from.Incarnation && !p.reachable {
		p.member = from
		p.clearMessages()
	}
	if p.member.Incarnation != from.Incarnation {
		return nil // the message is from the peer's previous process
	}
	return p
}

// setState records a peer's State.
func (c *clusterState) setState(p *peer, s State) {
	p.state = s
	c.noteCaughtUp()
	if p.member.Roles&core.Balancer != 0 && s.Store == c.store {
		c.maxTerm = max(c.maxTerm, s.Epoch.Term)
	}
}

// forget marks an unreachable member as removed for good, and reports whether the member was known.
func (c *clusterState) forget(now mono.Time, id core.MemberID) (known bool) {
	if c.peers[id] == nil {
		if !slices.Contains(votersAndRetired(c.manifest), id) {
			return false
		}
		c.peers[id] = &peer{member: core.Member{ID: id}, since: now}
	}
	c.peers[id].forgotten = true
	return true
}

// leave makes this balancer announce that it will not return after its shutdown.
func (c *clusterState) leave() { c.leaving = true }

func (c *clusterState) setEditsDigest(d core.Digest) { c.editsDigest = d }
func (c *clusterState) setWantsStrict(wants bool)    { c.wantsStrict = wants }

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

// ownState returns the fields of this balancer's State that do not depend on its configuration, edits or tables.
func (c *clusterState) ownState() State {
	s := State{Epoch: c.epoch(), Store: c.store, Edits: c.editsDigest, Leaving: c.leaving, Condition: c.condition, UnreachableVoters: c.unreachableVoters()}
	// Report ReadOnly when yielding, so that peers which do not reach the other balancer of this name
	// also skip this one as leader.
	s.ReadOnly = s.ReadOnly || c.yields(c.self.ID)
	s.Lease = c.leaseTerm != 0
	s.Interim = c.interim
	s.Delegate = c.seat.Delegate
	s.FormerName = c.formerName()
	return s
}

// noteSent records s as the last State sent to the peers, and reports whether s differs from the previous State.
func (c *clusterState) noteSent(s State) (changed bool) {
	changed = s != c.lastState
	c.lastState = s
	return changed
}

// setTimer schedules runTimers for time t, unless it is already due earlier.
func (c *clusterState) setTimer(t mono.Time) { c.timer = min(c.timer, t) }

// expireTimer reports whether the timer is due. If so, it clears the timer and drops the members that have been unreachable for too long.
func (c *clusterState) expireTimer(now mono.Time) bool {
	if now < c.timer {
		return false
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
	return true
}
