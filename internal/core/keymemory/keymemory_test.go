package keymemory

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory/keytable"
	"roost/internal/core/mono"
)

const (
	start    = mono.Time(1.7e18)
	lifetime = 10 * time.Minute
	second   = time.Second
)

func newPool(inCluster bool, nodes ...core.NodeID) *core.PoolView {
	p := &core.PoolView{ID: "llm", Table: &core.Table{}, Live: &core.PoolLive{}}
	for _, id := range nodes {
		p.Table.Roster = append(p.Table.Roster, core.RosterNode{ID: id})
	}
	p.Settings.Remember = lifetime
	p.Seal()
	Configure(p.Live, lifetime, inCluster, start)
	return p
}

func newMemory(nodes ...core.NodeID) Memory {
	m, _ := Of(newPool(false, nodes...))
	return m
}

// keyIn returns the nth key of one bucket.
func keyIn(n int) core.KeyHash { return core.KeyHash(n+1)<<32 | 7 }

func wantChoice(t *testing.T, got Choice, node core.NodeRef, free bool) {
	t.Helper()
	if got.Node != node || got.Free != free {
		t.Errorf("choice = %+v, want node %d and free %v", got, node, free)
	}
}

func TestKeyIsRememberedUntilItIsUnusedForTheLifetime(t *testing.T) {
	m := newMemory("a", "b")
	k := keyIn(0)
	wantChoice(t, m.Get(k, start), core.NoNode, true)
	m.Put(k, 1, 0, start)
	later := start.Add(lifetime).Add(-second)
	wantChoice(t, m.Get(k, later), 1, false)
	m.Put(k, 1, 0, later)
	wantChoice(t, m.Get(k, later.Add(lifetime).Add(-second)), 1, false)
	wantChoice(t, m.Get(k, later.Add(lifetime).Add(second)), core.NoNode, true)
	wantChoice(t, m.Get(k, later.Add(-time.Minute)), 1, false) // the clock was set back
}

func TestChoiceFollowsItsNodeToAnotherTable(t *testing.T) {
	p := newPool(false, "a", "b", "c")
	m, _ := Of(p)
	m.Put(keyIn(0), 2, 0, start)
	m.Put(keyIn(1), 0, 0, start)
	p.Table = &core.Table{Roster: []core.RosterNode{{ID: "b"}, {ID: "c"}}}
	m, _ = Of(p)
	wantChoice(t, m.Get(keyIn(0), start), 1, false)
	wantChoice(t, m.Get(keyIn(1), start), core.NoNode, false)
}

func TestKeyWithoutRoomUsesTheTableAndEvictsNothing(t *testing.T) {
	const room = 35 // seven entries in each of five levels
	p := newPool(false, "a", "b")
	Limit([]core.PoolView{*p}, 0)
	m, _ := Of(p)
	for n := range room {
		m.Put(keyIn(n), 1, 0, start)
	}
	extra := keyIn(room)
	later := start.Add(lifetime / 2)
	wantChoice(t, m.Get(extra, later), core.NoNode, false)
	m.Put(extra, 0, 0, later)
	for n := range room {
		wantChoice(t, m.Get(keyIn(n), later), 1, false)
	}
	// There is room again, but the key is still in use, so it must not look new.
	wantChoice(t, m.Get(extra, start.Add(lifetime).Add(second)), core.NoNode, false)
	wantChoice(t, m.Get(extra, later.Add(lifetime).Add(second)), core.NoNode, true)
}

func TestMemoryHoldsAHundredThousandKeys(t *testing.T) {
	m := newMemory("a", "b")
	rnd := rand.New(rand.NewPCG(1, 1))
	lost := 0
	for range 100_000 {
		k := core.KeyHash(rnd.Uint64())
		if m.Put(k, 1, 0, start); m.Get(k, start).Node != 1 {
			lost++
		}
	}
	if lost > 0 {
		t.Errorf("%d of 100,000 keys were not stored, want 0", lost)
	}
}

