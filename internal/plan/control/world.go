package control

import (
	"cmp"
	"log/slog"
	"math"
	"slices"
	"time"

	"roost"
	"roost/internal/plan/intent"
	"roost/internal/plan/loads"
	"roost/internal/plan/moves"
)

const (
	// urgentGap is the least time between snapshots for verdicts that stop or start traffic to a node. A death alone is published
	// at once; the deaths of a thousand nodes make 50 snapshots a second, and not a thousand.
	urgentGap = 20 * time.Millisecond

	// gentleGap is the least time between views of a pool for changes that only shift weight, such as slow start: four steps a
	// second are smooth for ramps of seconds.
	gentleGap = 250 * time.Millisecond
)

// World is all that control knows. It has one owner and no locks.
type World struct {
	startedAt        int64 // time of the first event
	cluster          clusterState
	cfg              *roost.Config
	edits            *roost.Edits                   // nil: none came
	listings         []roost.Listing                // one for each source and pool
	overridden       map[roost.PoolID]intent.Beaten // what was listed and edits override, for people
	unknownPools     map[roost.MemberID][]roost.PoolID
	announcers       []roost.Announcer // as last reported
	nextDrainEnd     int64
	listeners        []roost.ListenerView
	pools            []*pool // in the order of cfg.Pools: the index is the PoolRef
	removedPools     []*pool // out of the configuration, with requests still in flight
	facts            *Facts
	seq              uint64 // of the last snapshot
	publishedAt      int64
	lastSnapshot     *roost.Snapshot
	plans            map[roost.PoolID]*plan
	restored         map[roost.Digest]bool // tables of the previous process that are not in use yet
	reportsPending   bool                  // peers have not been told yet which nodes this balancer cannot reach
	reportedAt       int64
	listsPending     bool           // peers have not been told yet what this balancer lists
	census           []roost.Census // of this balancer
	censusBy         int64          // when this process knows where connections are
	nextStep         int64          // of groups
	nextGroups       int64          // when peers may be told of them again
	groupsGap        time.Duration  // between the last message about them and the next
	historiesPending bool           // a balancer is heard that has not been sent the histories of groups
	loads            loads.Tracker
	actions          []Action // of this step
	logs             []Action // of this step; they come last, when they are true
}

// never is a time that does not come.
const never = math.MaxInt64

// Origin is what a World begins with.
type Origin struct {
	Self       roost.Member    // this process. Its incarnation is part of each epoch that it makes; without an ID it is alone
	Store      roost.StoreID   // of the shared store, whose lease decides who leads; zero: there is none
	Manifest   *roost.Manifest // what the previous process had in force; nil: there was none
	Tables     []*roost.Table  // those that Manifest names
	SavedPeers []SavedPeer     // what other members listed then
	Histories  []moves.History // of the previous process
	HasSeeds   bool            // its configuration says where other balancers are
}

// NewWorld makes a world without configuration.
func NewWorld(o Origin) *World {
	w := &World{cluster: newClusterState(o), nextDrainEnd: never, plans: map[roost.PoolID]*plan{}, restored: map[roost.Digest]bool{}}
	for _, t := range w.cluster.tables {
		w.restored[t.Digest] = true
	}
	return w
}

// Step takes one event and returns what is to be done. now is in Unix nanoseconds, and never goes back.
func (w *World) Step(now int64, e Event) []Action {
	w.actions, w.logs = nil, nil
	w.startedAt = cmp.Or(w.startedAt, now)
	if w.cluster.savedPeers != nil {
		w.cluster.restorePeers(now)
		w.reportAnnouncers(now)
	}
	switch e := e.(type) {
	case Configured:
		w.applyConfig(now, e.Config, nil)
	case ConfiguredAndListed:
		w.applyConfig(now, e.Config, e.Listed)
	case Edited:
		w.applyEdits(now, e.Edits)
	case Listed:
		w.applyListing(now, e.Listing)
	case Probed:
		w.judgeProbe(now, &e.ProbeResult)
		w.publishDue(now)
	case MembersChanged:
		w.updateMembers(now, e.Members)
	case PeerMessage:
		w.updatePeer(now, e)
		w.publishDue(now)
	case LoadReported:
		w.loads.Receive(e.From, e.Report, now)
	case ManifestReceived:
		w.receive(now, e.Manifest, e.Tables)
	case LeaseChanged:
		w.leaseChanged(now, e)
	case ProposalFailed:
		w.proposalFailed(now, e.Epoch)
	case MemberForgotten:
		w.forgetMember(now, e.Member)
	case Counted:
		w.census = e.Pools
		w.tellGroups(now)
	case RebalanceAsked:
		w.askRebalance(now, e)
	case Leaving:
		w.cluster.leaving = true
	case Tick:
		if w.cluster.condition != e.Condition {
			w.cluster.condition, w.facts = e.Condition, nil
			w.rebuildSame(now)
		}
		w.judgeNodes(now)
		w.measureLoads(now)
		w.endDrains(now)
		w.runTimers(now)
		w.moveGroups(now)
		w.publishDue(now)
		w.updateFacts()
	}
	w.keepManifest()
	_, tick := e.(Tick)
	w.tellPeers(now, tick)
	return append(w.actions, w.logs...)
}

