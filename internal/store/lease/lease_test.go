package lease

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/store"
)

// flaky is a store that injects failures and counts its calls.
type flaky struct {
	store.Store
	mu           sync.Mutex
	down         bool
	hangs        bool
	failingWrite int  // number of the only write that fails
	readOnly     bool // all writes fail
	reads        int
	writes       int
}

func (f *flaky) call(ctx context.Context, n *int) error {
	f.mu.Lock()
	*n++
	down := f.down || (n == &f.writes && *n == f.failingWrite)
	hangs := f.hangs
	f.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	if down {
		return &store.Error{Kind: store.Unavailable, Store: "it", Err: errors.New("away")}
	}
	return nil
}

func (f *flaky) set(down, hangs bool) {
	f.mu.Lock()
	f.down = down
	f.hangs = hangs
	f.mu.Unlock()
}

func (f *flaky) Peek(ctx context.Context) (store.Peek, error) {
	if err := f.call(ctx, &f.reads); err != nil {
		return store.Peek{}, err
	}
	return f.Store.Peek(ctx)
}

func (f *flaky) AcquireLease(ctx context.Context, b store.LeaseRequest) (store.Lease, error) {
	if err := f.call(ctx, &f.writes); err != nil {
		return store.Lease{}, err
	}
	f.mu.Lock()
	readOnly := f.readOnly
	f.mu.Unlock() // the store may sleep, and the bubble's clock stands still while a goroutine waits for a mutex
	if readOnly {
		return store.Lease{}, &store.Error{Kind: store.ReadOnly, Store: "it", Err: errors.New("a standby")}
	}
	return f.Store.AcquireLease(ctx, b)
}

// balancer watches a store and records its lease changes.
type balancer struct {
	*flaky
	mu         sync.Mutex
	lease      store.Lease
	changes    []string
	works      []bool // whether the store worked according to Failed, without repetitions
	ineligible bool   // MayLead returns false
	end        func()
}

func watch(t *testing.T, s store.Store, id byte) *balancer {
	b := &balancer{flaky: &flaky{Store: s}}
	ctx, cancel := context.WithCancel(t.Context())
	start := time.Now()
	w := New(Options{Store: b.flaky, Self: core.Incarnation{id}, Log: slog.New(slog.DiscardHandler), Peeked: func(store.Peek) {},
		Failed: func(_ time.Time, err error) {
			b.mu.Lock()
			defer b.mu.Unlock()
			if n := len(b.works); n == 0 || b.works[n-1] != (err == nil) {
				b.works = append(b.works, err == nil)
			}
		},
		MayLead: func() (uint64, bool) {
			b.mu.Lock()
			defer b.mu.Unlock()
			return 0, !b.ineligible
		},
		LeaseChanged: func(l store.Lease, _ store.Peek) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.lease = l
			b.changes = append(b.changes, fmt.Sprintf("%v: term %d", time.Since(start).Round(time.Second), l.Term))
		}})
	done := make(chan error, 1)
	go func() { done <- w.Run(ctx) }()
	b.end = func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	return b
}

func (b *balancer) leads() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.lease != store.Lease{}
}

// calls returns the numbers of reads and writes.
func (f *flaky) calls() (reads, writes int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reads, f.writes
}

func TestFollowerTakesOverFromLostLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.NewMemory()
		a := watch(t, s, 1)
		time.Sleep(500 * time.Millisecond)
		b := watch(t, s, 2)
		time.Sleep(time.Minute)
		if !a.leads() || b.leads() || len(a.changes) != 1 {
			t.Fatalf("lease changes: a %q, b %q; want only a to lead, without interruption", a.changes, b.changes)
		}
		for c, most := range map[*balancer]int{a: 32, b: 0} {
			if reads, writes := c.calls(); reads > 62 || writes > most {
				t.Errorf("%d reads and %d writes in a minute, want at most 62 and %d", reads, writes, most)
			}
		}

		// A leader that is cut off from the store must step down before another takes over.
		a.set(false, true)
		for range 80 {
			time.Sleep(100 * time.Millisecond)
			if a.leads() && b.leads() {
				t.Fatalf("both balancers lead; lease changes: a %q, b %q", a.changes, b.changes)
			}
		}
		if !b.leads() {
			t.Fatalf("b does not lead 8s after a was cut off; lease changes: a %q, b %q", a.changes, b.changes)
		}
		a.set(false, false)
		time.Sleep(10 * time.Second)
		if a.leads() || !b.leads() {
			t.Errorf("lease changes: a %q, b %q; want only b to lead after a has reconnected", a.changes, b.changes)
		}

		// A leader releases the lease when it stops.
		b.end()
		time.Sleep(1100 * time.Millisecond)
		if !a.leads() {
			t.Errorf("a does not lead a second after b resigned: %q", a.changes)
		}
		a.end()
		if want := []string{"0s: term 1", "1m4s: term 0"}; !slices.Equal(a.changes[:2], want) {
			t.Errorf("lease changes of a = %q, want them to start with %q", a.changes, want)
		}
	})
}

func TestUnreachableStoreIsNotPolledFaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := watch(t, store.NewMemory(), 1)
		time.Sleep(1500 * time.Millisecond)
		a.set(true, false)
		time.Sleep(2400 * time.Millisecond)
		if !a.leads() {
			t.Error("the leader stepped down while its lease was still valid")
		}
		time.Sleep(time.Minute)
		if reads, writes := a.calls(); a.leads() || reads+writes > 70 {
			t.Errorf("after a minute of outage: leads = %v with %d store calls, want false and at most 70", a.leads(), reads+writes)
		}
		a.set(false, false)
		time.Sleep(1500 * time.Millisecond)
		if !a.leads() {
			t.Error("the balancer does not lead 1.5s after the store recovered")
		}
		a.end()
		if a.leads() {
			t.Error("the balancer still leads after Run returned")
		}
	})
}

func TestReadOnlyStoreIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := watch(t, store.NewMemory(), 1)
		time.Sleep(1500 * time.Millisecond)
		set := func(readOnly bool) {
			a.flaky.mu.Lock()
			a.readOnly = readOnly
			a.flaky.mu.Unlock()
		}
		set(true)
		time.Sleep(time.Minute)
		set(false)
		time.Sleep(1500 * time.Millisecond)
		a.set(false, true)
		time.Sleep(time.Second)
		a.end() // cancels a call, which must not count as a failure
		if !slices.Equal(a.works, []bool{true, false, true}) {
			t.Errorf("store health reported to Failed = %v, want [true false true]", a.works)
		}
	})
}

func TestLeaseSurvivesOneFailedRenewal(t *testing.T) {
	for failingWrite := 2; failingWrite < 6; failingWrite++ {
		synctest.Test(t, func(t *testing.T) {
			a := watch(t, slow{store.NewMemory()}, 1)
			a.flaky.mu.Lock()
			a.failingWrite = failingWrite
			a.flaky.mu.Unlock()
			time.Sleep(20 * time.Second)
			if !a.leads() || len(a.changes) != 1 {
				t.Errorf("lease changes after renewal %d failed = %q, want an uninterrupted lease", failingWrite-1, a.changes)
			}
			a.end()
		})
	}
}

// slow is a store that adds network latency to AcquireLease.
type slow struct{ store.Store }

func (s slow) AcquireLease(ctx context.Context, b store.LeaseRequest) (store.Lease, error) {
	time.Sleep(time.Millisecond) // on the fake clock
	return s.Store.AcquireLease(ctx, b)
}

func TestLeaderStepsDownInTimeWhenReadsFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.NewMemory()
		a := watch(t, s, 1)
		time.Sleep(500 * time.Millisecond)
		b := watch(t, s, 2)
		time.Sleep(5400 * time.Millisecond)
		a.set(false, true)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if a.leads() && b.leads() {
				t.Fatalf("both balancers lead; lease changes: a %q, b %q", a.changes, b.changes)
			}
		}
		if !b.leads() {
			t.Errorf("b does not lead 10s after a was cut off; lease changes: a %q, b %q", a.changes, b.changes)
		}
		b.end()
		a.end()
	})
}

func TestIneligibleLeaderReleasesLeaseAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := store.NewMemory()
		a := watch(t, s, 1)
		time.Sleep(500 * time.Millisecond)
		b := watch(t, s, 2)
		for range 4 { // at any phase of the lease
			time.Sleep(700 * time.Millisecond)
			old := a
			next := b
			if b.leads() {
				old, next = b, a
			}
			old.setEligible(false)
			time.Sleep(2100 * time.Millisecond) // one poll by each balancer
			if old.leads() || !next.leads() {
				t.Errorf("lease changes: a %q, b %q; want the other balancer to replace the ineligible leader within 2.1s", a.changes, b.changes)
			}
			old.setEligible(true)
		}
		b.end()
		a.end()
	})
}

func (b *balancer) setEligible(lead bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ineligible = !lead
}
