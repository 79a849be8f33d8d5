// Package seeds finds the addresses of cluster members in files, SRV records, command output and a
// bucket, and passes them to gossip. Balancers write their own addresses to the bucket, which also
// holds the gossip keys unless keys are configured.
//
// Nothing blocks on a seed source. A slow or failing source does not delay the others, and its last
// result stays in use.
//
// Until the bucket has been read once, a member that depends on it for keys uses a random key and
// so cannot reach other members.
package seeds

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"roost/internal/cluster/gossip"
	"roost/internal/core"
)

// The polling interval of a seed source doubles from firstPause to usualPause, so that races among
// members that start together are repaired quickly. It is capped at urgentPause while the source
// fails or the member depends on it to find a balancer. An agent that can reach a balancer polls a
// bucket only every rarePause, because agents are numerous and bucket requests cost money.
const (
	firstPause  = time.Second
	urgentPause = 10 * time.Second
	usualPause  = time.Minute
	rarePause   = 10 * time.Minute
)

// Finder polls the seed sources of one member.
type Finder struct {
	// AfterBucket is called after each poll of the bucket. It may be set before the member runs.
	AfterBucket func()

	log     *slog.Logger
	sources []*source
	keys    *localCopy // nil if the keys do not come from the bucket

	mu        sync.Mutex      // guards the fields below, and each source's addresses and status
	member    *gossip.Cluster // nil until it runs
	balancers []string        // addresses of the other reachable balancers
}

type source struct {
	ask      func(context.Context, *gossip.Cluster) answer
	isBucket bool
	writes   bool          // this member registers its address in the source
	wake     chan struct{} // triggers an immediate poll

	addresses []string
	status    core.SeedStatus
}

// answer is the result of polling a source. It has both addresses and an error if a bucket could be
// read but not written.
type answer struct {
	addresses, notes []string
	err              error
}

// Attach modifies o so that the member polls the seed sources while it runs. o.Log and o.Seeds must
// be set. If o has no keys, the bucket's keys are used and o.Rekeyed is replaced. The bucket's
// contents are cached in stateDir, unless that is empty.
func Attach(o *gossip.Options, sources []core.SeedSource, stateDir string) *Finder {
	f := &Finder{log: o.Log}
	if len(sources) == 0 {
		return f
	}
	for _, conf := range sources {
		f.add(o, conf, stateDir)
	}
	self := o.Self.Incarnation
	seeds := o.Seeds
	members := o.Members
	o.OthersUnknown = true
	o.FindSeeds = f.run
	o.Seeds = func(ctx context.Context) []string { return slices.Concat(seeds(ctx), f.addresses()) }
	o.Members = func(all []core.Member) {
		f.membersChanged(self, all)
		if members != nil {
			members(all)
		}
	}
	return f
}

func (f *Finder) add(o *gossip.Options, conf core.SeedSource, stateDir string) {
	s := &source{wake: make(chan struct{}, 1)}
	name := conf.Text
	switch {
	case conf.File != "":
		s.ask = func(context.Context, *gossip.Cluster) answer { return readFile(conf.File) }
	case conf.SRV != "":
		s.ask = func(ctx context.Context, _ *gossip.Cluster) answer {
			return lookUpSRV(ctx, net.DefaultResolver, conf.SRV)
		}
	case conf.Command != nil:
		name = "exec:" + conf.Command[0] // the arguments may contain secrets
		s.ask = func(ctx context.Context, _ *gossip.Cluster) answer { return runCommand(ctx, conf.Command, conf.Dir) }
	default:
		name = conf.Bucket.String()
		b := newBucketSource(o, *conf.Bucket, stateDir)
		s.ask = func(ctx context.Context, c *gossip.Cluster) answer { return b.ask(ctx, c, f.reachableAddresses()) }
		s.isBucket = true
		s.writes = b.writes
		s.addresses = b.copy.state.Addresses
		if b.hasKeys {
			f.keys = b.copy
			o.Keys = b.copy.state.Ring.Keys
			o.Rekeyed = func([][]byte) {
				b.copy.ring() // save the keys now, even if the bucket is slow
				s.refreshSoon()
			}
		}
	}
	if slices.ContainsFunc(f.sources, func(other *source) bool { return other.status.Source == name }) {
		name = fmt.Sprintf("%s (%d)", name, len(f.sources)+1)
	}
	s.status = core.SeedStatus{Source: name, Seeds: len(s.addresses)}
	f.sources = append(f.sources, s)
}