func TestPutReturnsTheBytesThatAreNewToTheNode(t *testing.T) {
	m := newMemory("a", "b")
	k := keyIn(0)
	for i, turn := range []struct {
		node       core.NodeRef
		size, want int64
	}{{0, 100 << 10, 100 << 10}, {0, 104 << 10, 4 << 10}, {0, 110 << 10, 6 << 10}, {0, 20 << 10, 0}, {1, 30 << 10, 30 << 10}} {
		if got := m.Put(k, turn.node, turn.size, start.Add(time.Duration(i)*second/2)); got != turn.want {
			t.Errorf("turn %d: Put = %d new bytes, want %d", i, got, turn.want)
		}
	}
}

func TestLaterChoiceWinsDespiteDifferentClocks(t *testing.T) {
	const ahead = 3600 * second
	a := newMemory("x", "y")
	b := newMemory("x", "y")
	k := keyIn(0)
	a.Put(k, 0, 0, start)
	b.Put(k, 1, 0, start.Add(second).Add(ahead))
	now := start.Add(2 * second)
	fromA := a.Recent(lifetime, now)
	fromB := b.Recent(lifetime, now.Add(ahead))
	a.Merge(fromB, 0, now)
	b.Merge(fromA, 0, now.Add(ahead))
	wantChoice(t, a.Get(k, now), 1, false)
	wantChoice(t, b.Get(k, now.Add(ahead)), 1, false)
}

func TestConcurrentRequestsLoseNoKey(t *testing.T) {
	m := newMemory("a", "b")
	var all sync.WaitGroup
	for n := range 7 {
		all.Go(func() {
			for bucket := range core.KeyHash(2000) {
				m.Put(keyIn(n)+bucket, 1, 0, start)
			}
		})
	}
	all.Wait()
	if got := len(m.table.TakeUnsent(start)) / keytable.EntrySize; got != 7*2000 {
		t.Errorf("TakeUnsent returned %d entries, want %d", got, 7*2000)
	}
}

func TestBatchFormatIsStable(t *testing.T) {
	m := newMemory("a")
	m.Put(0x0123456789ab0def, 0, 5<<10, start)
	b := m.Recent(lifetime, start+3<<26)
	b.Seq = 300
	const want = "ac02" + "036c6c6d" + "0def" + "01234567e40c292c" + "00000003" + "0005"
	if got := fmt.Sprintf("%x", b.Encode()); got != want {
		t.Errorf("Encode = %s, want %s", got, want)
	}
}

func FuzzDecode(f *testing.F) {
	m := newMemory("a", "b")
	m.Put(keyIn(0), 1, 5000, start)
	f.Add(m.Recent(lifetime, start).Encode())
	f.Add([]byte{1, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, data []byte) {
		b, err := Decode(data)
		if err != nil {
			return
		}
		if again, err := Decode(b.Encode()); err != nil || again.Pool != b.Pool || again.Seq != b.Seq || !bytes.Equal(again.entries, b.entries) {
			t.Fatalf("Decode(Encode(b)) = %+v, %v; want %+v", again, err, b)
		}
		m.Merge(b, 0, start)
	})
}

// cluster simulates balancers that share one pool.
type cluster struct {
	rnd     *rand.Rand
	now     mono.Time
	members []*member
	loss    float64 // probability that an update or a fetch is lost
	silent  bool    // all updates and fetches fail
	fetches int
}

type member struct {
	id core.Incarnation
	Sharer
	Memory
}

func newCluster(seed uint64, size int) *cluster {
	c := &cluster{rnd: rand.New(rand.NewPCG(seed, 1)), now: start, members: make([]*member, size)}
	for i := range size {
		c.restart(i)
	}
	return c
}

// restart replaces member i with a new member whose memory is empty.
func (c *cluster) restart(i int) {
	pools := []core.PoolView{*newPool(true, "a", "b", "c", "d")}
	m := &member{id: core.Incarnation{byte(i), byte(c.rnd.Uint32()), byte(c.rnd.Uint32())}}
	m.Memory, _ = Of(&pools[0])
	m.Follow(pools)
	c.members[i] = m
	for _, to := range c.members {
		if to == nil {
			continue
		}
		var ids []core.Incarnation
		for _, from := range c.members {
			if from != nil && from != to {
				ids = append(ids, from.id)
			}
		}
		to.SetPeers(ids)
	}
	for _, from := range c.members {
		if from != nil && from != m {
			m.ReceiveAnnouncement(from.id, from.announced)
		}
	}
}

