package etcdstore

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/etcdtest"
	"roost/internal/store/storetest"
	"roost/internal/testkit/waittest"
)

// tryOpen is like Open, with timeouts that only guard against a hang.
func tryOpen(t *testing.T, address string) (*database, error) {
	return open(t.Context(), address, store.NewIdentity(), waittest.HangTimeout)
}

func openAt(t *testing.T, address string) *database {
	t.Helper()
	d, err := tryOpen(t, address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { d.Close() })
	return d
}

// rawRequest sends a request directly to etcd.
func rawRequest(t *testing.T, d *database, path string, request, response any) {
	t.Helper()
	if err := d.client.request(t.Context(), path, request, response); err != nil {
		t.Fatalf("etcd request %s failed: %v", path, err)
	}
}

func TestStore(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	n := 0
	storetest.Run(t, func(t *testing.T) store.Store {
		n++
		return openAt(t, fmt.Sprintf("%s/%d", e.URL(), n))
	})
}

// pins returns edits with n pins. Revisions differ in one pin.
func pins(rev uint64, n int) *core.Edits {
	list := make([]core.PinIntent, n)
	for i := range list {
		list[i] = core.PinIntent{Key: fmt.Sprintf("/r/app/%06d", i), Nodes: []core.NodeID{"10.0.0.1:8080", "10.0.0.2:8080"}}
	}
	list[n/2].Homes = uint8(rev)
	return &core.Edits{Rev: rev, Pools: map[core.PoolID]core.PoolEdits{"fn": {Pins: list}}}
}

func save(t *testing.T, s store.Store, prev, next *core.Edits) {
	t.Helper()
	if err := s.Save(t.Context(), prev, next); err != nil {
		t.Fatal(err)
	}
}

// keysBelow counts the etcd keys with a prefix.
func keysBelow(t *testing.T, d *database, below string) int {
	t.Helper()
	v, err := d.get(t.Context(), "count", below)
	if err != nil {
		t.Fatal(err)
	}
	return len(v.below[below])
}

func TestSaveOfAnySizeIsAtomic(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	d := openAt(t, e.URL())
	other := openAt(t, e.URL())
	n := 100_000
	if testing.Short() {
		n = 5_000 // still too many for one transaction
	}
	begin := time.Now()
	one := pins(1, n)
	two := pins(2, n)
	save(t, d, nil, one)
	first := time.Since(begin)
	before := keysBelow(t, d, keyPages)
	begin = time.Now()
	save(t, d, one, two)
	t.Logf("%d edits in %d pages: saved in %v, one of them changed in %v", n, before, first, time.Since(begin))
	if after := keysBelow(t, d, keyPages); after != before {
		t.Errorf("%d pages after changing one pin, want %d as before", after, before)
	}
	begin = time.Now()
	got, err := other.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("loaded in %v", time.Since(begin))
	if got.Rev != 2 || !slices.EqualFunc(got.Pools["fn"].Pins, two.Pools["fn"].Pins, func(a, b core.PinIntent) bool {
		return a.Key == b.Key && a.Homes == b.Homes && slices.Equal(a.Nodes, b.Nodes)
	}) {
		t.Errorf("Load = revision %d with %d pins, want revision 2 with the %d saved pins", got.Rev, len(got.Pools["fn"].Pins), n)
	}

	// Save several records of nearly the maximum size.
	big := pins(3, 1)
	for i := range 3 {
		key := fmt.Sprint(i, strings.Repeat("k", store.MaxValue-100))
		big.Pools["fn"] = core.PoolEdits{Pins: append(big.Pools["fn"].Pins, core.PinIntent{Key: key, Homes: 1})}
	}
	save(t, d, two, big)
	if got, err := other.Load(t.Context()); err != nil || len(got.Pools["fn"].Pins) != 4 {
		t.Errorf("Load after saving large pins: error %v, want nil and 4 pins", err)
	}
}

func TestNextChangeDeletesCrashLeftovers(t *testing.T) {
	t.Parallel()
	d := openAt(t, etcdtest.Start(t).URL())
	for i := range 200 { // too many for one transaction
		for _, key := range []string{keyPages + fmt.Sprint(i), keyTables + fmt.Sprint(i) + "/000000"} {
			if err := d.putPart(t.Context(), "leave", key, "left"); err != nil {
				t.Fatal(err)
			}
		}
	}
	save(t, d, nil, pins(1, 3))
	table := []byte("table")
	digest := core.Digest(sha256.Sum256(table))
	m := &core.Manifest{Epoch: core.Epoch{Term: 1}, Tables: map[core.PoolID]core.Digest{"fn": digest}}
	if err := d.Publish(t.Context(), store.Lease{}, m, map[core.Digest][]byte{digest: table}); err != nil {
		t.Fatal(err)
	}
	if pages, tables := keysBelow(t, d, keyPages), keysBelow(t, d, keyTables); pages != 1 || tables != 1 {
		t.Errorf("%d pages and %d tables are left, want 1 and 1", pages, tables)
	}
}

