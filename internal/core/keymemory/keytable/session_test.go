package keytable

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core/mono"
)

func second(n int) mono.Time { return start.Add(time.Duration(n) * time.Second) }

func TestLearnNeverMovesAKnownKey(t *testing.T) {
	var table Table
	life := sessionLifetime()
	table.Put(1, Node{Tag: 1}, 0, life, start)
	for key := range uint64(2) {
		for _, tag := range []uint32{1, 1, 2} {
			conflict := table.Learn(key, Node{Tag: tag}, life, second(5))
			if got := table.Get(key, life, second(5)); conflict != (tag == 2) || got.Node.Tag != 1 || got.Size != 0 {
				t.Errorf("Learn(key %d, node %d) = %t, and left %+v; want node 1, and a conflict only for node 2", key, tag, conflict, got)
			}
		}
	}
}

func TestBalancersAgreeOnTheMoreCertainNode(t *testing.T) {
	// A step names a balancer, an operation (Learn, Put, Replaced, Send or lose updates) and a node.
	for name, c := range map[string]struct {
		steps []string
		want  uint32
	}{
		"later guess":           {[]string{"aL1", "bP2"}, '1'},
		"earlier guess":         {[]string{"bP2", "aL1"}, '1'},
		"used and echoed guess": {[]string{"aL1", "bP2", "bP2", "bL2", "bR-"}, '1'},
		"guess after a loss":    {[]string{"aL1", "a--", "bP2"}, '1'},
		"right guess":           {[]string{"aL1", "bP1", "bS-", "cP2", "cS-"}, '1'},
		"two guesses":           {[]string{"aP1", "bP2"}, '2'},
		"echo of a used key":    {[]string{"aL1", "aP1", "bL2"}, '1'},
		"move":                  {[]string{"aL1", "aP1", "aS-", "bP2"}, '2'},
		"move of a guess":       {[]string{"aP1", "aS-", "bP2"}, '2'},
		"move back":             {[]string{"aL1", "aS-", "bP2", "bS-", "aP1"}, '1'},
	} {
		const key = 0x1234_5678_9abc_def0
		var tables [3]Table
		life := sessionLifetime()
		for i, step := range append(c.steps, "bS-", "aS-") {
			table := &tables[step[0]-'a']
			now := second(2 * i)
			switch node := (Node{Tag: uint32(step[2])}); step[1] {
			case 'L':
				table.Learn(key, node, life, now)
			case 'P':
				table.Put(key, node, 0, life, now)
			case 'R':
				table.Replaced(key, life, now)
			case 'S':
				entries := table.TakeUnsent(now)
				tables[0].Merge(entries, 0, false, life, now)
				tables[1].Merge(entries, 0, false, life, now)
			default:
				table.TakeUnsent(now)
			}
		}
		for i := range 2 {
			if got := tables[i].Get(key, life, second(20)).Node.Tag; got != c.want {
				t.Errorf("%s: balancer %c has node %c, want %c", name, 'a'+i, got, c.want)
			}
		}
	}
}

func TestOrderOfEviction(t *testing.T) {
	const room = 7 * baseLevels
	var table, replica Table
	life := sessionLifetime()
	key := func(n int) uint64 { return uint64(n+1)<<32 | 7 } // all in the same buckets
	use := func(table *Table, n, at int) {
		table.Learn(key(n), Node{}, life, second(at))
		table.Put(key(n), Node{}, 0, life, second(at))
	}
	for n := 5; n < room; n++ {
		use(&table, n, 590)
	}
	use(&table, 4, 580)
	table.Learn(key(3), Node{}, life, second(595))
	use(&table, 2, 0)
	table.Learn(key(1), Node{}, life, second(300))
	use(&table, 0, 599)
	replica.Merge(table.TakeUnsent(second(599)), 0, false, life, second(599))
	table.Replaced(key(0), life, second(599))
	replica.Merge(table.TakeUnsent(second(600)), 0, false, life, second(600))
	for _, table := range []*Table{&table, &replica} {
		table.SetBudget(new(atomic.Int64))
		for n, name := range []string{"replaced", "never used", "idle", "just issued", "oldest active"} {
			use(table, room+n, 600)
			if table.Get(key(n), life, second(600)).Found || !table.Get(key(room+n), life, second(600)).Found {
				t.Fatalf("new session %d did not take the place of the %s key", n, name)
			}
			if full := table.FullAt.Load() != 0; full != (n >= 3) {
				t.Errorf("after evicting the %s key: full = %t, want %t", name, full, n >= 3)
			}
		}
	}
}

