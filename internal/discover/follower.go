package discover

import (
	"context"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
	"roost/internal/discover/nodelist"
)

const (
	// minBackoff and maxBackoff are the initial and maximum backoff for a failing source. The
	// backoff doubles on each retry.
	minBackoff = time.Second
	maxBackoff = 15 * time.Second
	// listRetryDelay is the retry delay when the balancer cannot accept a listing, as during an
	// upgrade.
	listRetryDelay = time.Second
	// maxNotes limits the notes kept per source, to keep the status readable.
	maxNotes = 50
)

// follower follows one node source of one pool.
type follower struct {
	all   *Sources
	pool  core.PoolID
	conf  core.NodeSource
	stop  func()
	ended chan struct{} // closed when run has returned
	asked chan struct{} // closed after the source's first response or failure

	guard       nodelist.Guard // this and the next three fields are owned by take
	accepted    []core.Node
	unconfirmed bool // the last answer awaits confirmation
	applied     bool // the balancer has accepted the current nodes

	mu     sync.Mutex // guards the fields below
	nodes  []core.Node
	rev    uint64 // time of the last change to nodes, in Unix nanoseconds
	status core.SourceStatus
	health healthUser // the source, if it implements healthUser
}

func newFollower(all *Sources, pool core.PoolID, conf core.NodeSource) *follower {
	f := &follower{all: all, pool: pool, conf: conf, stop: func() {}, ended: make(chan struct{}), asked: make(chan struct{})}
	f.nodes, f.rev = all.before(pool, conf)
	f.accepted, f.guard.Accepted = f.nodes, nodelist.IDs(f.nodes)
	f.status.Source = conf.String()
	return f
}

// run follows the source until ctx is done, retrying after failures.
func (f *follower) run(ctx context.Context) error {
	defer close(f.ended)
	source, err := f.all.o.Open(f.conf)
	if err != nil {
		f.failed(err)
		return nil // the status and the log report the error; returning it would stop the balancer
	}
	f.mu.Lock()
	f.health, _ = source.(healthUser)
	f.mu.Unlock()
	for pause := minBackoff; ; {
		began := time.Now()
		err, again := f.follow(ctx, source)
		switch {
		case ctx.Err() != nil:
			return nil
		case again:
			continue
		}
		f.failed(err)
		if time.Since(began) > maxBackoff {
			pause = minBackoff
		}
		select {
		case <-time.After(pause/2 + rand.N(pause/2)): // jitter: many balancers may have lost the same source
		case <-ctx.Done():
			return nil
		}
		pause = min(2*pause, maxBackoff)
	}
}

// follow processes answers until the source fails. It returns early with again set if the source
// must be queried anew because its last answer was not accepted.
func (f *follower) follow(ctx context.Context, source Source) (err error, again bool) {
	look, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(time.Hour, cancel)
	timer.Stop()
	defer timer.Stop()
	latest, taken := make(chan nodelist.Answer, 1), make(chan struct{})
	go func() { // a busy balancer must not block the source, which may have newer data
		defer close(taken)
		for a := range latest {
			timer.Stop()
			if wait := f.take(ctx, a); wait > 0 {
				timer.Reset(wait)
			}
		}
	}()
	err = source.Follow(look, func(a nodelist.Answer) {
		select {
		case <-latest: // discard the stale answer
		default:
		}
		latest <- a
	})
	close(latest)
	<-taken
	return err, look.Err() != nil
}

// take passes the nodes of an answer to the balancer. again is the delay after which the source
// must be queried anew, or 0 to wait for its next change.
func (f *follower) take(ctx context.Context, a nodelist.Answer) (again time.Duration) {
	nodes := nodelist.Nodes(a)
	if len(a.Ended) > 0 { // removing these nodes needs no confirmation
		ended := map[string]bool{}
		for _, address := range a.Ended {
			ended[address] = true
		}
		f.accepted = slices.DeleteFunc(slices.Clone(f.accepted), func(n core.Node) bool { return ended[n.Addr] })
		f.guard.Accepted = nodelist.IDs(f.accepted)
	}
	unconfirmed := !f.guard.Accept(time.Now(), nodelist.IDs(nodes), false)
	if !unconfirmed {
		f.accepted = nodes
	} else {
		if !f.unconfirmed {
			f.all.o.Log.Warn("node source lost more than half of its nodes; keeping them until a second query confirms it", "pool", string(f.pool), "source", f.conf.String(),
				"before", len(f.accepted), "now", len(nodes))
		}
		again = max(nodelist.ConfirmAfter, a.Expires)
		nodes = nodelist.Union(nodes, f.accepted) // new nodes are added immediately
	}
	f.unconfirmed = unconfirmed
	f.applied = !f.answered(nodes, a.Notes) && f.applied
	if f.applied {
		return again
	}
	if err := f.all.o.List(ctx, f.listing()); err != nil {
		return listRetryDelay
	}
	f.applied = true
	f.all.save()
	return again
}

// answered records a successful response, and reports whether the nodes changed.
func (f *follower) answered(nodes []core.Node, notes []string) (changed bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.status.SilentSince != nil {
		f.all.o.Log.Info("node source recovered", "pool", string(f.pool), "source", f.conf.String())
	}
	now := time.Now().UTC()
	if changed = !reflect.DeepEqual(nodes, f.nodes); changed {
		f.nodes, f.rev = nodes, uint64(now.UnixNano())
	}
	f.status.Answered, f.status.SilentSince, f.status.Problem, f.status.Notes = &now, nil, "", notes[:min(len(notes), maxNotes)]
	f.markQueried()
	return changed
}

// markQueried wakes goroutines waiting for the first response. f.mu must be held.
func (f *follower) markQueried() {
	select {
	case <-f.asked:
	default:
		close(f.asked)
	}
}

// failed records that the source has failed.
func (f *follower) failed(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.Problem = err.Error()
	if f.status.SilentSince == nil {
		now := time.Now().UTC()
		f.status.SilentSince = &now
		f.all.o.Log.Warn("node source failed; keeping its last node list", "pool", string(f.pool), "source", f.conf.String(), "error", err)
	}
	f.markQueried()
}

// listing returns the source's current nodes.
func (f *follower) listing() core.Listing {
	f.mu.Lock()
	defer f.mu.Unlock()
	return core.Listing{Source: core.Source{Kind: f.conf.String(), Rev: f.rev}, Pool: f.pool, Nodes: f.nodes}
}

func (f *follower) describe() core.SourceStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	s := f.status
	s.Nodes = len(f.nodes)
	return s
}
