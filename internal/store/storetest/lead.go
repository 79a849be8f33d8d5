package storetest

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/testkit/waittest"
)

// Lease durations: long outlasts any test, and brief is short enough to wait for.
const (
	long  = 10 * time.Minute
	brief = time.Second
)

func incarnation(n byte) core.Incarnation { return core.Incarnation{n, 15: 0xff} }

func digest(encoded []byte) core.Digest { return sha256.Sum256(encoded) }

// tablesOf returns the encoded tables keyed by digest.
func tablesOf(encoded ...[]byte) map[core.Digest][]byte {
	tables := map[core.Digest][]byte{}
	for _, t := range encoded {
		tables[digest(t)] = t
	}
	return tables
}

// manifest returns a manifest with one pool per table.
func manifest(epoch core.Epoch, encoded ...[]byte) *core.Manifest {
	m := &core.Manifest{Epoch: epoch, Voters: []core.MemberID{"lb1", "lb2"}, Unreachable: []core.MemberID{"lb2"}, Tables: map[core.PoolID]core.Digest{}}
	for i, t := range encoded {
		m.Tables[core.PoolID(fmt.Sprint("pool ", i))] = digest(t)
	}
	return m
}

func none(core.Digest) bool { return false }

// inForce returns an error unless the store holds m and exactly the given tables.
func inForce(s store.Store, t *testing.T, m *core.Manifest, tables map[core.Digest][]byte) error {
	t.Helper()
	got, have, err := s.Published(t.Context(), none)
	if err != nil {
		return err
	}
	if m == nil || got == nil {
		if m != got || len(have) > 0 {
			return fmt.Errorf("published manifest = %+v with %d tables, want %+v", got, len(have), m)
		}
		return nil
	}
	a, errA := store.EncodeManifest(got)
	b, errB := store.EncodeManifest(m)
	if errA != nil || errB != nil || !bytes.Equal(a, b) {
		return fmt.Errorf("published manifest = %s, want %s; encoding errors: %v", a, b, errors.Join(errA, errB))
	}
	if !maps.EqualFunc(have, tables, bytes.Equal) {
		return fmt.Errorf("the %d published tables differ from the %d expected ones", len(have), len(tables))
	}
	return nil
}