// HasKeys reports whether the gossip keys come from a bucket.
func (f *Finder) HasKeys() bool { return f.keys != nil }

// Status returns the status of each seed source.
func (f *Finder) Status() (all []core.SeedStatus) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sources {
		all = append(all, s.status)
	}
	return all
}

func (f *Finder) run(ctx context.Context, c *gossip.Cluster) {
	f.mu.Lock()
	f.member = c
	f.mu.Unlock()
	var following sync.WaitGroup
	for _, s := range f.sources {
		following.Go(func() { f.follow(ctx, c, s) })
	}
	following.Wait()
	if f.keys != nil {
		f.keys.ring() // save a last change for which Rekeyed was not called
	}
}

func (f *Finder) follow(ctx context.Context, c *gossip.Cluster, s *source) {
	for pause := firstPause; ; {
		a := s.ask(ctx, c)
		if ctx.Err() != nil {
			return
		}
		f.record(s, a)
		c.SeedsChanged()
		if s.isBucket && f.AfterBucket != nil {
			f.AfterBucket()
		}
		switch alone := len(f.reachableAddresses()) == 0; {
		case s.isBucket && !s.writes && !alone:
			pause = rarePause
		case a.err != nil, !s.writes && alone:
			pause = min(pause, urgentPause)
		}
		select {
		case <-ctx.Done():
			return
		case <-s.wake:
			pause = firstPause
		case <-time.After(pause - pause/10 + rand.N(pause/5)):
			pause = min(2*pause, usualPause)
		}
	}
}

// record stores the result of a poll and logs changes in the source's status.
func (f *Finder) record(s *source, a answer) {
	now := time.Now()
	f.mu.Lock()
	was := s.status
	if a.err == nil || len(a.addresses) > 0 {
		s.addresses = a.addresses
		s.status.Seeds = len(a.addresses)
	}
	if a.err == nil {
		s.status.Answered = &now
		s.status.FailingSince = nil
		s.status.Problem = ""
		s.status.Notes = a.notes
	} else {
		s.status.Problem = a.err.Error()
		s.status.FailingSince = cmp.Or(was.FailingSince, &now)
	}
	f.mu.Unlock()
	switch {
	case a.err != nil && was.FailingSince == nil:
		f.log.Warn("seed source failed; retrying", "source", was.Source, "error", a.err)
	case a.err == nil && (was.FailingSince != nil || was.Answered == nil):
		f.log.Info("seed source responded", "source", was.Source, "seeds", len(a.addresses))
	}
	for _, note := range a.notes {
		if !slices.Contains(was.Notes, note) {
			f.log.Warn("seed source needs attention", "source", was.Source, "why", note)
		}
	}
}

// addresses returns the addresses from all sources. It shuffles them because gossip truncates a
// long list.
func (f *Finder) addresses() (all []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sources {
		for _, a := range s.addresses {
			// The bucket's entries outlive their members, and no operator has listed them.
			if !s.isBucket || f.member == nil || !f.member.Departed(a) {
				all = append(all, a)
			}
		}
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

// membersChanged records the reachable balancers. When the last one is lost, it polls all sources,
// because that balancer's address or the key may have changed.
func (f *Finder) membersChanged(self core.Incarnation, all []core.Member) {
	var balancers []string
	for _, m := range all {
		if m.Incarnation != self && m.Roles&core.Balancer != 0 {
			balancers = append(balancers, m.Addr)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(balancers) == 0 && len(f.balancers) > 0 {
		for _, s := range f.sources {
			s.refreshSoon()
		}
	}
	f.balancers = balancers
}

func (f *Finder) reachableAddresses() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.balancers
}

func (s *source) refreshSoon() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
