package seeds

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/cluster/bucket/buckettest"
	"roost/internal/cluster/seeds/seedlist"
	"roost/internal/core"
	"roost/internal/testkit/waittest"
)

var contend = flag.Duration("contend", 3*time.Second, "how long two balancers write at once")

func newBucket(t *testing.T) (*buckettest.Server, core.SeedSource) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	s := buckettest.New(t)
	return s, core.SeedSource{Bucket: new(s.At("roost"))}
}

func stored(t *testing.T, s *buckettest.Server) seedlist.Object {
	o, err := seedlist.Decode(s.Get("roost"), "test")
	if err != nil {
		t.Error(err)
	}
	return o
}

func (m *member) awaitKeys(t *testing.T, keys [][]byte) {
	t.Helper()
	waittest.For(t, fmt.Sprint(m.Self().ID, " has the keys"), func() bool { return reflect.DeepEqual(m.Keys(), keys) })
}

// The member name carries the number of the write, so a seed that reverts to an earlier write also counts as lost.
func TestConcurrentFailingWritesLoseNoSeed(t *testing.T) {
	s, from := newBucket(t)
	s.Set(buckettest.Faults{FailWrites: 0.3})
	var writers sync.WaitGroup
	for _, address := range []string{"127.0.0.1:1", "127.0.0.1:2"} {
		writers.Go(func() {
			b := newBucketSource(new(options("lb")), *from.Bucket, "")
			var confirmed core.MemberID
			check := func(o seedlist.Object) {
				if confirmed != "" && !slices.ContainsFunc(o.Seeds, func(s seedlist.Seed) bool { return s.Address.String() == address && s.Member >= confirmed }) {
					t.Errorf("seeds = %v, want the confirmed write %s of %s or a later one", o.Seeds, confirmed, address)
				}
			}
			done := 0
			for i, end := 0, time.Now().Add(*contend); !t.Failed() && (i < 30 || time.Now().Before(end)); i++ {
				id := core.MemberID(fmt.Sprintf("%09d", i))
				if found, err := b.write(t.Context(), core.Member{ID: id, Addr: address}, nil, func(string) bool { return false }); err == nil {
					check(found)
					confirmed = id
					done = done + 1
				}
				check(stored(t, s))
			}
			t.Logf("%s: %d writes were confirmed", address, done)
		})
	}
	writers.Wait()
	if t.Logf("%d of %d writes failed", s.Failed.Load(), s.Writes.Load()); s.Failed.Load() == 0 || len(stored(t, s).Seeds) != 2 {
		t.Errorf("final seeds = %v after %d failed writes, want 2 seeds and some failed writes", stored(t, s).Seeds, s.Failed.Load())
	}
}

func TestNewBalancersAndAgentAgreeOnOneKey(t *testing.T) {
	for name, faults := range map[string]buckettest.Faults{"kept": {}, "ignored": {IgnoreConditions: true}, "refused": {RefuseConditions: true}} {
		t.Run("conditions are "+name, func(t *testing.T) {
			s, from := newBucket(t)
			s.Set(faults)
			agent := start(t, "agent", "", nil, from)
			agent.awaitStatus(t, "no balancer has written")
			a, b := start(t, "a", "", nil, from), start(t, "b", "", nil, from)
			a.awaitPeer(t, b)
			agent.awaitPeer(t, a)
			waittest.For(t, "the object has both seeds and the balancers' key", func() bool {
				o := stored(t, s)
				return len(o.Seeds) == 2 && reflect.DeepEqual(o.Ring.Keys, a.Keys())
			})
		})
	}
}

func TestStoppedBalancerIsRemovedFromTheObject(t *testing.T) {
	s, from := newBucket(t)
	a, b := start(t, "a", "", nil, from), start(t, "b", "", nil, from)
	a.awaitPeer(t, b)
	waittest.For(t, "the object has both seeds", func() bool { return len(stored(t, s).Seeds) == 2 })
	b.stop()
	waittest.For(t, "the object has only the running balancer", func() bool {
		return slices.Equal(stored(t, s).Addresses(), []string{a.Self().Addr})
	})
}