func (c *cluster) arrives() bool { return !c.silent && c.rnd.Float64() >= c.loss }

func (c *cluster) run(d time.Duration) {
	for range d / Interval {
		c.now = c.now.Add(Interval)
		for _, from := range c.members {
			work := from.Tick(c.now, true)
			for _, to := range c.members {
				if to != from {
					c.deliver(work, from, to)
				}
			}
		}
	}
}

func (c *cluster) deliver(work Work, from, to *member) {
	for _, update := range work.Updates {
		if c.arrives() {
			to.Receive(from.id, update, c.now)
		}
	}
	if work.Announcement != nil {
		to.ReceiveAnnouncement(from.id, work.Announcement)
	}
	for _, gap := range from.Gaps(c.now) {
		if gap.Peer == to.id {
			f, _ := from.Begin(to.id, gap.Pool, c.now)
			c.fetches++
			batch := Response{}
			err := errors.New("timeout")
			if c.arrives() {
				batch, err = to.Answer(f.Request, c.now)
			}
			from.Fetched(f, batch, err, c.now)
		}
	}
}

func (c *cluster) byTable() (flags []bool) {
	for _, m := range c.members {
		flags = append(flags, m.ByTable())
	}
	return flags
}

func TestBalancersAgreeDespiteLossesAndRestarts(t *testing.T) {
	for seed := range uint64(4) {
		c := newCluster(seed, 3)
		last := map[core.KeyHash]core.NodeRef{}
		c.loss = 0.1 * float64(seed)
		for round := range 12 {
			for range c.rnd.IntN(200) {
				k := core.KeyHash(c.rnd.Uint64N(500) * 0x9e3779b97f4a7c15)
				node := core.NodeRef(c.rnd.IntN(4))
				if _, seen := last[k]; !seen || c.rnd.IntN(2) == 0 {
					c.members[int(k>>40)%3].Put(k, node, 0, c.now)
					last[k] = node
				}
			}
			c.run(2 * time.Second)
			if round == 6 {
				c.run(10 * time.Second)
				c.restart(int(seed) % 3)
			}
		}
		c.run(15 * time.Second)
		for i, m := range c.members {
			for k, node := range last {
				if got := m.Get(k, c.now); got.Node != node {
					t.Fatalf("seed %d: balancer %d has %+v, want node %d", seed, i, got, node)
				}
			}
			if m.ByTable() || m.Pending() || len(m.Gaps(c.now)) > 0 {
				t.Errorf("seed %d: balancer %d still routes by the table, or has pending updates or gaps", seed, i)
			}
		}
		if c.loss == 0 && c.fetches != 6+4 {
			t.Errorf("%d fetches without losses, want 10: one per ordered pair at the start, and 4 after the restart", c.fetches)
		}
	}
}

func TestNewKeysGoByTheTableWhileChoicesAreMissing(t *testing.T) {
	c := newCluster(1, 2)
	want := func(when string, flags ...bool) {
		t.Helper()
		if got := c.byTable(); !slices.Equal(got, flags) {
			t.Errorf("%s: ByTable of the members = %v, want %v", when, got, flags)
		}
	}
	want("at the start", true, true)
	c.run(time.Second)
	want("after the first fetches", false, false)

	c.silent = true
	c.members[0].Put(keyIn(0), 2, 0, c.now)
	c.run(maxDelay / 2)
	want("with a late update", false, false)
	c.run(maxDelay)
	want("with a lost update", false, true)
	c.silent = false
	c.run(2 * time.Second)
	want("after the repair", false, false)
	wantChoice(t, c.members[1].Get(keyIn(0), c.now), 2, false)

	c.members[0].Tick(c.now, false)
	want("with an unreachable balancer", true, false)
	c.members[1].Follow(nil)
	c.run(time.Second)
	if !c.members[0].ByTable() {
		t.Error("ByTable = false, want true while a peer does not remember the pool's keys")
	}
}
