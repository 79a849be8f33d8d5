// Package remember keeps the keys that pools remember beyond one process. It shares them with the
// other balancers, and saves them for the next start. Package choices holds the keys, and decides
// what to send and fetch.
package remember

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/choices"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/idle"
)

// Options configures Keys.
type Options struct {
	Snapshot *atomic.Pointer[core.Snapshot]
	Peers    *peers.Peers
	// ReachesAll reports whether all other balancers of the cluster are reachable.
	ReachesAll func() bool
	State      string // the state directory; if empty, nothing is saved
	Log        *slog.Logger
	Activity   *idle.Activity // may be nil
}

// Keys shares and saves the remembered keys of all pools.
type Keys struct {
	o       Options
	sender  peers.Sender
	file    *atomicfile.State
	changed chan struct{} // signaled when pools, members or their announcements have changed

	mu        sync.Mutex // guards the fields below
	sharer    choices.Sharer
	snapshot  *core.Snapshot // that sharer follows
	balancers []core.Member
}

// New registers a topic with o.Peers, which runs the exchange.
func New(o Options) *Keys {
	k := &Keys{o: o, file: newFile(o.State, o.Log), changed: make(chan struct{}, 1)}
	k.sender = o.Peers.Register(peers.Topic{Name: choices.Topic, Published: k.receiveAnnouncement, Datagram: k.receiveUpdate,
		Members: k.setBalancers, Answer: peers.Answerer(k.answer), Run: k.share})
	return k
}

// Start loads the keys that the previous process saved, and waits for a limited time for those of
// the peers. Call it after the first snapshot, and before serving requests.
func (k *Keys) Start(ctx context.Context) {
	k.file.Load(k.restore)
	k.o.Peers.WaitAtStart(ctx, func() (started bool) {
		k.withSharer(func(s *choices.Sharer, _ int64) { started = s.Started() })
		return started
	})
}

// PoolsChanged must be called after each new snapshot. It does not block.
func (k *Keys) PoolsChanged() {
	select {
	case k.changed <- struct{}{}:
	default:
	}
}