func lead(t *testing.T, s store.Store, b store.LeaseRequest) store.Lease {
	t.Helper()
	l, err := s.AcquireLease(t.Context(), b)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func publishes(t *testing.T, s store.Store) {
	if err := inForce(s, t, nil, nil); err != nil {
		t.Fatal(err)
	}
	big := bytes.Repeat([]byte{0, 1, 0xff, '\''}, 1<<19) // about the size of a table for 500,000 groups
	one := []byte("one")
	two := []byte("two")
	three := []byte{}
	first := manifest(core.Epoch{Term: 1, Seq: 1, Leader: incarnation(1)}, one, big)
	first.Tables["a \"pool\" é"] = digest(one) // two pools may share a table
	given := tablesOf(bytes.Clone(one), big)
	if err := s.Publish(t.Context(), store.Lease{}, first, given); err != nil {
		t.Fatal(err)
	}
	clear(given[digest(one)]) // the store must have made a copy
	if err := inForce(s, t, first, tablesOf(one, big)); err != nil {
		t.Fatal(err)
	}

	second := manifest(core.Epoch{Term: 1, Seq: 2, Leader: incarnation(1)}, one, two, three)
	if err := s.Publish(t.Context(), store.Lease{}, second, tablesOf(two, three)); err != nil {
		t.Fatal(err)
	}
	if err := inForce(s, t, second, tablesOf(one, two, three)); err != nil { // big was dropped
		t.Fatal(err)
	}
	m, tables, err := s.Published(t.Context(), func(d core.Digest) bool { return d == digest(one) })
	if err != nil || m.Epoch != second.Epoch || !maps.EqualFunc(tables, tablesOf(two, three), bytes.Equal) {
		t.Errorf("Published for a caller with one table = %+v, %d tables, %v; want the second manifest and the other 2", m, len(tables), err)
	}
	m, tables, err = s.Published(t.Context(), func(core.Digest) bool { return true })
	if err != nil || m == nil || len(tables) > 0 {
		t.Errorf("Published for a caller with all tables = %+v, %d tables, %v; want a manifest and no tables", m, len(tables), err)
	}
	if e := load(t, s); e.Rev != 0 {
		t.Errorf("revision of the edits after Publish = %d, want 0", e.Rev)
	}

	empty := &core.Manifest{Epoch: core.Epoch{Era: 1<<64 - 1, Term: 1<<64 - 1, Seq: 1<<64 - 1}}
	if err := s.Publish(t.Context(), store.Lease{}, empty, nil); err != nil {
		t.Fatal(err)
	}
	if err := inForce(s, t, empty, nil); err != nil {
		t.Error(err)
	}
}

// publishesMany publishes more tables than a store writes or reads in one request, and then replaces
// most of them.
func publishesMany(t *testing.T, s store.Store) {
	var all [][]byte
	for i := range 250 {
		all = append(all, fmt.Append(nil, "table ", i))
	}
	for i, encoded := range [][][]byte{all[:140], all[110:]} {
		m := manifest(core.Epoch{Term: 1, Seq: uint64(i + 1), Leader: incarnation(1)}, encoded...)
		if err := s.Publish(t.Context(), store.Lease{}, m, tablesOf(encoded...)); err != nil {
			t.Fatal(err)
		}
		if err := inForce(s, t, m, tablesOf(encoded...)); err != nil {
			t.Fatal(err)
		}
	}
}

func ordersEpochs(t *testing.T, s store.Store) {
	one := []byte("one")
	two := []byte("two")
	now := manifest(core.Epoch{Era: 1, Term: 4, Seq: 2, Leader: incarnation(3)}, one)
	if err := s.Publish(t.Context(), store.Lease{}, now, tablesOf(one)); err != nil {
		t.Fatal(err)
	}
	for range 2 { // like a retry after a lost response, with and without the tables
		if err := s.Publish(t.Context(), store.Lease{}, now, tablesOf(one)); err != nil {
			t.Errorf("repeated Publish = %v, want nil", err)
		}
		if err := s.Publish(t.Context(), store.Lease{}, now, nil); err != nil {
			t.Errorf("repeated Publish without tables = %v, want nil", err)
		}
	}
	later := core.Epoch{Era: 1, Term: 5}
	for name, m := range map[string]*core.Manifest{
		"an earlier era":                  manifest(core.Epoch{Term: 9, Seq: 9, Leader: incarnation(9)}, two),
		"an earlier term":                 manifest(core.Epoch{Era: 1, Term: 3, Seq: 9, Leader: incarnation(9)}, two),
		"an earlier number":               manifest(core.Epoch{Era: 1, Term: 4, Seq: 1, Leader: incarnation(9)}, two),
		"an earlier leader":               manifest(core.Epoch{Era: 1, Term: 4, Seq: 2, Leader: incarnation(2)}, two),
		"the same epoch but other tables": manifest(now.Epoch, two),
		"a missing table":                 manifest(later, two, []byte("three")),
	} {
		if err := s.Publish(t.Context(), store.Lease{}, m, tablesOf(two)); !errors.Is(err, store.Conflict) || store.KindOf(err) != store.Conflict {
			t.Errorf("Publish with %s = %v, want Conflict", name, err)
		}
	}
	for name, m := range map[string]*core.Manifest{
		"no epoch":             manifest(core.Epoch{}, two),
		"a voter not UTF-8":    {Epoch: later, Voters: []core.MemberID{"\xff"}},
		"a pool not UTF-8":     {Epoch: later, Tables: map[core.PoolID]core.Digest{"\xff": digest(two)}},
		"a pool name too long": {Epoch: later, Tables: map[core.PoolID]core.Digest{core.PoolID(strings.Repeat("n", store.MaxName+1)): digest(two)}},
	} {
		if err := s.Publish(t.Context(), store.Lease{}, m, tablesOf(two)); err == nil || errors.Is(err, store.Conflict) || errors.Is(err, store.Fenced) {
			t.Errorf("Publish with %s = %v, want an error other than Conflict or Fenced", name, err)
		}
	}
	if err := inForce(s, t, now, tablesOf(one)); err != nil {
		t.Error(err)
	}
}

func leases(t *testing.T, s store.Store) {
	one := []byte("one")
	next := uint64(0)
	publish := func(l store.Lease) error {
		next++
		return s.Publish(t.Context(), l, manifest(core.Epoch{Term: next}, one), tablesOf(one))
	}
	wantLeader := func(want core.Incarnation, term uint64) {
		t.Helper()
		if p, err := s.Peek(t.Context()); err != nil || p.Leader != want || p.Term != term {
			t.Errorf("Peek = %+v, %v; want the leader %s in term %d", p, err, want, term)
		}
	}
	wantLeader(core.Incarnation{}, 0)
	if err := publish(store.Lease{Holder: incarnation(1), Term: 1}); !errors.Is(err, store.Fenced) {
		t.Errorf("Publish with a lease that was never granted = %v, want Fenced", err)
	}
	if err := s.Resign(t.Context(), store.Lease{Holder: incarnation(1), Term: 1}); err != nil {
		t.Errorf("Resign without a lease = %v, want nil", err)
	}

	a := lead(t, s, store.LeaseRequest{By: incarnation(1), SeenTerm: 41, TTL: long})
	if a.Holder != incarnation(1) || a.Term <= 41 {
		t.Fatalf("AcquireLease with SeenTerm 41 = %+v, want the caller as holder and a later term", a)
	}
	wantLeader(incarnation(1), a.Term)
	if again := lead(t, s, store.LeaseRequest{By: incarnation(1), SeenTerm: a.Term, TTL: long}); again != a {
		t.Errorf("renewed lease = %+v, want %+v", again, a)
	}
	if l, err := s.AcquireLease(t.Context(), store.LeaseRequest{By: incarnation(2), SeenTerm: 99, TTL: long}); !errors.Is(err, store.Held) || store.KindOf(err) != store.Held || l != (store.Lease{}) {
		t.Errorf("AcquireLease by another balancer = %+v, %v; want no lease and Held", l, err)
	}
	if err := publish(a); err != nil {
		t.Errorf("Publish by the leader = %v, want nil", err)
	}
	for name, l := range map[string]store.Lease{"the zero lease": {}, "another holder": {Holder: incarnation(2), Term: a.Term}, "an earlier term": {Holder: incarnation(1), Term: a.Term - 1},
		"a later term": {Holder: incarnation(1), Term: a.Term + 1}} {
		if err := publish(l); !errors.Is(err, store.Fenced) || store.KindOf(err) != store.Fenced {
			t.Errorf("Publish with %s = %v, want Fenced", name, err)
		}
	}

	if err := s.Resign(t.Context(), a); err != nil {
		t.Fatal(err)
	}
	wantLeader(core.Incarnation{}, a.Term)
	for _, l := range []store.Lease{a, {}, {Term: a.Term}} {
		if err := publish(l); !errors.Is(err, store.Fenced) {
			t.Errorf("Publish with %+v after Resign = %v, want Fenced", l, err)
		}
	}
	b := lead(t, s, store.LeaseRequest{By: incarnation(2), TTL: long})
	if b.Holder != incarnation(2) || b.Term <= a.Term {
		t.Errorf("AcquireLease after %+v = %+v, want the caller as holder and a later term", a, b)
	}
	if err := s.Resign(t.Context(), a); err != nil { // a late call must not affect b
		t.Errorf("Resign of an old lease = %v, want nil", err)
	}
	wantLeader(incarnation(2), b.Term)
	if err := publish(a); !errors.Is(err, store.Fenced) {
		t.Errorf("Publish by the previous leader = %v, want Fenced", err)
	}
	if err := publish(b); err != nil {
		t.Errorf("Publish by the new leader = %v, want nil", err)
	}
	// The holder has seen a higher term, so its own term is obsolete.
	c := lead(t, s, store.LeaseRequest{By: incarnation(2), SeenTerm: b.Term + 7, TTL: long})
	if c.Holder != incarnation(2) || c.Term <= b.Term+7 {
		t.Errorf("AcquireLease with SeenTerm %d = %+v, want the same holder and a later term", b.Term+7, c)
	}
	for name, request := range map[string]store.LeaseRequest{"no holder": {TTL: long}, "no TTL": {By: incarnation(2)}, "the maximum term": {By: incarnation(2), SeenTerm: 1<<64 - 1, TTL: long}} {
		if l, err := s.AcquireLease(t.Context(), request); err == nil {
			t.Errorf("AcquireLease with %s = %+v, want an error", name, l)
		}
	}
	wantLeader(incarnation(2), c.Term)
}

// leasesEnd tests that a lease expires by the store's own clock.
func leasesExpire(t *testing.T, s store.Store) {
	start := time.Now() // before the request, since a busy machine may return it long after the lease began
	a := lead(t, s, store.LeaseRequest{By: incarnation(1), TTL: brief})
	// etcd checks for expired leases twice a second, and has a minimum TTL of a few seconds.
	var b store.Lease
	waittest.Within(t, 20*brief, func() string {
		var err error
		b, err = s.AcquireLease(t.Context(), store.LeaseRequest{By: incarnation(2), TTL: long})
		if errors.Is(err, store.Held) {
			return err.Error()
		}
		if err != nil {
			t.Fatal(err)
		}
		return ""
	})
	if took := time.Since(start); took < brief*3/4 {
		t.Errorf("a lease of %v expired after %v, want at least %v", brief, took, brief*3/4)
	}
	if b.Term <= a.Term {
		t.Errorf("lease %+v follows %+v, want a later term", b, a)
	}
	if _, err := s.AcquireLease(t.Context(), store.LeaseRequest{By: incarnation(1), TTL: long}); !errors.Is(err, store.Held) {
		t.Errorf("AcquireLease by the previous leader = %v, want Held", err)
	}
	one := []byte("one")
	if err := s.Publish(t.Context(), a, manifest(core.Epoch{Term: 9}, one), tablesOf(one)); !errors.Is(err, store.Fenced) {
		t.Errorf("Publish with an expired lease = %v, want Fenced", err)
	}
}

func oneLeads(t *testing.T, s store.Store) {
	const candidates = 8
	last := store.Lease{}
	for round := range 5 {
		got := make([]store.Lease, candidates)
		errs := make([]error, candidates)
		var wg sync.WaitGroup
		for i := range candidates {
			wg.Go(func() {
				got[i], errs[i] = s.AcquireLease(t.Context(), store.LeaseRequest{By: incarnation(byte(i + 1)), TTL: long})
			})
		}
		wg.Wait()
		won := slices.Index(errs, nil)
		if won < 0 {
			t.Fatalf("concurrent AcquireLease calls = %v, want one success", errs)
		}
		for i, err := range errs {
			if i != won && !errors.Is(err, store.Held) {
				t.Errorf("round %d: candidate %d won, and candidate %d got %+v, %v; want Held", round, won, i, got[i], err)
			}
		}
		if got[won].Term <= last.Term {
			t.Errorf("AcquireLease after %+v = %+v, want a later term", last, got[won])
		}
		last = got[won]
		if err := s.Resign(t.Context(), last); err != nil {
			t.Fatal(err)
		}
	}
}

// fences tests fencing. Each leader keeps publishing while the next takes over, like a suspended
// process that wakes up.
func fences(t *testing.T, s store.Store) {
	const leaders, writers = 6, 3
	var (
		mu  sync.Mutex // guards top
		top uint64     // highest term that a call to AcquireLease has returned
		wg  sync.WaitGroup
	)
	stop := make(chan struct{})
	for i := range leaders {
		l := lead(t, s, store.LeaseRequest{By: incarnation(byte(i + 1)), TTL: long})
		mu.Lock()
		top = l.Term
		mu.Unlock()
		begun := make(chan struct{}, writers)
		for w := range writers {
			wg.Go(func() {
				for seq := uint64(1); ; seq++ {
					mu.Lock()
					before := top
					mu.Unlock()
					own := fmt.Appendf(nil, "%d %d %d", i, w, seq)
					err := s.Publish(t.Context(), l, manifest(core.Epoch{Term: l.Term, Seq: seq, Leader: incarnation(byte(w))}, own), tablesOf(own))
					if err == nil && before > l.Term {
						t.Errorf("Publish in term %d succeeded after term %d had begun, want Fenced", l.Term, before)
					}
					if err != nil && !errors.Is(err, store.Conflict) && !errors.Is(err, store.Fenced) {
						t.Errorf("Publish = %v, want nil, Conflict or Fenced", err)
						return
					}
					if errors.Is(err, store.Fenced) && before > l.Term {
						return // rejected at least once since the next leader took over
					}
					select {
					case begun <- struct{}{}:
					case <-stop:
						return
					default:
					}
				}
			})
		}
		for range writers {
			<-begun
		}
		if err := s.Resign(t.Context(), l); err != nil {
			t.Fatal(err)
		}
	}
	l := lead(t, s, store.LeaseRequest{By: incarnation(100), TTL: long})
	mu.Lock()
	top = l.Term
	mu.Unlock()
	close(stop)
	wg.Wait()
	m, tables, err := s.Published(t.Context(), none)
	if err != nil || m == nil || len(tables) != 1 || tables[m.Tables["pool 0"]] == nil {
		t.Errorf("final Published = %+v, %d tables, %v; want a manifest with its one table", m, len(tables), err)
	}
}

func registersMembers(t *testing.T, s store.Store) {
	a := core.Member{ID: "b", Incarnation: incarnation(1), Roles: core.Balancer, Addr: "10.0.0.1:7946", Version: "1.0"}
	b := core.Member{ID: "B é", Incarnation: incarnation(2), Roles: core.Balancer | core.Agent, Addr: "[::1]:7946"}
	register := func(m core.Member, want ...core.Member) {
		t.Helper()
		if all, err := s.RegisterMember(t.Context(), m); err != nil || !slices.Equal(all, want) {
			t.Errorf("RegisterMember(%s) = %+v, %v; want %+v", m.ID, all, err, want)
		}
	}
	register(a, a)
	register(b, b, a)
	a.Incarnation = incarnation(3) // simulate a restart
	a.Addr = "10.0.0.1:7947"
	register(a, b, a)
	register(a, b, a)
	for name, m := range map[string]core.Member{"no id": {Addr: "a:1"}, "an id not UTF-8": {ID: "\xff"}, "an address not UTF-8": {ID: "c", Addr: "\xff"},
		"an id that is too long": {ID: core.MemberID(strings.Repeat("n", store.MaxName+1))}} {
		if all, err := s.RegisterMember(t.Context(), m); err == nil {
			t.Errorf("RegisterMember with %s = %+v, want an error", name, all)
		}
	}
	register(b, b, a)
	if e := load(t, s); e.Rev != 0 {
		t.Errorf("revision of the edits after RegisterMember = %d, want 0", e.Rev)
	}
}

func peeks(t *testing.T, s store.Store) {
	peek := func(want store.Peek) {
		t.Helper()
		if got, err := s.Peek(t.Context()); err != nil || got != want {
			t.Errorf("Peek = %+v, %v; want %+v", got, err, want)
		}
	}
	peek(store.Peek{})
	save(t, s, nil, edits(7, "a"))
	peek(store.Peek{Rev: 7})
	l := lead(t, s, store.LeaseRequest{By: incarnation(1), TTL: long})
	peek(store.Peek{Rev: 7, Leader: incarnation(1), Term: l.Term})
	epoch := core.Epoch{Era: 1, Term: 1<<64 - 1, Seq: 3, Leader: incarnation(1)}
	if err := s.Publish(t.Context(), l, manifest(epoch), nil); err != nil {
		t.Fatal(err)
	}
	peek(store.Peek{Rev: 7, Epoch: epoch, Leader: incarnation(1), Term: l.Term})
}

func mergesKeyrings(t *testing.T, s store.Store) {
	keyring := func(key byte, changes uint64) store.Keyring {
		return store.Keyring{Keys: [][]byte{slices.Repeat([]byte{key}, 32)}, Changes: changes}
	}
	secret := s.Secret()
	for i, step := range []struct{ own, want store.Keyring }{
		{keyring(1, 0), store.Keyring{}},
		{keyring(2, 2), keyring(2, 2)},
		{keyring(3, 1), keyring(2, 2)},
		{keyring(4, 2), keyring(2, 2)},
		{keyring(5, 3), keyring(5, 3)},
		{store.Keyring{}, keyring(5, 3)},
	} {
		if got, err := s.MergeKeyring(t.Context(), step.own); err != nil || got.Encode() != step.want.Encode() {
			t.Errorf("step %d: MergeKeyring = %v, %v; want %v", i, got, err, step.want)
		}
		if all, err := s.RegisterMember(t.Context(), core.Member{ID: "a"}); err != nil || len(all) != 1 {
			t.Errorf("step %d: RegisterMember = %v, %v; want 1 member", i, all, err)
		}
	}
	if s.Secret() != secret {
		t.Error("MergeKeyring changed the store's secret")
	}
}