func (w *World) do(a Action) { w.actions = append(w.actions, a) }

func (w *World) log(level slog.Level, message string, attrs ...slog.Attr) {
	w.logs = append(w.logs, Log{level, message, attrs})
}

// measureLoads updates the recent loads of keys and nodes, and sends them to other balancers.
func (w *World) measureLoads(now int64) {
	for _, report := range w.loads.Tick(now, len(w.cluster.balancers) > 1) {
		w.do(ReportLoad{report})
	}
}

// publishDue publishes the pools whose change is due.
func (w *World) publishDue(now int64) {
	due := false
	for _, p := range w.pools {
		if p.conf.Intent.Policy.Owner != roost.Shared || p.table.Policy.Owner != roost.Shared {
			w.checkPace(now, p)
		}
		if p.urgent && now-w.publishedAt >= int64(urgentGap) || p.stale && now-p.viewedAt >= int64(gentleGap) {
			w.updateView(now, p)
			due = true
		}
	}
	if due && !w.isPublished() { // it may have changed back
		w.publish(now)
	}
}

// updateView makes the view of p anew, and logs when the last node is gone or the first one returns.
func (w *World) updateView(now int64, p *pool) {
	was, minority := p.inPanic, p.view.Minority
	p.buildView(now)
	p.view.Pace, p.view.Minority = w.pace(now, p), w.inMinority(p)
	if p.view.Minority && !minority && w.cluster.lacksFirstTables() {
		w.log(slog.LevelWarn, "started without state: keys with strict owners are refused until another balancer is reached. To start the first one alone, leave out gossip.join and gossip.seeds",
			slog.String("pool", string(p.conf.ID)))
	} else if p.view.Minority && !minority {
		w.log(slog.LevelError, "this side has neither majority nor lease: keys with strict owners are refused", slog.String("pool", string(p.conf.ID)))
	} else if minority && !p.view.Minority {
		w.log(slog.LevelInfo, "keys with strict owners are served again", slog.String("pool", string(p.conf.ID)))
	}
	switch {
	case p.inPanic && !was:
		w.log(slog.LevelError, "no node of the pool is healthy: requests are tried anyway", slog.String("pool", string(p.conf.ID)))
	case was && !p.inPanic:
		w.log(slog.LevelInfo, "pool has nodes again", slog.String("pool", string(p.conf.ID)), slog.Int("nodes", p.view.Takers))
	}
}

// isPublished reports whether the last snapshot says what is known now.
func (w *World) isPublished() bool {
	return w.lastSnapshot != nil && slices.EqualFunc(w.pools, w.lastSnapshot.Pools, func(p *pool, v roost.PoolView) bool {
		return p.table == v.Table && p.view.Liveness == v.Liveness && p.view.Pace == v.Pace && p.view.Minority == v.Minority && slices.Equal(p.view.Nodes, v.Nodes)
	})
}

// publish makes the next snapshot.
func (w *World) publish(now int64) {
	w.seq++
	w.publishedAt = now
	s := &roost.Snapshot{Seq: w.seq, Config: w.cfg.Digest, Listeners: w.listeners, Pools: make([]roost.PoolView, len(w.pools))}
	for i, p := range w.pools {
		s.Pools[i] = p.view
	}
	w.lastSnapshot = s
	w.loads.Follow(s.Pools)
	w.do(Publish{s})
	w.updateFacts()
}
