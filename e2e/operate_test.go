package e2e

import (
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// TestDrainingANodeFailsNoRequest drains one of three nodes while 1,000 requests/s run, some of them slow.
func TestDrainingANodeFailsNoRequest(t *testing.T) {
	drainNodeUnderLoad(t)
}

func BenchmarkNodeDrain(b *testing.B) { benchmark(b, drainNodeUnderLoad) }

func drainNodeUnderLoad(t testing.TB) {
	const rate = 1000
	var started, finished atomic.Int64 // calls of the load, counted at n2
	n2 := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/k") {
			started.Add(1)
			defer finished.Add(1)
		}
		echo("n2").ServeHTTP(w, r)
	}))
	b := serve(t, "--nodes", nodeList(newNode(t, echo("n1")), n2, newNode(t, echo("n3"))))
	client := newClient(t, false)
	l := startLoad(t, rate, func(ctx context.Context, c *call) {
		c.key = c.n % 200
		wait := 0
		if c.n%20 == 0 {
			wait = 400
		}
		exchange(ctx, client, b.url(fmt.Sprintf("/k%d?ms=%d", c.key, wait)), nil, c)
	})
	l.begun(t, rate)
	out, stderr, code := b.roost(t, "nodes", "drain", "n2", "--wait")
	drained := time.Now()
	atDrain := finished.Load()
	if code != 0 {
		t.Fatalf("roost nodes drain n2 --wait: exit code %d, want 0\n%s%s", code, out, stderr)
	}
	if n := b.nodeStatus(t, "n2"); n.InFlight != 0 || n.AdminState != "draining" {
		t.Errorf("after the drain, n2 is %s with %d requests in flight, want draining with 0", n.AdminState, n.InFlight)
	}
	l.begun(t, rate)
	if n := started.Load() - atDrain; n != 0 {
		t.Errorf("n2 served %d requests after drain --wait returned, want 0", n)
	}
	b.must(t, "nodes", "undrain", "n2")
	l.begun(t, rate)
	var last time.Time
	calls := l.finish(t)
	few := &few{t: t}
	defer few.close()
	for _, c := range calls {
		if c.failed() {
			few.Errorf("request failed during the drain or undrain: %v", c)
		}
		if c.node != "n2" {
			continue
		}
		if c.begin.Before(drained) && c.end.After(last) {
			last = c.end
		}
	}
	if started.Load() == atDrain {
		t.Error("n2 got no requests after undrain, want some")
	}
	measureTime(t, "return-after-last-call", drained.Sub(last), 2*time.Second)

	// A drain that misses its timeout reports the remaining requests, and continues.
	hold := make(chan struct{})
	slow := newNode(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { <-hold }))
	defer close(hold)
	b.must(t, "nodes", "add", "slow="+slow, "--wait")
	b.must(t, "keys", "pin", "/slow", "slow")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go exchange(ctx, client, b.url("/slow"), nil, &call{}) // ends with ctx
	waittest.Until(t, func() string {
		if n := b.nodeStatus(t, "slow"); n.InFlight != 1 {
			return fmt.Sprintf("node slow has %d requests in flight, want 1", n.InFlight)
		}
		return ""
	})
	out, stderr, code = b.roost(t, "nodes", "drain", "slow", "--wait", "--timeout", "2s")
	if code != 3 || !strings.Contains(out+stderr, "1 request") {
		t.Errorf("roost nodes drain --wait past its timeout: exit code %d, want 3 and \"1 request\" in the output\n%s%s", code, out, stderr)
	}
	for _, n := range []string{"n1", "n2"} {
		b.must(t, "nodes", "drain", n)
	}
	if out, stderr, code = b.roost(t, "nodes", "drain", "n3"); code != 1 || !strings.Contains(stderr, "--force") {
		t.Errorf("draining the last node: exit code %d, want 1 and a hint at --force\n%s%s", code, out, stderr)
	}
	if _, _, code = b.roost(t, "nodes", "drain", "nope"); code != 1 {
		t.Errorf("draining an unknown node: exit code %d, want 1", code)
	}
	b.must(t, "nodes", "drain", "n3", "--force")
}

