package e2e

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/store"
	"roost/internal/store/dbtest"
	"roost/internal/store/etcdtest"
	"roost/internal/testkit/waittest"
)

// TestClusterKeepsServingWhenTheLeaderIsKilled kills and restarts the leader while the other balancers are under load.
func TestClusterKeepsServingWhenTheLeaderIsKilled(t *testing.T) {
	killGossipLeader(t)
}

func BenchmarkFailoverByGossip(b *testing.B) { benchmark(b, killGossipLeader) }

func killGossipLeader(t testing.TB) {
	rate := clusterRate(t)
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 10)...))
	boot(t, ms...)
	leader := agree(t, ms)
	was := leader.places(t)
	others := but(ms, leader)
	l := goRound(t, rate, others...)
	l.begun(t, rate)
	leader.kill()
	killed := time.Now()
	waittest.Within(t, promptly, func() string {
		for _, m := range others {
			if s := m.status(t).Members; s.Leader == "" || string(s.Leader) == leader.name {
				return m.name + " has no new leader: " + s.Summary
			}
		}
		return ""
	})
	measureTime(t, "failover", time.Since(killed), 6*time.Second)
	others[0].pinned(t, "/elsewhere", "n1")
	stayed(t, was, "", others...)
	boot(t, leader)
	agree(t, ms)
	l.begun(t, rate)
	served(t, l, was, "")
	stayed(t, was, "", ms...)
	if s := leader.status(t); s.Pools[0].Pins != 1 {
		t.Errorf("%s has %d pins after its restart, want the 1 that was added while it was down", leader.name, s.Pools[0].Pins)
	}
}

// TestAnotherBalancerTakesTheLeaseOfOneThatWasKilled kills a leader that was elected through a shared store.
func TestAnotherBalancerTakesTheLeaseOfOneThatWasKilled(t *testing.T) {
	killLeaseHolder(t)
}

func BenchmarkFailoverByLease(b *testing.B) { benchmark(b, killLeaseHolder) }

func killLeaseHolder(t testing.TB) {
	db := dbtest.Start(t, dbtest.PostgreSQL)
	rate := clusterRate(t)
	ms := newMembers(t, db.Database(), nodeList(echoes(t, 10)...))
	boot(t, ms...)
	leader := agree(t, ms)
	was := leader.places(t)
	others := but(ms, leader)
	l := goRound(t, rate, others...)
	l.begun(t, rate)
	leader.kill()
	killed := time.Now()
	waittest.Within(t, promptly, func() string {
		for _, m := range others {
			if string(m.status(t).Members.Leader) == m.name {
				return ""
			}
		}
		return "no other balancer has taken the lease: " + others[0].status(t).Members.Summary
	})
	measureTime(t, "failover", time.Since(killed), 8*time.Second)
	others[0].pinned(t, "/elsewhere", "n1")
	l.begun(t, rate)
	served(t, l, was, "")
	stayed(t, was, "", others...)
}

// TestConcurrentChangesAtAllBalancersDoNotBlock sends changes back to back through all three balancers.
func TestConcurrentChangesAtAllBalancersDoNotBlock(t *testing.T) {
	t.Parallel()
	for _, kind := range append(dbtest.Kinds(), "etcd", "gossip") {
		t.Run(kind, func(t *testing.T) { makeConcurrentChanges(t, kind) })
	}
}

func BenchmarkConcurrentChanges(b *testing.B) {
	for _, kind := range append(dbtest.Kinds(), "etcd", "gossip") {
		b.Run(kind, func(b *testing.B) { benchmark(b, func(t testing.TB) { makeConcurrentChanges(t, kind) }) })
	}
}

