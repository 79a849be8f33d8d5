package upgrade

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

// countAfter is how often the census is taken.
const countAfter = 3 // in rounds of PollInterval

// Replaced holds the state of this process after an upgrade has replaced it.
type Replaced struct {
	Snapshot  *atomic.Pointer[core.Snapshot]
	Listeners func() []core.ListenerStatus
	Census    func() []core.Census // counts the connections of this process only
	StopPlan  func()               // stops the other writers of Snapshot
	Tables    Tables
	Log       *slog.Logger
	Answer    AnswerFunc   // replies to the calls of the latest process; may be nil
	Stopping  *atomic.Bool // whether this process has received a signal to stop; may be nil

	// placed is this process's own last snapshot, with all placements since then applied. It is nil
	// until the first rules arrive.
	placed *core.Snapshot
	pools  map[core.PoolID]followedPool
}

// Follow applies the rules and placements from the latest process, and reports this process's open
// connections to it, until ctx is done.
func (r *Replaced) Follow(ctx context.Context, l *Link) error {
	received := make(chan Message)
	var listening sync.WaitGroup
	defer listening.Wait()
	defer l.Close()
	listening.Go(func() { r.receiveNodeStates(ctx, l, received) })
	tick := time.NewTicker(PollInterval)
	defer tick.Stop()
	var states []NodeState
	var offset mono.Offset
	var sent Open
	census := r.Census()
	for round, ended := 0, false; !ended; {
		now := states
		changed := false
		select {
		case <-ctx.Done():
			ended = true // run once more to report the last moves
		case m := <-received:
			now = *m.NodeStates
			changed = r.placed == nil || len(m.Placements) > 0
			r.place(m.Placements)
			if !slices.Equal(now, states) { // repeated deadlines may be older than a step of the clock
				offset = mono.CurrentOffset()
			}
		case <-tick.C:
			round++
		}
		if r.placed == nil {
			continue // the latest process has not sent its first message yet
		}
		if now = cutDue(now, offset, mono.Now()); changed || !slices.Equal(now, states) {
			states = now
			r.Snapshot.Store(applyNodeStates(r.placed, states, r.Snapshot.Load().Seq+1))
		}
		markLost(r.Snapshot.Load(), states, mono.Now())
		if round%countAfter == 0 {
			census = r.Census()
		}
		if open := r.open(census); round%repeatAfter == 0 || !reflect.DeepEqual(open, sent) {
			sent = open
			l.Send(Message{Open: &open}) // a lost message is resent later
		}
	}
	return nil
}

func (r *Replaced) receiveNodeStates(ctx context.Context, l *Link, received chan<- Message) {
	for {
		m, err := l.Receive(r.Answer)
		if err != nil {
			return // the latest process has exited; its last rules stay in effect
		}
		if m.NodeStates != nil {
			select {
			case received <- m:
			case <-ctx.Done(): // Follow is about to close the link
			}
		}
	}
}

func (r *Replaced) place(all []Placement) {
	if r.placed == nil {
		r.StopPlan()
		own := *r.Snapshot.Load()
		own.Pools = slices.Clone(own.Pools)
		r.placed = &own
		r.pools = map[core.PoolID]followedPool{}
	}
	for _, p := range all {
		i := poolIndex(r.placed, p.Pool)
		if i < 0 {
			continue
		}
		f := r.pools[p.Pool]
		if err := f.place(&r.placed.Pools[i], &p, r.Tables); err != nil && !r.pools[p.Pool].behind {
			r.Log.Warn("cannot use the new process's table; moves of connections from before the upgrade are paused", "pool", p.Pool, "error", err)
		}
		r.pools[p.Pool] = f
	}
}

func (r *Replaced) open(census []core.Census) Open {
	s := r.Snapshot.Load()
	open := StillOpen(s, r.Listeners(), census)
	open.Stays = r.Stopping != nil && !r.Stopping.Load()
	for i := range open.Pools {
		open.Pools[i].Stamp = r.pools[open.Pools[i].Pool].stamp
	}
	for i := range s.Pools {
		open.addNodes(s.Pools[i].ID, r.pools[s.Pools[i].ID].dropped)
	}
	return open
}

// StillOpen returns the open connections and requests of this process, excluding older processes.
func StillOpen(s *core.Snapshot, ls []core.ListenerStatus, census []core.Census) Open {
	open := Open{Census: census}
	for _, l := range ls {
		if l.Connections > 0 {
			open.Listeners = append(open.Listeners, OpenListener{Name: l.Name, Address: l.Address, Connections: l.Connections})
		}
	}
	for i := range s.Pools {
		p := &s.Pools[i]
		before := len(open.Nodes)
		open.addNodes(p.ID, p.Nodes)
		if p.HasOwners() || len(open.Nodes) > before { // the latest process may have given the pool owners
			open.Pools = append(open.Pools, OpenPool{Pool: p.ID, Owners: p.HasOwners(), Table: p.Table.Digest, Moved: p.Live.Moved.Load()})
		}
	}
	return open
}

func (o *Open) addNodes(pool core.PoolID, nodes []core.NodeView) {
	for i := range nodes {
		n := &nodes[i]
		if requests, conns := n.Live.InFlight.Load(), n.Live.Conns.Load(); requests > 0 || conns > 0 {
			o.Nodes = append(o.Nodes, OpenNode{Pool: pool, Node: n.ID, Address: n.Addr, InFlight: requests, Connections: conns})
		}
	}
}