// The writers alternate between a few edits, so each deletes pages that another is about to reference.
func TestReferencedPagesAreNeverDeleted(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	const writers, rounds = 4, 25
	var wg sync.WaitGroup
	for range writers {
		d := openAt(t, e.URL())
		wg.Go(func() {
			for saved := 0; saved < rounds; {
				now, err := d.Load(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				next := pins(now.Rev+1, 3)
				next.Pools["fn"].Pins[1].Homes = uint8(1 + next.Rev%2)
				switch err := d.Save(t.Context(), now, next); {
				case err == nil:
					saved++
				case !errors.Is(err, store.Conflict):
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	if now, err := openAt(t, e.URL()).Load(t.Context()); err != nil || now.Rev != writers*rounds {
		t.Errorf("Load = %+v, %v; want revision %d", now, err, writers*rounds)
	}
}

func TestIdleStoreWritesNothing(t *testing.T) {
	t.Parallel()
	d := openAt(t, etcdtest.Start(t).URL())
	rest := func() int64 {
		t.Helper()
		l, errLease := d.AcquireLease(t.Context(), store.LeaseRequest{By: core.Incarnation{1}, TTL: time.Hour})
		all, errRegister := d.RegisterMember(t.Context(), core.Member{ID: "lb1", Addr: "10.0.0.1:7946"})
		p, errPeek := d.Peek(t.Context())
		if err := errors.Join(errLease, errRegister, errPeek); err != nil || l.Term != 1 || len(all) != 1 || p.Leader != l.Holder {
			t.Fatalf("lease %+v, members %+v, Peek %+v, error %v; want term 1, one member, and the holder as leader", l, all, p, err)
		}
		v, err := d.get(t.Context(), "look")
		if err != nil {
			t.Fatal(err)
		}
		return v.rev
	}
	if first, second := rest(), rest(); first != second {
		t.Errorf("renewing the lease and the registration raised etcd's revision from %d to %d, want no write", first, second)
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// If the response to a transaction is lost, the retry finds the store already changed. That must
// not be reported as a conflict.
func TestRetryAfterLostResponseIsNotAConflict(t *testing.T) {
	t.Parallel()
	e := etcdtest.Start(t)
	d := openAt(t, e.URL())
	lose := false
	through := d.client.http.Transport
	d.client.http.Transport = roundTripper(func(req *http.Request) (*http.Response, error) {
		body, err := req.GetBody()
		if err != nil {
			return nil, err
		}
		request, err := io.ReadAll(body)
		if err != nil {
			return nil, err
		}
		resp, err := through.RoundTrip(req)
		if err == nil && lose && bytes.Contains(request, []byte(`"compare"`)) {
			lose = false
			resp.Body.Close()
			return nil, errors.New("the response is lost")
		}
		return resp, err
	})
	lose = true
	save(t, d, nil, pins(1, 1))
	if lose {
		t.Fatal("the test transport did not drop a response")
	}
	lose = true
	if l, err := d.AcquireLease(t.Context(), store.LeaseRequest{By: core.Incarnation{1}, TTL: time.Minute}); err != nil || l.Term != 1 || lose {
		t.Errorf("AcquireLease = %+v, %v; want term 1 after a dropped response", l, err)
	}
	if e, err := d.Load(t.Context()); err != nil || e.Rev != 1 {
		t.Errorf("Load = %+v, %v; want revision 1", e, err)
	}
}

func TestReplacedStoreIsDetected(t *testing.T) {
	t.Parallel()
	d := openAt(t, etcdtest.Start(t).URL())
	save(t, d, nil, pins(1, 1))
	rawRequest(t, d, "kv/deleterange", rangeOf(d.prefix), &struct{}{})
	d.cluster.Add(1) // as if another etcd cluster had held the store
	if err := d.Save(t.Context(), nil, pins(1, 1)); err == nil || !strings.Contains(err.Error(), "backup") {
		t.Errorf("Save after the keys were deleted = %v, want an error that mentions a backup", err)
	}
	rawRequest(t, d, "kv/put", keyPut{Key: []byte(d.prefix + keyStore), Value: []byte(`{"version":1}`)}, &struct{}{})
	if _, err := d.Load(t.Context()); err == nil || !strings.Contains(err.Error(), "a different store") {
		t.Errorf("Load of a replaced store = %v, want an error about a different store", err)
	}
	address := strings.TrimPrefix(d.name, "store ")
	if _, err := tryOpen(t, address); store.KindOf(err) != store.Corrupt {
		t.Errorf("Open of a store without an ID = %v, want Corrupt", err)
	}
	rawRequest(t, d, "kv/put", keyPut{Key: []byte(d.prefix + keyStore), Value: []byte(`{"version":2}`)}, &struct{}{})
	if _, err := tryOpen(t, address); store.KindOf(err) != store.Newer {
		t.Errorf("Open of a newer version's store = %v, want Newer", err)
	}
}

func TestEmptiedStoreKeepsItsIdentity(t *testing.T) {
	t.Parallel()
	address := etcdtest.Start(t).URL()
	d := openAt(t, address)
	if d.cluster.Load() == 0 {
		t.Fatal("etcd's responses have no cluster ID")
	}
	save(t, d, nil, pins(1, 1))
	rawRequest(t, d, "kv/deleterange", rangeOf(d.prefix), &struct{}{})
	if p, err := d.Peek(t.Context()); err != nil || p != (store.Peek{}) {
		t.Fatalf("Peek of an emptied store = %+v, %v; want the zero value", p, err)
	}
	save(t, d, nil, pins(1, 1))
	if later := openAt(t, address); later.ID() != d.ID() || later.Secret() != d.Secret() {
		t.Error("the reopened store has another ID or secret")
	}
}