// TestOperatorChangesSurviveAKill changes nodes, weights, drains, pins and homes on the command line, and kills the balancer.
func TestOperatorChangesSurviveAKill(t *testing.T) {
	nodes := echoes(t, 4)
	state := shortDir(t)
	admin := porttest.Free(t)
	args := []string{"--admin", admin, "--listen", "127.0.0.1:0", "--nodes", nodeList(nodes[:3]...)}
	b := launchIn(t, 1, state, admin, args...)
	b.must(t, "nodes", "add", "n4="+nodes[3]+"*2")
	b.must(t, "nodes", "weight", "n1", "0.5")
	b.must(t, "nodes", "drain", "n3")
	b.must(t, "keys", "pin", "/pinned", "n4", "n1")
	b.must(t, "pools", "homes", "2")
	describe := func(b *balancer) (homes map[string]string, summary string) {
		homes = map[string]string{}
		for k := range 300 {
			key := fmt.Sprintf("/k%d", k)
			var at struct{ Homes []string }
			if err := json.Unmarshal([]byte(b.keyAt(t, key)), &at); err != nil {
				t.Fatal(err)
			}
			homes[key] = strings.Join(at.Homes, " ")
		}
		s := b.status(t)
		for _, n := range s.Pools[0].Nodes {
			summary += fmt.Sprintf("%s %v %s %v; ", n.ID, n.Weight, n.AdminState, n.Sources)
		}
		return homes, summary + fmt.Sprint(s.Revision, s.Pools[0].Homes, s.Pools[0].Pins, s.Pools[0].Digest) + b.keyAt(t, "/pinned")[:40]
	}
	homes, summary := describe(b)
	for range 3 {
		b.kill()
		b = launchIn(t, 1, state, admin, args...)
		after, now := describe(b)
		if now != summary {
			t.Fatalf("state after the kill and restart:\n got %s\nwant %s", now, summary)
		}
		for key, home := range homes {
			if after[key] != home {
				t.Errorf("homes of key %s after the restart = %s, want %s", key, after[key], home)
			}
		}
	}
	if got := b.nodeStatus(t, "n3"); got.AdminState != "draining" || got.Held == nil || got.Held.Cause != "operator" {
		t.Errorf("after the restart, n3 is %s with hold %+v, want draining with the cause operator", got.AdminState, got.Held)
	}
	var at struct {
		Exception string
		Homes     []string
	}
	if err := json.Unmarshal([]byte(b.keyAt(t, "/pinned")), &at); err != nil || at.Exception != "pin" || strings.Join(at.Homes, " ") != "n4 n1" {
		t.Errorf("key /pinned after the restart = %+v, error %v; want a pin to n4 and n1", at, err)
	}
}