func makeConcurrentChanges(t testing.TB, kind string) {
	store := "sqlite" // not shared
	switch kind {
	case "etcd":
		store = etcdtest.Start(t).URL()
	case "gossip":
	default:
		store = dbtest.Start(t, kind).Database()
	}
	ms := newMembers(t, store, nodeList(echoes(t, 3)...))
	boot(t, ms...)
	agree(t, ms)
	const each = 10
	var operators sync.WaitGroup
	slowest := make([]time.Duration, len(ms))
	for i, m := range ms {
		operators.Go(func() {
			for n := range each {
				begin := time.Now()
				body := fmt.Sprintf(`{"key": "/%s/%d", "nodes": ["n1"]}`, m.name, n)
				if status, _, answer, err := m.call(patience, http.MethodPut, "/api/v1/pools/default/pins", body); status != http.StatusOK {
					t.Errorf("pin a key through %s: status %d, body %q, error %v; want 200", m.name, status, answer, err)
				}
				slowest[i] = max(slowest[i], time.Since(begin))
			}
		})
	}
	operators.Wait()
	measureTime(t, "slowest-change", slices.Max(slowest), 600*time.Millisecond)
	agree(t, ms)
	for _, m := range ms {
		if n := m.status(t).Pools[0].Pins; n != each*len(ms) {
			t.Errorf("%s has %d pins, want %d", m.name, n, each*len(ms))
		}
	}
}

// TestStoreOutageStopsOnlyChanges stops the database of three balancers, and restarts one balancer during the outage.
func TestStoreOutageStopsOnlyChanges(t *testing.T) {
	away := 5 // seconds
	if long() {
		away = 300
	}
	for _, kind := range append(dbtest.Kinds(), "etcd") {
		t.Run(kind, func(t *testing.T) {
			if kind == "etcd" {
				s := etcdtest.Start(t)
				testStoreOutage(t, away, s.URL(), s.Kill, func() { s.Restart(); s.Wait() })
				return
			}
			s := dbtest.Start(t, kind)
			end := s.Kill
			if kind == dbtest.PostgreSQL {
				end = s.Stop // covers a clean shutdown too
			}
			testStoreOutage(t, away, s.Database(), end, func() { s.Restart() })
		})
	}
}

func testStoreOutage(t *testing.T, seconds int, url string, end, restart func()) {
	rate := clusterRate(t)
	ms := newMembers(t, url, nodeList(echoes(t, 10)...))
	boot(t, ms...)
	agree(t, ms)
	ms[0].pinned(t, "/before", "n1")
	agree(t, ms)
	was := ms[0].places(t)
	rev := ms[0].status(t).Revision
	l := goRound(t, rate, ms[:2]...)
	l.begun(t, rate)

	end()
	var refused sync.WaitGroup
	for _, m := range ms { // concurrently, because each may wait for the store's timeout
		refused.Go(func() {
			status, _, body, err := m.call(patience, http.MethodPut, "/api/v1/pools/default/pins", `{"key": "/never", "nodes": ["n2"]}`)
			if status != http.StatusServiceUnavailable || !strings.Contains(body, core.CodeStoreUnavailable) {
				t.Errorf("pin a key through %s during the outage: status %d, body %q, error %v; want 503 %s", m.name, status, body, err, core.CodeStoreUnavailable)
			}
		})
	}
	refused.Wait()
	ms[2].kill()
	boot(t, ms[2])
	for range seconds {
		l.begun(t, rate)
	}
	for _, m := range ms {
		if s := m.status(t); s.Revision != rev || s.Pools[0].Pins != 1 || s.Store.Fault == "" {
			t.Errorf("%s: revision %d, %d pins, store %q; want revision %d, 1 pin, a fault", m.name, s.Revision, s.Pools[0].Pins, s.Store.Fault, rev)
		}
	}
	stayed(t, was, "", ms...)

	restart()
	back := time.Now()
	for _, m := range ms {
		m.pinned(t, "/after", "n3")
	}
	agree(t, ms)
	t.Logf("all balancers accept changes again after %v", time.Since(back).Round(time.Millisecond))
	l.begun(t, rate)
	served(t, l, was, "")
	stayed(t, was, "", ms...)
	for _, m := range ms {
		if s := m.status(t); s.Pools[0].Pins != 2 || s.Store.Fault != "" {
			t.Errorf("%s after the outage: %d pins, store fault %q; want 2 pins and no fault", m.name, s.Pools[0].Pins, s.Store.Fault)
		}
	}
}

