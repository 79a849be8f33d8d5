// Package keysync keeps the keys that pools remember beyond one process. It shares them with the
// other balancers, and saves them for the next start. It also asks the others for unknown sessions.
// Package keymemory holds the keys, and decides what to send and fetch.
package keysync

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/keymemory"
	"roost/internal/core/mono"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/idle"
	"roost/internal/machine/upgrade"
	"roost/internal/plan/catchup"
)

// Options configures Keys.
type Options struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	Peers    *peers.Peers
	Older    *upgrade.OlderProcesses
	// ReachesAll reports whether all other balancers of the cluster are reachable.
	ReachesAll func() bool
	State      string // the state directory; if empty, nothing is saved
	Log        *slog.Logger
	Activity   *idle.Activity   // may be nil
	Now        func() mono.Time // for the ages of keys; nil means mono.Now
	// Unsaved keeps the files that cannot be written. It may be nil.
	Unsaved *atomicfile.Backlog
}

// Gossip carries the messages of Keys. The methods are those of [peers.Sender] and [peers.Peers].
type Gossip interface {
	Publish(body []byte)
	Broadcast(body []byte) error
	Call(ctx context.Context, to core.MemberID, request any) ([]byte, error)
	SetMissing(catchup.Kind, []catchup.Want)
}

// Keys shares and saves the remembered keys of all pools.
type Keys struct {
	o           Options
	sender      Gossip
	files       *files
	changed     chan struct{} // signaled when pools, members or their announcements have changed
	recalls     chan recall
	learned     chan struct{}                // signaled when hasLearned is set
	hasLearned  atomic.Bool                  // a session was learned since the journal was last written
	hasPeers    atomic.Bool                  // a peer is reachable, or missesPeer is set
	upgradeAt   atomic.Pointer[time.Time]    // when this process started, or a peer last reported that it is being replaced
	replacingAt atomic.Pointer[time.Time]    // when a new process was last allowed to serve
	successor   atomic.Pointer[upgrade.Link] // nil until this process is replaced
	replaced    chan struct{}                // closed when successor is set

	handing    sync.Mutex // serializes sendChoices, and guards the next two fields
	handedOver bool
	unsent     []keymemory.Batch // taken from the memories, but not yet sent to the successor

	mu        sync.Mutex // guards the fields below
	sharer    keymemory.Sharer
	snapshot  *core.Snapshot // that sharer follows
	balancers []core.Member
	wants     []catchup.Want // as last reported
	// missesPeer is !ReachesAll as of balancers. ReachesAll itself changes a moment before balancers
	// has a peer that has returned.
	missesPeer bool
	savedAt    time.Time
	warned     map[core.PoolID]bool // see logSwitches; used only by share
}

// New registers a topic with o.Peers, which runs the exchange.
func New(o Options) *Keys {
	k, topic := NewStepped(o, nil)
	k.sender = struct {
		peers.Sender
		*peers.Peers
	}{o.Peers.Register(topic), o.Peers}
	o.Peers.Replicate(catchup.Keys, k.Fetch)
	return k
}

// NewStepped is like New for a simulation, which delivers the topic's messages itself. Instead of
// running goroutines, it calls Step, Fetch and AskPeers.
func NewStepped(o Options, g Gossip) (*Keys, peers.Topic) {
	if o.Now == nil {
		o.Now = mono.Now
	}
	k := &Keys{o: o, sender: g, files: newFiles(o.State, o.Unsaved, o.Log), changed: make(chan struct{}, 1), recalls: make(chan recall, maxRecalls),
		learned: make(chan struct{}, 1), replaced: make(chan struct{}), warned: map[core.PoolID]bool{}}
	k.upgradeAt.Store(new(time.Now()))
	return k, peers.Topic{Name: keymemory.Topic, Published: k.receiveAnnouncement, Datagram: k.receiveUpdate,
		Members: k.setBalancers, Answer: peers.Answerer(k.answer), FrequentCalls: true, Run: k.share}
}

// Start loads the keys that the previous process saved, and begins to fetch those of the peers. Call it
// after the first snapshot, and before serving requests.
func (k *Keys) Start(context.Context) {
	k.load()
	k.upgradeAt.Store(new(time.Now()))
	k.mu.Lock()
	k.setMissesPeer()
	k.mu.Unlock()
	k.withSharer(k.reportGaps)
}

// Run saves changes, and handles recalls and the exchange with a successor, until ctx is done.
func (k *Keys) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { k.runRecalls(ctx) })
	tasks.Go(func() { k.keepJournal(ctx) })
	k.handOver(ctx)
	return nil
}

// Describe adds to a status whether memories are full, whether nodes issue the same IDs,
// and how many sessions draining nodes have.
func (k *Keys) Describe(status *core.Status) {
	snap := k.o.Snapshot.Load()
	if snap == nil {
		return
	}
	k.withSharer(func(s *keymemory.Sharer, now mono.Time) {
		for i := range status.Pools {
			if m, ok := s.Memory(status.Pools[i].ID); ok {
				m.Describe(&status.Pools[i], now, mono.CurrentOffset())
				status.Pools[i].DuplicateID = lastDuplicate(snap.Pool(m.Pool()), now)
			}
		}
	})
}

// lastDuplicate returns the value of PoolStatus.DuplicateID. p may be nil.
func lastDuplicate(p *core.PoolView, now mono.Time) *time.Time {
	if p == nil || now.Sub(p.Live.DuplicateAt.Load()) >= p.Settings.Remember {
		return nil
	}
	return new(mono.CurrentOffset().UTC(p.Live.DuplicateAt.Load()))
}

// PoolsChanged must be called after each new snapshot. It does not block.
func (k *Keys) PoolsChanged() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}
