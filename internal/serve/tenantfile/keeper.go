// Package tenantfile keeps the tenants files of a running balancer in effect. The rules are in package tenants.
//
// The files are followed apart from the configuration, so that a mistake in that stops no sign-up. A process that an
// upgrade has replaced goes on following them.
//
//	reader.go       follows one file
//	lines.go        the syntax of its lines
//	keeper.go       the state, and what requests see of it
//	poll.go         the poll for new lines
//	records.go      what the next process must know
//	list.go         the accepted list as a file
//	configure.go    a start, a reload and an upgrade
//	peers.go        the lists of the other balancers
//	held.go         whether a tenant's data may be copied
//	status.go       the status
package tenantfile

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/cluster/peers"
	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/format/human"
	"roost/internal/machine/atomicfile"
	"roost/internal/machine/upgrade"
	"roost/internal/plan/tenants"
)

// movingFor is how long after a move the engine looks for responses from the old node.
const movingFor = 10 * time.Second

// Engine is the part of the data path that a Keeper uses.
type Engine interface {
	// CheckTenants makes the engine look for connections that must leave their nodes.
	CheckTenants()
	// OpenFor counts a tenant's requests and connections at any node.
	OpenFor(ctx context.Context, pool core.PoolID, tenant string) (int, error)
}

// Options holds the dependencies of a Keeper.
type Options struct {
	File        *atomicfile.State // for the records
	Inherited   []byte            // from Keeper.State of the process that this one replaces, or nil
	Snapshot    *atomic.Pointer[core.Snapshot]
	Edits       func() *core.Edits
	Peers       *peers.Peers
	StartsBlank bool // the balancer has seeds, but no state that names the other members
	Older       *upgrade.OlderProcesses
	Upgrading   *atomic.Bool // set from the start of an upgrade, and for good if it succeeds
	Engine      Engine
	Log         *slog.Logger
}

// Keeper follows the tenants files of all pools. Its methods may be called concurrently.
type Keeper struct {
	o     Options
	topic peers.Sender
	wake  chan struct{} // the pools have changed
	heard inbox

	unsaved chan struct{} // the records may have changed
	saving  sync.Mutex    // taken before mu, and held while they are written
	saved   []byte

	hasMetPeer atomic.Bool

	mu        sync.Mutex              // never held during I/O
	pools     map[core.PoolID]*pool   // all that keep data, because another balancer may have a file for one that has none here
	records   map[core.PoolID]*record // also of the pools that await the confirmation of their layouts
	published []byte                  // the last summaries, so that they are not repeated
	mayWrite  bool                    // this process owns the file of records
}

// pool is the state of one pool's file.
type pool struct {
	*record
	id       core.PoolID
	settings Settings
	moveWait time.Duration

	reader *Reader       // follows the file, whatever it has; nil if it cannot be read
	list   *tenants.List // the accepted entries; nil if the file has lacked some since the start
	fault  string        // why list does not follow the file
	read   *read         // in progress, or nil
	paused bool          // a reload is about to replace list

	lastMove    int       // of list, when requests last got a core.TenantList
	movingUntil mono.Time // see movingFor
	loggedLine  int       // the last ignored line that was logged
	namedSum    uint32    // of the changes of tenants that Prepare has last named
	aheadSince  map[core.MemberID]time.Time
	asking      map[core.MemberID]bool // the peers whose new entries are being fetched for the first time
}

// Run follows the files and the other balancers until ctx is done.
func (k *Keeper) Run(ctx context.Context) error {
	k.mu.Lock()
	k.mayWrite = true
	k.share()
	k.mu.Unlock()
	var beside sync.WaitGroup
	defer beside.Wait()
	beside.Go(func() { k.followPeers(ctx) })
	beside.Go(func() { k.keepSaving(ctx) })
	for {
		var later <-chan time.Time
		if len(k.beginReads()) > 0 {
			later = time.After(pollEvery)
		}
		select {
		case <-ctx.Done():
			await(k.reads(), stallAfter)
			return nil
		case <-k.wake:
		case <-later:
		}
	}
}