func TestTablesShareABudget(t *testing.T) {
	const limit = 40 << 20
	var a, b Table
	var budget atomic.Int64
	budget.Store(limit)
	a.SetBudget(&budget)
	b.SetBudget(&budget)
	for n := range uint64(200) {
		a.Learn(n<<48, Node{}, sessionLifetime(), start) // all in the same buckets
		b.Learn(n<<48, Node{}, sessionLifetime(), start)
	}
	if size := int64(a.size() + b.size()); size > limit || size < limit*3/4 || size+budget.Load() != limit {
		t.Errorf("the tables take %d bytes and leave %d, want them to take most of %d", size, budget.Load(), limit)
	}
}

func TestTwoMillionSessions(t *testing.T) {
	if testing.Short() {
		t.Skip("fills two large tables")
	}
	const sessions = 2_000_000
	var table, replica Table
	life := sessionLifetime()
	keys := rand.NewPCG(1, 1)
	for n := range uint32(sessions) {
		table.Learn(keys.Uint64(), Node{Tag: n + 1}, life, start)
	}
	replica.Merge(table.TakeUnsent(start), 0, false, life, start)
	for _, table := range []*Table{&table, &replica} {
		keys.Seed(1, 1)
		for n := range uint32(sessions) {
			if got := table.Get(keys.Uint64(), life, start); got.Node.Tag != n+1 {
				t.Fatalf("session %d = %+v, want node %d", n, got, n+1)
			}
		}
		t.Logf("%d bytes a session", table.size()/sessions)
		if table.size() > 64*sessions {
			t.Error("a session takes more than 64 bytes")
		}
	}
}

// A client may poll its job minutes after it got the ID.
func TestFreshIDOutlastsIdleSessions(t *testing.T) {
	var table Table
	table.SetBudget(new(atomic.Int64))
	life := Lifetime{Active: 30 * time.Minute, Kept: 24 * time.Hour, Sessions: true}
	key := func(n int) uint64 { return uint64(n+1)<<32 | 7 } // all in the same buckets
	for n := range 7 * baseLevels {
		table.Learn(key(n), Node{}, life, start)
		table.Put(key(n), Node{}, 0, life, start)
	}
	const later = 12 * 3600
	table.Learn(key(100), Node{}, life, second(later))
	table.Learn(key(101), Node{}, life, second(later+29*60))
	if !table.Get(key(100), life, second(later+29*60)).Found {
		t.Error("an ID of 29 minutes was evicted before sessions that were idle for 12 hours")
	}
}

func TestOfferedKeysTakeOnlySpareRoom(t *testing.T) {
	var table, replica Table
	life := sessionLifetime()
	key := func(n int) uint64 { return uint64(n+1)<<32 | 7 } // all in the same buckets
	const returned = 7*baseLevels - 1
	for n := range 1000 {
		table.Offer(key(n), Node{}, life, start)
		if n < returned {
			table.Put(key(n), Node{}, 0, life, start)
		}
		replica.Merge(table.TakeUnsent(start), 0, false, life, start)
	}
	for name, table := range map[string]*Table{"table": &table, "replica": &replica} {
		table.Learn(key(1000), Node{}, life, start)
		table.Offer(key(1001), Node{}, life, start)
		if table.depth() != baseLevels || table.FullAt.Load() != 0 {
			t.Errorf("the %s has %d levels, and FullAt is %d; want %d and 0", name, table.depth(), table.FullAt.Load(), baseLevels)
		}
		table.Learn(key(1002), Node{}, life, start)
		for n := range 1003 {
			if found, want := table.Get(key(n), life, start).Found, n < returned || n == 1000 || n == 1002; found != want {
				t.Errorf("key %d is in the %s: %t, want %t", n, name, found, want)
			}
		}
	}
}

func TestReissuedKeyIsNoLongerEvictedFirst(t *testing.T) {
	const room, reissued = 7 * baseLevels, 1
	var table Table
	life := sessionLifetime()
	key := func(n int) uint64 { return uint64(n+1)<<32 | 7 } // all in the same buckets
	for n := range room {
		table.Learn(key(n), Node{}, life, second(n))
		table.Put(key(n), Node{}, 0, life, second(n))
	}
	table.SetBudget(new(atomic.Int64))
	table.Replaced(key(reissued), life, second(200))
	table.Learn(key(reissued), Node{}, life, second(201))
	table.Learn(key(room), Node{}, life, second(202))
	if kept, oldest := table.Get(key(reissued), life, second(202)), table.Get(key(0), life, second(202)); !kept.Found || oldest.Found {
		t.Errorf("found the reissued key = %t, and the oldest = %t; want only the oldest evicted", kept.Found, oldest.Found)
	}
}
