// Package namesync keeps the keys of a balancer's groups for display. It collects them from the event
// loops, saves them in the state directory (file.go), copies them from other balancers (share.go),
// and drops those of expired groups (prune.go). Package groupnames has the data structure.
//
// A key that admin.show_keys hides is kept only as a hash. A key that may be a credential is never sent
// to another member. Any step may lose a name; its group is then listed without the key until one of its
// connections opens or closes.
package namesync

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/groupnames"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/idle"
	"roost/internal/traffic/mpsc"
)

const (
	// The queue from the event loops holds queueLen names, and is emptied every collectEvery. That
	// suffices for 80,000 opened or closed connections a second.
	queueLen     = 8192
	collectEvery = 100 * time.Millisecond
	// mergeBytes is the size of the records that are added under one lock, which the control loop may await.
	mergeBytes = 16 << 10
)

// Options configures Names.
type Options struct {
	State    string // the state directory; if empty, nothing is stored
	Unsaved  *atomicfile.Backlog
	Peers    *peers.Peers
	Log      *slog.Logger
	Activity *idle.Activity  // may be nil
	Replaced <-chan struct{} // closed when another process takes over the file
	// Remembered returns a function that reports whether a pool still has the group of a hash.
	Remembered func(context.Context, core.PoolID) (func(core.KeyHash) bool, error)
}

// Names holds the names of the groups of all pools. Its methods may be called concurrently.
type Names struct {
	o     Options
	queue atomic.Pointer[mpsc.Queue[noted]] // nil until a pool has moves
	load  func()                            // reads the file, once

	saving sync.Mutex // guards saved, and orders the writes
	saved  uint64     // the version in the file
	file   atomicfile.State

	sharing sharing

	mu      sync.Mutex // guards all below, and the reading end of queue
	books   map[core.PoolID]*book
	show    core.ShowKeys
	version uint64 // changes with every change of books
}

// book is the Book of a pool.
type book struct {
	groupnames.Book
	generation uint64        // identifies the log, so that peers notice when it is replaced
	show       core.ShowKeys // the setting under which the log began
	settled    int           // length of the log at the last pruning
}

func newBook(show core.ShowKeys) *book { return &book{generation: rand.Uint64(), show: show} }

// noted is a name on its way from an event loop.
type noted struct {
	pool core.PoolID
	name core.GroupName // without its key
	key  [core.MaxGroupName]byte
	size int
}

// New registers a topic with o.Peers. It does not read the file yet.
func New(o Options) *Names {
	n := &Names{o: o, books: map[core.PoolID]*book{}}
	n.version = rand.Uint64() // differs from the last version that the previous process has published
	n.saved = n.version
	n.file = atomicfile.State{Dir: o.State, Name: fileName, Backlog: o.Unsaved, Log: o.Log,
		LoadFailed: "cannot read the saved keys of groups; sleeping groups are listed without them",
		SaveFailed: "cannot save the keys of groups for the next start"}
	n.load = sync.OnceFunc(n.readFile)
	n.register()
	return n
}

// Configure applies admin.show_keys, and allocates the queue if a pool needs it.
func (n *Names) Configure(cfg *core.Config) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.show = cfg.Admin.ShowKeys
	hasMoves := slices.ContainsFunc(cfg.Pools, func(p core.Pool) bool { return p.Settings.Moves.Rate > 0 })
	if hasMoves && n.queue.Load() == nil {
		queue := new(mpsc.Queue[noted])
		queue.Init(queueLen)
		n.queue.Store(queue)
	}
}

// Note records the key of a group. It runs on the request path, takes no lock, and does not retain key.
func (n *Names) Note(pool core.PoolID, hash core.KeyHash, key string, secret bool) {
	queue := n.queue.Load()
	if queue == nil {
		return
	}
	cell := queue.Claim()
	if cell == nil {
		return
	}
	cell.Value.pool = pool
	cell.Value.name = core.GroupName{Hash: hash, Cut: len(key) > core.MaxGroupName, Secret: secret}
	cell.Value.size = copy(cell.Value.key[:], key)
	cell.Publish()
}

// collect empties the queue.
func (n *Names) collect() {
	queue := n.queue.Load()
	if queue == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	queue.Drain(func(v *noted) {
		name := v.name
		name.Key = string(v.key[:v.size])
		n.add(v.pool, name)
	})
}

// add stores a name. The caller holds n.mu.
func (n *Names) add(pool core.PoolID, name core.GroupName) {
	b := n.books[pool]
	if b == nil {
		b = newBook(n.show)
		n.books[pool] = b
	}
	if b.Add(name.Shown(n.show)) {
		n.version++
	}
}

// merge adds the records of a file or a peer.
func (n *Names) merge(pool core.PoolID, records groupnames.Records) {
	for {
		page := records.Page(mergeBytes)
		if page == "" {
			return
		}
		records = records[len(page):]
		n.mu.Lock()
		for name := range page.All() {
			n.add(pool, name)
		}
		n.mu.Unlock()
	}
}

// Refresh waits until the saved names and all noted ones are available to AppendRange.
func (n *Names) Refresh() {
	n.load()
	n.collect()
}

// AppendRange implements [core.GroupNames]. It omits the keys that admin.show_keys hides.
func (n *Names) AppendRange(dst []core.GroupName, pool core.PoolID, coarse core.KeyRange) []core.GroupName {
	n.mu.Lock()
	defer n.mu.Unlock()
	b := n.books[pool]
	if b == nil {
		return dst
	}
	start := len(dst)
	dst = b.AppendRange(dst, coarse)
	for i := start; i < len(dst); i++ {
		dst[i] = dst[i].Shown(n.show)
	}
	return dst
}

// poolLog is the log of a pool at one moment.
type poolLog struct {
	pool       core.PoolID
	generation uint64
	records    groupnames.Records
}

// logs returns the logs of all pools, and their version.
func (n *Names) logs() (all []poolLog, version uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for pool, b := range n.books {
		all = append(all, poolLog{pool, b.generation, b.Records()})
	}
	return all, n.version
}

// Run collects, publishes, saves and prunes the names until ctx is done.
func (n *Names) Run(ctx context.Context) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { n.maintain(ctx) }) // apart, because a slow disk must not let the queue overflow
	n.o.Activity.Every(ctx, collectEvery, n.collect)
	return nil
}

// maintain does the slow work, until ctx is done or another process takes over.
func (n *Names) maintain(ctx context.Context) {
	_, published := n.logs()
	n.load()
	savedAt := time.Now()
	prunedAt := time.Now()
	tick := n.o.Activity.NewTimer(publishEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.o.Replaced:
			return
		case <-tick.C:
		}
		hidden := n.applySetting()
		if time.Since(prunedAt) >= pruneEvery {
			n.prune(ctx)
			prunedAt = time.Now()
		}
		logs, version := n.logs()
		if version != published {
			n.publish(version)
			published = version
		}
		if hidden || time.Since(savedAt) >= saveInterval(logs) {
			n.Save()
			savedAt = time.Now()
		}
		tick.Next(false)
	}
}