// TestAllBalancersAgreeOnTheHomesOfADeadNodesKeys kills one node and pauses another.
func TestAllBalancersAgreeOnTheHomesOfADeadNodesKeys(t *testing.T) {
	agreeOnDeadNodes(t)
}

func BenchmarkAgreementOnDeadNode(b *testing.B) { benchmark(b, agreeOnDeadNodes) }

func agreeOnDeadNodes(t testing.TB) {
	var addrs []string
	var nodes []*process
	for i := range 10 {
		if i < 2 {
			nodes = append(nodes, startProcess(t, fmt.Sprintf("n%d", i+1), "127.0.0.2:0"))
			addrs = append(addrs, nodes[i].addr)
			continue
		}
		addrs = append(addrs, newNode(t, echo(fmt.Sprintf("n%d", i+1))))
	}
	ms := newMembers(t, "sqlite", nodeList(addrs...))
	boot(t, ms...)
	agree(t, ms)
	was := ms[0].places(t)
	for _, c := range []struct {
		how    string
		node   *process
		strike func(*process)
		revive func(*process)
		within time.Duration
	}{
		{"crashed", nodes[0], func(p *process) { p.kill() }, func(p *process) { startProcess(t, p.name, p.addr) }, 3 * time.Second},
		{"silent", nodes[1], func(p *process) { p.signal(t, syscall.SIGSTOP) }, func(p *process) { p.signal(t, syscall.SIGCONT) }, 6 * time.Second},
	} {
		key := slices.Index(was[:], c.node.name)
		at := func(want bool) {
			t.Helper()
			for _, m := range ms {
				waittest.Within(t, promptly, func() string {
					if (m.place(t, key) == c.node.name) != want {
						return fmt.Sprintf("%s has key %d on %s; want it on the %s node %s: %t", m.name, key, m.place(t, key), c.how, c.node.name, want)
					}
					return ""
				})
			}
		}
		struck := time.Now()
		c.strike(c.node)
		at(false)
		measureTime(t, c.how, time.Since(struck), c.within)
		stayed(t, was, c.node.name, ms...)
		c.revive(c.node)
		at(true)
		stayed(t, was, "", ms...)
	}
}