// accept makes the reader's list the accepted one, if it continues that. err is from the last read.
func (k *Keeper) accept(p *pool, err error) {
	was := p.fault
	switch {
	case err != nil:
		p.fault = fmt.Sprintf("the tenants file cannot be read: %v", err)
	case p.settings.Path == "" && p.Accepted.Count > 0:
		p.fault = "the pool has no tenants file any more"
	case !p.reader.List.BeginsWith(p.Accepted):
		p.fault = fmt.Sprintf("the tenants file no longer begins with the %s that this balancer has accepted", human.Count(p.Accepted.Count, "valid line"))
	default:
		p.fault = ""
		p.list = p.reader.List
		p.Accepted = p.list.Mark()
		k.logIgnored(p)
	}
	switch {
	case p.fault == was:
	case p.fault == "":
		k.o.Log.Info("the tenants file applies again", "pool", string(p.id))
	case p.list == nil:
		k.o.Log.Error("the tenants of a pool are refused", "pool", string(p.id), "cause", p.fault)
	default:
		k.o.Log.Error("the tenants of a pool keep their nodes, but new lines do not apply", "pool", string(p.id), "cause", p.fault)
	}
}

func (k *Keeper) logIgnored(p *pool) {
	for _, line := range p.reader.Ignored {
		if line.Line > p.loggedLine {
			p.loggedLine = line.Line
			k.o.Log.Warn("a line of the tenants file is ignored", "pool", string(p.id), "at", fmt.Sprintf("%s:%d", p.settings.Path, line.Line), "cause", line.Cause, "fix", line.Fix)
		}
	}
}

// own returns this balancer's side of the comparisons with its peers. The pool must have a list.
func (k *Keeper) own(p *pool) tenants.Own {
	view := k.o.Snapshot.Load().Pool(p.id)
	return tenants.Own{List: p.list, Placed: func(tenant string) core.NodeID {
		if view == nil || p.settings.Rules.Unhashed {
			return p.settings.Rules.Pins[tenant]
		}
		key := []byte(tenant)
		return view.FindTenant(nil, key, view.Table.Hash.Sum(key)).Name
	}}
}

// apply gives the requests of a pool its current state. New entries of its list are in effect even before.
func (k *Keeper) apply(p *pool, now mono.Time) {
	view := k.o.Snapshot.Load().Pool(p.id)
	if view == nil {
		return
	}
	d := core.UnreadTenants(p.moveWait)
	d.Obstacle = core.TenantsUnreadable
	if p.list != nil {
		k.reviewPeers(p)
		d = p.tenantList(now)
	}
	if p.settings.Path == "" && d.Obstacle == core.NoObstacle && d.Claims == nil {
		d = nil
	}
	was := view.Live.Tenants.Load()
	hasMoved := p.list != nil && p.list.LastMove != p.lastMove
	if !hasMoved && isSame(d, was) {
		return // otherwise the engine would examine all connections after each sign-up
	}
	if hasMoved {
		p.lastMove = p.list.LastMove
	}
	view.Live.Tenants.Store(d)
	k.o.Engine.CheckTenants()
}

func (p *pool) tenantList(now mono.Time) *core.TenantList {
	switch {
	case p.list.LastMove != p.lastMove:
		p.movingUntil = now.Add(movingFor)
	case now >= p.movingUntil:
		p.movingUntil = 0
	}
	d := p.list.TenantList(p.Peers, func(member core.MemberID) bool { return p.asking[member] })
	d.MoveWait = p.moveWait
	d.IsMoving = d.IsMoving || p.movingUntil != 0
	d.IsUnread = p.paused
	if p.paused {
		d.Obstacle = core.TenantHeld
	}
	return d
}

func isSame(a, b *core.TenantList) bool {
	if a == nil || b == nil {
		return a == b
	}
	sameSettings := a.Unhashed == b.Unhashed && a.MoveWait == b.MoveWait
	return sameSettings && a.Log == b.Log && a.Obstacle == b.Obstacle && a.IsMoving == b.IsMoving && a.IsUnread == b.IsUnread && maps.Equal(a.Claims, b.Claims)
}