func TestKeyRotationSurvivesOutageAndReachesAbsentMembers(t *testing.T) {
	s, from := newBucket(t)
	dirA := t.TempDir()
	dirB := t.TempDir()
	start(t, "b", dirB, nil, from).awaitSource(t).stop()
	a := start(t, "a", dirA, nil, from).awaitSource(t)
	s.Set(buckettest.Faults{Down: true})
	old := a.Keys()[0]
	_, err := a.UseKey(t.Context(), keys(2)[0])
	must(t, err)
	_, err = a.RemoveKey(t.Context(), old)
	must(t, err)
	a.stop()

	a = start(t, "a", dirA, nil, from)
	b := start(t, "b", dirB, nil, from)
	a.awaitKeys(t, keys(2))
	b.awaitKeys(t, [][]byte{old})
	s.Set(buckettest.Faults{})
	b.awaitPeer(t, a)
	b.awaitKeys(t, keys(2))
	if got := stored(t, s).Ring; !reflect.DeepEqual(got.Keys, keys(2)) || got.Changes != 3 {
		t.Errorf("keyring in the object = %v, want only the new key, after 3 changes", got)
	}
}

func TestMemberStartsFromLocalCopyWhileBucketIsDown(t *testing.T) {
	s, from := newBucket(t)
	dir := filepath.Join(t.TempDir(), "state")
	lb := start(t, "lb", "", nil, from).awaitSource(t)
	start(t, "agent", dir, nil, from).awaitSource(t).stop()
	s.Set(buckettest.Faults{Silent: true})
	start(t, "agent", dir, nil, from).awaitPeer(t, lb)
	if info, err := os.Stat(filepath.Join(dir, copyName)); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat of the local copy = %v, %v; want mode 0600", info, err)
	}
	if newBucketSource(new(options("lb")), s.At("other"), dir).copy.state.Ring.Agreed() {
		t.Error("the local copy's key was loaded for a different object")
	}
}

func TestNewMemberYieldsToClusterAfterObjectIsDeleted(t *testing.T) {
	s, from := newBucket(t)
	dir := t.TempDir()
	start(t, "old", dir, nil, from).awaitSource(t).stop()
	want := stored(t, s).Ring.Keys
	s.Delete("roost")
	newcomer := start(t, "new", "", nil, from).awaitSource(t)
	newcomer.awaitPeer(t, start(t, "old", dir, nil, from))
	newcomer.awaitKeys(t, want)
}

func TestAgentRejoinsAfterBalancersLoseAllState(t *testing.T) {
	s, from := newBucket(t)
	lb := start(t, "old", "", nil, from).awaitSource(t)
	agent := start(t, "agent", "", nil, from)
	agent.awaitPeer(t, lb)
	lb.stop()
	s.Delete("roost")
	agent.awaitPeer(t, start(t, "new", "", nil, from))
}

func TestAConfiguredKeyStaysOutOfTheBucket(t *testing.T) {
	s, from := newBucket(t)
	a := start(t, "a", "", keys(1), from).awaitSource(t)
	start(t, "b", "", keys(1), from).awaitPeer(t, a)
	keyless := []*member{start(t, "c", "", nil, from), start(t, "agent", "", nil, from)}
	for _, m := range keyless {
		m.awaitStatus(t, "give this member the same")
	}
	if o := stored(t, s); o.Ring.Keys != nil || len(o.Seeds) != 2 {
		t.Errorf("object = %+v, want 2 seeds and no keys", o)
	}

	// The operator uploads the key, as 'roost keyring --help' describes.
	s.Put("roost", []byte(`{ "roost": 1, "cluster": "test", "keyring": { "keys": [ "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=" ], "created": "2020-01-01T00:00:00Z" } }`))
	for _, m := range keyless {
		m.awaitPeer(t, a)
	}
	other := start(t, "d", "", keys(2), from)
	other.awaitStatus(t, "key differs from the object's")
	other.awaitKeys(t, keys(2))
}

func TestBucketProblemsAreReported(t *testing.T) {
	s, from := newBucket(t)
	s.Put("roost", []byte("a report"))
	a := start(t, "a", "", nil, from)
	a.awaitStatus(t, "not written by Roost")
	if s.Writes.Load() != 0 {
		t.Error("an object not written by Roost was overwritten")
	}
	s.Set(buckettest.Faults{Public: true})
	s.Delete("roost")
	a.awaitStatus(t, "without credentials")
	s.Set(buckettest.Faults{ReadOnly: true})
	b := start(t, "b", "", nil, from)
	b.awaitStatus(t, "s3:PutObject")
	b.awaitPeer(t, a)
}