// TestPausedLeaderMakesNoStaleWrites repeatedly pauses the leader for up to ten seconds while operators make changes. A database
// trigger records the order in which manifests were accepted.
func TestPausedLeaderMakesNoStaleWrites(t *testing.T) {
	rounds := 4
	if long() {
		rounds = 200
	}
	db := dbtest.Start(t, dbtest.PostgreSQL)
	url := db.Database()
	ms := newMembers(t, url, nodeList(echoes(t, 10)...))
	boot(t, ms...)
	agree(t, ms)
	db.Exec(dbtest.Name(url),
		`CREATE TABLE accepted (n bigserial PRIMARY KEY, manifest text, holder text, term bigint)`,
		`CREATE FUNCTION note() RETURNS trigger AS $$ BEGIN
			IF NEW.epoch <> OLD.epoch THEN INSERT INTO accepted (manifest, holder, term) VALUES (NEW.manifest, NEW.holder, NEW.term); END IF;
			RETURN NEW;
		END $$ LANGUAGE plpgsql`,
		`CREATE TRIGGER note AFTER UPDATE ON roost_store FOR EACH ROW EXECUTE FUNCTION note()`)

	stop := make(chan struct{})
	var operators sync.WaitGroup
	made := make([][]changed, len(ms)) // by operator
	for i, m := range ms {
		b := m.balancer
		operators.Go(func() {
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()
			for n := 0; ; n++ {
				select {
				case <-stop:
					return
				case <-tick.C:
				}
				c := changed{begin: time.Now()}
				// Each weight is new. A paused balancer does not respond, so the outcome of its change is unknown.
				status, _, body, err := b.call(4*time.Second, http.MethodPatch, fmt.Sprintf("/api/v1/pools/default/nodes/n%d", i+1),
					fmt.Sprintf(`{"weight": %.3f}`, 1+float64(n%9000)/1000))
				c.end = time.Now()
				if err == nil && status == http.StatusOK && json.Unmarshal([]byte(body), &c) == nil {
					made[i] = append(made[i], c)
				}
			}
		})
	}
	end := sync.OnceFunc(func() { close(stop); operators.Wait() })
	defer end()
	log := db.Admin(dbtest.Name(url))
	defer log.Close()
	// awaitLeader waits until all balancers report the same leader and five more manifests have been accepted. It returns that leader.
	awaitLeader := func() (leader *member) {
		t.Helper()
		var before int
		if err := log.QueryRow("SELECT count(*) FROM accepted").Scan(&before); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, func() string {
			var now int
			if err := log.QueryRow("SELECT count(*) FROM accepted").Scan(&now); err != nil {
				t.Fatal(err)
			}
			leaders := map[core.MemberID]bool{}
			for _, m := range ms {
				leaders[m.status(t).Members.Leader] = true
			}
			if len(leaders) > 1 || leaders[""] || now < before+5 {
				return fmt.Sprintf("the reported leaders are %v, with %d new manifests; want one leader and at least 5", leaders, now-before)
			}
			for _, m := range ms {
				if leaders[core.MemberID(m.name)] {
					leader = m
				}
			}
			return ""
		})
		return leader
	}
	for i, round := range rand.Perm(rounds) {
		// Pauses are uniform from 0.1 to 10 s, and stratified so that a few rounds cover the whole range.
		pause := 100*time.Millisecond + time.Duration((float64(round)+rand.Float64())/float64(rounds)*9.9*float64(time.Second))
		m := awaitLeader()
		m.signal(t, syscall.SIGSTOP)
		time.Sleep(pause) // the duration of the fault
		m.signal(t, syscall.SIGCONT)
		t.Logf("round %d: leader %s was paused for %v; now %s leads", i+1, m.name, pause.Round(time.Millisecond), awaitLeader().name)
	}
	end()
	agree(t, ms)

	var last *core.Manifest
	terms := map[uint64]int{}
	rows, err := log.Query(`SELECT manifest, holder, term FROM accepted ORDER BY n`)
	if err != nil {
		t.Fatal(err)
	}
	defer rows.Close()
	for rows.Next() {
		var text, holder string
		var term uint64
		if err := rows.Scan(&text, &holder, &term); err != nil {
			t.Fatal(err)
		}
		m, err := store.DecodeManifest("the log", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		if last != nil && (m.Epoch.Compare(last.Epoch) <= 0 || m.Epoch.Term < last.Epoch.Term) {
			t.Errorf("the store accepted epoch %v after %v, want increasing epochs", m.Epoch, last.Epoch)
		}
		if m.Epoch.Term != term || !strings.HasPrefix(holder, m.Epoch.Leader.String()) {
			t.Errorf("the store accepted epoch %v while %s held the lease of term %d, want writes only by the lease holder", m.Epoch, holder, term)
		}
		terms[term]++
		last = m
	}
	if err := rows.Err(); err != nil || len(terms) < 2 {
		t.Errorf("accepted manifests by term = %v, error %v; want several terms", terms, err)
	}
	t.Logf("manifests by term: %v", terms)
	checkLinearizable(t, slices.Concat(made...))
}

// changed is an acknowledged change.
type changed struct {
	Revision   uint64
	begin, end time.Time
}