// TestAStoreThatFailsNeverStopsTraffic breaks the database of a running balancer in several ways.
func TestAStoreThatFailsNeverStopsTraffic(t *testing.T) {
	ways := []struct {
		name    string
		damage  func(t *testing.T, b *balancer, file string) (repair func())
		wantErr string
	}{
		{"locked", func(t *testing.T, b *balancer, file string) func() {
			db := openDB(t, file)
			conn, err := db.Conn(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if _, err := conn.ExecContext(t.Context(), "BEGIN EXCLUSIVE"); err != nil {
				t.Fatal(err)
			}
			return func() { conn.Close(); db.Close() }
		}, "another process"},
		{"newer", func(t *testing.T, b *balancer, file string) func() {
			db := openDB(t, file)
			defer db.Close()
			var was int
			if err := db.QueryRow("SELECT version FROM roost_store").Scan(&was); err != nil {
				t.Fatal(err)
			}
			set := func(db *sql.DB, to int) {
				if _, err := db.Exec("UPDATE roost_store SET version = ?", to); err != nil {
					t.Fatal(err)
				}
			}
			set(db, was+1)
			return func() { db := openDB(t, file); defer db.Close(); set(db, was) }
		}, "newer version"},
		{"truncated", func(t *testing.T, b *balancer, file string) func() {
			whole, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if err := os.Truncate(file, 1500); err != nil {
				t.Fatal(err)
			}
			return func() {
				if err := os.WriteFile(file, whole, 0o600); err != nil {
					t.Fatal(err)
				}
			}
		}, "damaged"},
	}
	for _, way := range ways {
		t.Run(way.name, func(t *testing.T) {
			state := shortDir(t)
			admin := porttest.Free(t)
			b := launchIn(t, 1, state, admin, "--admin", admin, "--listen", "127.0.0.1:0", "--nodes", nodeList(echoes(t, 3)...))
			file := filepath.Join(state, "roost.db")
			b.must(t, "nodes", "weight", "n1", "2")
			repair := way.damage(t, b, file)
			storeFails(t, b, way.wantErr)
			if t.Failed() {
				repair()
				return
			}
			if way.name != "locked" { // a lock is temporary; the other faults also prevent a start
				startFails(t, state, way.wantErr)
			}
			repair()
			waittest.Until(t, func() string {
				if _, stderr, code := b.roost(t, "nodes", "weight", "n1", "3"); code != 0 {
					return "roost nodes weight still fails after the store was repaired: " + stderr
				}
				return ""
			})
			if got := b.nodeStatus(t, "n1").Weight; got != 3 {
				t.Errorf("weight of n1 after the store was repaired = %v, want 3", got)
			}
		})
	}
	t.Run("a full disk", func(t *testing.T) {
		if os.Geteuid() != 0 {
			missing(t, "making a small file system needs root")
		}
		state := shortDir(t)
		outside := shortDir(t)
		admin := porttest.Free(t)
		// A private mount namespace puts the state on a file system of 128 KiB.
		cmd := exec.Command(program(t, "unshare"), "-m", "sh", "-c", `mount -t tmpfs -o size=128k roost-test "$STATE_DIRECTORY" && exec "$0" "$@"`,
			roostBinary(t), "serve", "--admin", admin, "--admin-socket", filepath.Join(outside, "roost.sock"), "--listen", "127.0.0.1:0", "--nodes", nodeList(echoes(t, 3)...))
		cmd.Env = append(os.Environ(), "STATE_DIRECTORY="+state)
		b := &balancer{child: start(t, cmd), admin: admin, state: outside}
		b.stderr.await(t, 1, "msg=listening", func(line string) bool {
			if m := listening.FindStringSubmatch(line); m != nil {
				b.addr = m[2]
			}
			return b.addr != ""
		})
		inside := fmt.Sprintf("/proc/%d/root%s", b.cmd.Process.Pid, state)
		token, err := os.ReadFile(filepath.Join(inside, "admin.token"))
		if err == nil {
			err = os.WriteFile(filepath.Join(outside, "admin.token"), token, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		b.must(t, "nodes", "weight", "n1", "2")
		ballast := filepath.Join(inside, "ballast")
		for size := 128 << 10; size > 0; size /= 2 { // until nothing more fits
			f, err := os.OpenFile(ballast, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
			if err != nil {
				t.Fatal(err)
			}
			f.Write(make([]byte, size))
			f.Close()
		}
		storeFails(t, b, "no space left: free some space")
		if err := os.Remove(ballast); err != nil {
			t.Fatal(err)
		}
		b.must(t, "nodes", "weight", "n1", "3")
	})
}

// storeFails checks that a change fails with the store's error, while traffic and status requests still work.
func storeFails(t *testing.T, b *balancer, wantErr string) {
	t.Helper()
	_, stderr, code := b.roost(t, "keys", "pin", "/x", "n1")
	if code != 1 || !strings.Contains(stderr, wantErr) {
		t.Errorf("roost keys pin with a broken store: exit code %d, stderr %q; want 1 and %q", code, stderr, wantErr)
	}
	for k := range 100 {
		resp, err := http.Get(b.url(fmt.Sprintf("/k%d", k)))
		if err != nil || resp.StatusCode != 200 {
			t.Fatalf("GET /k%d with a broken store: response %v, error %v; want status 200", k, resp, err)
		}
		resp.Body.Close()
	}
	var s core.Status
	waittest.Until(t, func() string {
		if s = b.status(t); !strings.Contains(s.Store.Fault, wantErr) {
			return fmt.Sprintf("Store.Fault in the status = %q, want it to contain %q", s.Store.Fault, wantErr)
		}
		return ""
	})
	if s.Pools[0].Nodes[0].Weight != 2 || s.Revision != 1 {
		t.Errorf("with a broken store: weight of n1 %v, revision %v; want the earlier values 2 and 1", s.Pools[0].Nodes[0].Weight, s.Revision)
	}
	if _, _, metrics := b.ask(t, "/metrics"); !strings.Contains(metrics, "roost_store_up 0") {
		t.Error("with a broken store, the metrics lack \"roost_store_up 0\"")
	}
}

// startFails checks that a balancer refuses to start with an unreadable store, and prints the reason.
func startFails(t *testing.T, state, wantErr string) {
	t.Helper()
	other := shortDir(t)
	file, err := os.ReadFile(filepath.Join(state, "roost.db"))
	if err == nil {
		err = os.WriteFile(filepath.Join(other, "roost.db"), file, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	_, stderr, code := command(t, patience, "", roostBinary(t), "serve", "--admin", "off", "--listen", "127.0.0.1:0", "--nodes", "127.0.0.1:9", "--state", other)
	if code != 1 || !strings.Contains(stderr, wantErr) {
		t.Errorf("roost serve with the broken store: exit code %d, stderr %q; want 1 and %q", code, stderr, wantErr)
	}
}
