// Package discover follows the sources that pools name for their nodes, such as DNS or Docker, and has the balancer list what they say.
//
// Guarantee: a source that fails, or that a restart can't reach, keeps its last answer, and is asked again for ever. One that suddenly
// lists less than half gets a second look first.
//
// Trap: Follow is called while nothing else may change the balancer, and Options.List waits for the end of that.
package discover

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"roost"
	"roost/internal/discover/consul"
	"roost/internal/discover/dns"
	"roost/internal/discover/docker"
	"roost/internal/discover/kubernetes"
	"roost/internal/discover/nodelist"
	"roost/internal/machine/atomicfile"
)

// Source knows nodes, and when they change.
type Source interface {
	// Follow calls heard with all nodes, at first and after changes, until ctx ends or the source fails. Its error says what to do. Calls
	// come one after another.
	Follow(ctx context.Context, heard func(nodelist.Answer)) error
}

// Options are what a balancer tells of itself.
type Options struct {
	State string // directory for what sources said last; "": it isn't kept
	Log   *slog.Logger
	// Go runs f until the balancer ends, or stop is called.
	Go func(name string, f func(context.Context) error) (stop func())
	// List takes what a source lists now.
	List func(context.Context, roost.Listing) error
	// Reach returns the host at which other balancers reach this machine, "" if there are none, and whether that is known yet.
	Reach func() (host string, known bool)
	// Pools returns the pools with the health of their nodes, for FollowHealth.
	Pools func() []roost.PoolStatus
	// Open makes a source. nil: those of this package.
	Open func(roost.NodeSource) (Source, error)
}

// Sources are those that the pools of one balancer name.
type Sources struct {
	o             Options
	consul        *consul.Limits
	healthChanged chan struct{}

	saving    sync.Mutex  // one file at a time
	unsaved   atomic.Bool // something changed since the last one was begun
	mu        sync.Mutex  // guards what follows
	followers []*follower
	saved     []roost.Listing // by the process before
}

// answersName is the file with what sources said last.
const answersName = "sources"

// New returns Sources that follow nothing yet.
func New(o Options) *Sources {
	s := &Sources{o: o, consul: consul.NewLimits(), healthChanged: make(chan struct{}, 1)}
	if s.o.Open == nil {
		s.o.Open = s.open
	}
	if o.State == "" {
		return s
	}
	text, err := os.ReadFile(filepath.Join(o.State, answersName))
	if err != nil {
		return s // there is none before the first answer
	}
	if err := json.Unmarshal(text, &s.saved); err != nil {
		o.Log.Warn("what sources of nodes said before can't be read; they are asked again", "error", err)
	}
	return s
}

// open returns the client for a source. It must handle every kind in package sourcekind.
func (s *Sources) open(conf roost.NodeSource) (Source, error) {
	switch conf.Scheme {
	case "dns", "srv":
		return dns.New(conf), nil
	case "docker":
		return docker.New(conf, s.o.Reach), nil
	case "consul":
		return consul.New(conf, s.consul), nil
	case "kubernetes":
		return kubernetes.New(conf), nil
	}
	return nil, fmt.Errorf("open node source: unknown scheme %q", conf.Scheme)
}

// firstAnswer is how long to wait for new sources.
const firstAnswer = 3 * time.Second

// Follow asks the sources of these pools from now on. Whoever changes what is served calls it, and puts what it returns in force with the
// pools: what new sources list, unless they take too long, and nothing for those that are in no pool any more. Then settle has to be called,
// which ends the latter, or, if the pools are not in force, undoes all.
func (s *Sources) Follow(ctx context.Context, pools []roost.Pool) (listed []roost.Listing, settle func(inForce bool)) {
	s.mu.Lock()
	all := s.followers
	before := all
	s.followers = nil
	var added []*follower
	for i := range pools {
		for _, conf := range pools[i].Sources {
			j := slices.IndexFunc(before, func(f *follower) bool { return f.pool == pools[i].ID && f.conf == conf })
			if j >= 0 {
				s.followers = append(s.followers, before[j])
				before = slices.Delete(slices.Clone(before), j, j+1)
				continue
			}
			f := newFollower(s, pools[i].ID, conf)
			f.stop = s.o.Go("nodes from "+conf.String(), f.run)
			s.followers, added = append(s.followers, f), append(added, f)
		}
	}
	s.saved = nil // it is older than what is known from now on
	s.mu.Unlock()
	for _, f := range before {
		listed = append(listed, roost.Listing{Source: f.listing().Source, Pool: f.pool})
	}
	limit := time.NewTimer(firstAnswer)
	defer limit.Stop()
	for _, f := range added {
		select {
		case <-f.asked:
		case <-limit.C:
			limit.Reset(0)
		case <-ctx.Done():
		}
		listed = append(listed, f.listing())
	}
	return listed, func(inForce bool) {
		if inForce {
			end(before)
			if len(before)+len(added) > 0 {
				s.save() // the balancer may end before the new ones come to that
			}
			return
		}
		end(added)
		s.mu.Lock()
		s.followers = all
		s.mu.Unlock()
	}
}

// end returns when these list nothing any more.
func end(followers []*follower) {
	for _, f := range followers {
		f.stop()
		<-f.ended
	}
}

// Stop asks no source any more: another process does.
func (s *Sources) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.followers {
		f.stop()
	}
}

// Describe adds the sources to the status of their pools.
func (s *Sources) Describe(pools []roost.PoolStatus) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range pools {
		for _, f := range s.followers {
			if f.pool == pools[i].ID {
				pools[i].Sources = append(pools[i].Sources, f.describe())
			}
		}
	}
}

// before returns what a source said to the process before.
func (s *Sources) before(pool roost.PoolID, conf roost.NodeSource) (nodes []roost.Node, rev uint64) {
	i := slices.IndexFunc(s.saved, func(l roost.Listing) bool { return l.Pool == pool && l.Source.Kind == conf.String() })
	if i < 0 {
		return nil, 0
	}
	return s.saved[i].Nodes, s.saved[i].Source.Rev
}

// save keeps what sources say for the next process.
func (s *Sources) save() {
	if s.o.State == "" {
		return
	}
	s.unsaved.Store(true)
	s.saving.Lock()
	defer s.saving.Unlock()
	if !s.unsaved.Swap(false) {
		return // one file for all who waited: thousands of sources may answer at once
	}
	s.mu.Lock()
	followers := slices.Clone(s.followers)
	s.mu.Unlock()
	all := []roost.Listing{}
	for _, f := range followers {
		if l := f.listing(); len(l.Nodes) > 0 {
			all = append(all, l)
		}
	}
	text, err := json.Marshal(all)
	if err != nil {
		panic(err) // these types have nothing that JSON does not
	}
	if err := atomicfile.Replace(filepath.Join(s.o.State, answersName), text); err != nil {
		s.o.Log.Warn("what sources of nodes say can't be kept for the next start", "error", err)
	}
}