// checkLinearizable checks that changes are linearizable across balancers. Each must have its own revision, which is higher than that
// of any change acknowledged before it began.
func checkLinearizable(t *testing.T, all []changed) {
	t.Helper()
	slices.SortFunc(all, func(a, b changed) int { return cmp.Compare(a.Revision, b.Revision) })
	var latest changed // of the changes with lower revisions, the one that began last
	for i, c := range all {
		if i > 0 && c.Revision == all[i-1].Revision {
			t.Errorf("two changes were acknowledged with revision %d, want distinct revisions", c.Revision)
		}
		if c.end.Before(latest.begin) {
			t.Errorf("changes are not linearizable: revision %d was acknowledged before the lower revision %d was requested", c.Revision, latest.Revision)
		}
		if c.begin.After(latest.begin) {
			latest = c
		}
	}
	slices.SortFunc(all, func(a, b changed) int { return cmp.Compare(a.end.Sub(a.begin), b.end.Sub(b.begin)) })
	middle := all[len(all)/2]
	t.Logf("%d changes were acknowledged, with a median latency of %v", len(all), middle.end.Sub(middle.begin))
}

// leaderFaults are ways to leave a leader running but unable to accept changes.
var leaderFaults = map[string]func(testing.TB, *member){
	"its disk fails": func(t testing.TB, m *member) {
		if err := os.Truncate(filepath.Join(m.state, "roost.db"), 100); err != nil {
			t.Fatal(err)
		}
		waittest.Until(t, func() string {
			if m.status(t).Store.Fault == "" {
				return m.name + " reports no store fault after its database was truncated"
			}
			return ""
		})
	},
	"it drains": func(t testing.TB, m *member) {
		slow := make(chan struct{})
		go func() { // ends with the balancer
			defer close(slow)
			if resp, err := http.Get("http://" + m.web + "/slow?ms=20000"); err == nil {
				resp.Body.Close()
			}
		}()
		t.Cleanup(func() { m.kill(); <-slow })
		waittest.Until(t, func() string {
			if m.status(t).Pools[0].Nodes[0].InFlight+m.status(t).Pools[0].Nodes[1].InFlight == 0 {
				return "the slow request has not reached a node"
			}
			return ""
		})
		m.signal(t, syscall.SIGTERM)
	},
}

// TestLeadershipLeavesAReadOnlyBalancer breaks the leader's disk or drains the leader, in a cluster without a shared store.
func TestLeadershipLeavesAReadOnlyBalancer(t *testing.T) {
	t.Parallel()
	for how, strike := range leaderFaults {
		t.Run(how, func(t *testing.T) { changeBesideFaultyLeader(t, strike) })
	}
}

func BenchmarkChangeBesideFaultyLeader(b *testing.B) {
	for how, strike := range leaderFaults {
		b.Run(how, func(b *testing.B) { benchmark(b, func(t testing.TB) { changeBesideFaultyLeader(t, strike) }) })
	}
}

func changeBesideFaultyLeader(t testing.TB, strike func(testing.TB, *member)) {
	ms := newMembers(t, "sqlite", nodeList(echoes(t, 2)...))
	boot(t, ms...)
	leader := agree(t, ms)
	others := but(ms, leader)
	strike(t, leader)
	waittest.Within(t, promptly, func() string {
		if l := others[0].status(t).Members.Leader; string(l) == leader.name {
			return leader.name + " is still the leader, although it cannot accept changes"
		}
		return ""
	})
	// The first change may be slow: balancers that joined seconds ago wait for each other's edits, and the faulty one cannot accept any.
	others[0].pinned(t, "/first", "n1")
	waittest.Until(t, func() string {
		if others[0].status(t).Pools[0].Pins == 0 {
			return "the first pin has not been applied"
		}
		return ""
	})
	for i, m := range others {
		begin := time.Now()
		if status, code := m.pin(t, fmt.Sprintf("/%d", i), "n1"); status != http.StatusOK {
			t.Fatalf("pin a key through %s: status %d %s, want 200", m.name, status, code)
		}
		measureTime(t, fmt.Sprint("change", i+1), time.Since(begin), 600*time.Millisecond)
		if n := m.status(t).Pools[0].Pins; n != i+2 {
			t.Errorf("%s has %d pins after acknowledging a change, want %d", m.name, n, i+2)
		}
	}
}
