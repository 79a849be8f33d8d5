package discover

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/core/sourcekind"
	"roost/internal/discover/nodelist"
)

// fakeSource is a source whose answer the test sets.
type fakeSource struct {
	mu      sync.Mutex
	answer  string // addresses, after "exact" for a registry; "silent" never answers, "error" fails
	changed chan struct{}
	starts  int
}

func (s *fakeSource) set(answer string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.answer = answer
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *fakeSource) Follow(ctx context.Context, onAnswer func(nodelist.Answer)) error {
	for again := false; ; again = true {
		s.mu.Lock()
		answer := s.answer
		changed := s.changed
		if !again {
			s.starts++
		}
		s.mu.Unlock()
		switch answer {
		case "error":
			return errors.New("connection refused")
		case "silent":
		default:
			a := nodelist.Answer{}
			for _, address := range strings.Fields(answer) {
				if address == "exact" {
					a.Exact = true
					continue
				}
				a.Entries = append(a.Entries, nodelist.Entry{Address: address})
			}
			onAnswer(a)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// balancer receives the listings of sources, and records each change.
type balancer struct {
	t       *testing.T
	sources *Sources
	fakes   map[string]*fakeSource // by the text of the source
	log     strings.Builder
	wg      sync.WaitGroup

	lock    chan struct{} // stands for the balancer's lock on configuration changes
	mu      sync.Mutex
	refuses bool
	listed  map[string]string // addresses by pool and source
	changes []string
}

func newBalancer(t *testing.T, state string) *balancer {
	b := &balancer{t: t, fakes: map[string]*fakeSource{}, listed: map[string]string{}, lock: make(chan struct{}, 1)}
	ctx, stop := context.WithCancel(t.Context())
	b.sources = New(Options{State: state, Log: slog.New(slog.NewTextHandler(&b.log, nil)), List: b.list,
		Open: func(conf core.NodeSource) (Source, error) { return b.source(conf.String()), nil },
		Go: func(_ string, f func(context.Context) error) func() {
			ctx, stop := context.WithCancel(ctx)
			b.wg.Go(func() { f(ctx) })
			return stop
		}})
	t.Cleanup(func() { stop(); b.wg.Wait() })
	return b
}

func (b *balancer) source(name string) *fakeSource {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.fakes[name] == nil {
		b.fakes[name] = &fakeSource{changed: make(chan struct{}), answer: "silent"}
	}
	return b.fakes[name]
}

func (b *balancer) list(ctx context.Context, l core.Listing) error {
	select {
	case b.lock <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-b.lock }()
	return b.List(ctx, l)
}

func (b *balancer) List(_ context.Context, l core.Listing) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.refuses {
		return errors.New("an upgrade is under way")
	}
	name, nodes := string(l.Pool)+" "+l.Source.Kind, strings.Join(nodelist.IDs(l.Nodes), " ")
	if b.listed[name] != nodes {
		b.listed[name], b.changes = nodes, append(b.changes, nodes)
	}
	return nil
}

func (b *balancer) note(change string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.changes = append(b.changes, change)
}

// configure applies pools that have one source each.
func (b *balancer) configure(pools map[string]string) {
	b.t.Helper()
	b.tryToConfigure(pools, true)
}

// tryToConfigure is like configure, but the balancer rejects the pools unless applied is set.
func (b *balancer) tryToConfigure(pools map[string]string, applied bool) {
	b.t.Helper()
	cfg := &core.Config{}
	for _, id := range slices.Sorted(maps.Keys(pools)) {
		cfg.Pools = append(cfg.Pools, core.Pool{ID: core.PoolID(id), Sources: []core.NodeSource{{Scheme: "test", Name: pools[id]}}})
	}
	b.lock <- struct{}{}
	defer func() { <-b.lock }()
	listed, settle := b.sources.Follow(b.t.Context(), cfg.Pools)
	defer settle(applied)
	if !applied {
		return
	}
	for _, l := range listed {
		if err := b.List(b.t.Context(), l); err != nil {
			b.t.Errorf("List for pool %s: %v", l.Pool, err)
		}
	}
	b.note("configured")
}

// expect waits until all goroutines are blocked, and checks the changes since the last call.
func (b *balancer) expect(when string, changes ...string) {
	b.t.Helper()
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	if !slices.Equal(b.changes, changes) {
		b.t.Errorf("%s: node list changes = %q, want %q\n%s", when, b.changes, changes, &b.log)
	}
	b.changes = nil
}

func (b *balancer) status(pool string) core.SourceStatus {
	ps := []core.PoolStatus{{ID: core.PoolID(pool)}}
	b.sources.Describe(ps)
	if len(ps[0].Sources) != 1 {
		b.t.Fatalf("pool %s has the sources %+v, want exactly one", pool, ps[0].Sources)
	}
	return ps[0].Sources[0]
}

func TestNodesFollowTheirSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "")
		api := b.source("test:api")
		api.set("a:1 b:1 c:1 d:1")
		b.configure(map[string]string{"api": "api"})
		b.expect("when the pool is configured", "a:1 b:1 c:1 d:1", "configured")
		api.set("d:1 b:1 c:1 a:1 a:1")
		b.expect("after the same nodes in another order")
		api.set("a:1 b:1 e:1")
		b.expect("after nodes were added and removed", "a:1 b:1 e:1")

		api.set("error")
		b.expect("when the source fails")
		time.Sleep(time.Minute)
		b.expect("after a minute of failures")
		s := b.status("api")
		if s.Nodes != 3 || s.Problem != "connection refused" || s.SilentSince == nil || time.Since(*s.SilentSince) != time.Minute {
			t.Errorf("status of the failing source = %+v, want 3 nodes, the source's error, and SilentSince a minute ago", s)
		}
		if api.starts > 12 {
			t.Errorf("the failing source was started %d times in a minute, want at most 12", api.starts)
		}
		api.set("a:1 b:1 f:1")
		time.Sleep(2 * maxBackoff)
		b.expect("after the source recovered", "a:1 b:1 f:1")
		if s := b.status("api"); s.Problem != "" || s.SilentSince != nil || s.Answered == nil {
			t.Errorf("status of the recovered source = %+v, want Answered, and no Problem or SilentSince", s)
		}
		if n := strings.Count(b.log.String(), "\n"); n != 2 {
			t.Errorf("the log has %d lines, want 2 (failure and recovery):\n%s", n, &b.log)
		}
	})
}

func TestExactAnswerNeedsNoConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "")
		api := b.source("test:api")
		api.set("exact a:1 b:1 c:1")
		b.configure(map[string]string{"api": "api"})
		b.expect("initial configuration", "a:1 b:1 c:1", "configured")
		api.set("exact a:1")
		b.expect("after scaling down", "a:1")
		api.set("exact")
		b.expect("after scaling to zero", "")
	})
}

func TestShrunkenListNeedsConfirmation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "")
		api := b.source("test:api")
		api.set("a:1 b:1 c:1 d:1 e:1")
		b.configure(map[string]string{"api": "api"})
		b.expect("initial configuration", "a:1 b:1 c:1 d:1 e:1", "configured")
		api.set("")
		b.expect("after an unconfirmed empty list")
		time.Sleep(nodelist.ConfirmAfter - time.Second)
		api.set("a:1 b:1 c:1 d:1 e:1")
		time.Sleep(time.Minute)
		b.expect("after the nodes came back in time")

		api.set("e:1 f:1")
		b.expect("after a list that drops most nodes and adds one", "a:1 b:1 c:1 d:1 e:1 f:1")
		time.Sleep(nodelist.ConfirmAfter - time.Nanosecond)
		b.expect("just before ConfirmAfter")
		time.Sleep(time.Second)
		b.expect("after ConfirmAfter", "e:1 f:1")
		api.set("")
		time.Sleep(nodelist.ConfirmAfter + time.Second)
		b.expect("after a confirmed empty list", "")
	})
}

func TestStartDoesNotWaitForUnresponsiveSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		state := t.TempDir()
		b := newBalancer(t, state)
		b.source("test:api").set("a:1 b:1 c:1")
		b.source("test:away").set("error")
		began := time.Now()
		b.configure(map[string]string{"api": "api", "old": "away", "slow": "slow"})
		b.expect("initial configuration", "a:1 b:1 c:1", "configured")
		if took := time.Since(began); took != firstAnswer {
			t.Errorf("configuring with an unresponsive source took %v, want %v", took, firstAnswer)
		}
		b.source("test:slow").set("s:1")
		b.expect("after the slow source responded", "s:1")

		next := newBalancer(t, state) // none of its sources responds
		next.source("test:away").set("error")
		next.configure(map[string]string{"api": "api", "old": "away", "slow": "slow"})
		next.expect("after a restart", "a:1 b:1 c:1", "s:1", "configured")
		next.source("test:api").set("") // the source has lost its data
		next.expect("after an empty list from a restarted source")
		next.source("test:api").set("a:1 b:1 d:1")
		next.expect("after the source has nodes again", "a:1 b:1 d:1")
	})
}

func TestReloadReplacesThePoolsSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, t.TempDir())
		b.source("test:one").set("a:1")
		b.source("test:two").set("b:1")
		b.configure(map[string]string{"api": "one"})
		b.expect("initial configuration", "a:1", "configured")
		b.configure(map[string]string{"api": "one"})
		b.expect("after an unchanged configuration", "configured")
		b.configure(map[string]string{"api": "two"})
		b.expect("after the source was replaced", "", "b:1", "configured")
		b.source("test:one").set("c:1")
		b.expect("after a change in the replaced source")
		if b.source("test:one").starts != 1 {
			t.Errorf("the replaced source was started %d times, want 1", b.source("test:one").starts)
		}
		b.sources.Stop()
		b.source("test:two").set("d:1")
		b.expect("after Stop")
	})
}

func TestSourcesContinueWhenOtherPoolsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, t.TempDir())
		b.source("test:one").set("a:1")
		b.source("test:two").set("b:1")
		b.configure(map[string]string{"api": "one"})
		b.expect("initial configuration", "a:1", "configured")
		b.tryToConfigure(map[string]string{"api": "two"}, false)
		b.source("test:two").set("c:1")
		b.expect("after a rejected configuration")
		b.source("test:one").set("d:1 a:1")
		b.expect("after a change in the source still in use", "a:1 d:1")
		if s := b.status("api"); s.Source != "test:one" || b.source("test:one").starts != 1 {
			t.Errorf("status = %+v, old source started %d times; want source test:one, started once", s, b.source("test:one").starts)
		}
	})
}

func TestRejectedListingIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "")
		b.source("test:api").set("a:1")
		b.configure(map[string]string{"api": "api"})
		b.expect("initial configuration", "a:1", "configured")
		refuse := func(refuses bool) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.refuses = refuses
		}
		refuse(true)
		b.source("test:api").set("b:1")
		time.Sleep(10 * time.Second)
		b.expect("while List fails")
		if s := b.status("api"); s.Problem != "an upgrade is under way" || s.SilentSince != nil {
			t.Errorf("status while List fails = %+v, want its error as Problem, and no SilentSince", s)
		}
		refuse(false)
		time.Sleep(listRetryDelay)
		b.expect("after List works again", "b:1")
		if s := b.status("api"); s.Problem != "" {
			t.Errorf("Problem after List works again = %q, want none", s.Problem)
		}
	})
}

// busy is a source whose nodes change all the time.
type busy struct{ changes int }

func (s busy) Follow(ctx context.Context, onAnswer func(nodelist.Answer)) error {
	for i := range s.changes {
		onAnswer(nodelist.Answer{Entries: []nodelist.Entry{{Address: fmt.Sprintf("a:%d", i+1)}}})
		time.Sleep(10 * time.Millisecond)
	}
	<-ctx.Done()
	return ctx.Err()
}

// Tables of ten thousand nodes take a while, and a rollout changes all of them.
func TestOnlyLatestAnswerIsQueuedForBusyBalancer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newBalancer(t, "")
		b.sources.o.Open = func(core.NodeSource) (Source, error) { return busy{100}, nil }
		b.sources.o.List = func(ctx context.Context, l core.Listing) error {
			time.Sleep(time.Second)
			return b.list(ctx, l)
		}
		b.configure(map[string]string{"api": "api"})
		time.Sleep(4 * time.Second)
		b.expect("after a second of changes", "a:1", "configured", "a:100")
	})
}

func TestEverySourceKindCanBeOpened(t *testing.T) {
	s := New(Options{})
	for kind := range sourcekind.All() {
		source, err := s.open(core.NodeSource{Scheme: kind.Scheme, Name: "api"})
		if source == nil || err != nil {
			t.Errorf("open(%s) = %v, %v; want a source", kind.Scheme, source, err)
		}
	}
}

func TestUnknownSchemeIsReportedInTheStatus(t *testing.T) {
	b := newBalancer(t, "")
	b.sources.o.Open = b.sources.open
	b.tryToConfigure(map[string]string{"api": "api"}, true) // uses the scheme "test"
	pools := []core.PoolStatus{{ID: "api"}}
	b.sources.Describe(pools)
	if got := pools[0].Sources; len(got) != 1 || !strings.Contains(got[0].Problem, `unknown scheme "test"`) {
		t.Errorf("sources = %+v, want one with an unknown scheme", got)
	}
	b.tryToConfigure(nil, true) // removing the source must not block
}
