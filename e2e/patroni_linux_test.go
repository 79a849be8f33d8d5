package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"roost/internal/testkit/waittest"
)

func TestPatroniExampleWithPatroni(t *testing.T) {
	t.Parallel()
	c := startPatroni(t)
	state := shortDir(t)
	c.query("10.0.1.1:5432", "create table orders (id uuid default gen_random_uuid())")
	boot := func() *balancer {
		b := launchCommand(t, c.host.command(roostBinary(t), "serve", "-c", "../examples/apps/patroni.yaml"), state, "")
		b.serving(t, 2)
		return b
	}
	w := startWriters(t, c)
	b := boot()
	w.awaitAllAt(1)
	if status := b.must(t, "status"); !strings.HasPrefix(status, "No problems") {
		t.Errorf("status of a sound cluster:\n%s\nwant no problems", status)
	}
	var isReplica bool
	if c.query(c.host.ip+":5001", "select pg_is_in_recovery()", &isReplica); !isReplica {
		t.Error("port 5001 leads to the primary, want a replica")
	}

	resp, body, err := do(c.api, "POST", "http://10.0.1.1:8008/switchover", []byte(`{"leader": "pg1", "candidate": "pg2"}`))
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("switchover: %s, %v; want status 200", body, err)
	}
	w.awaitAllAt(2)
	c.awaitReplication(2)

	before := w.awaitAllAt(2)
	b.upgrade(t) // the old process keeps the writers' connections, and must close them below
	if after := w.awaitAllAt(2); after != before {
		t.Errorf("the upgrade caused %d failures, want 0", after-before)
	}

	c.killers[2].Close()
	primary := c.await("primary", 1, 3)
	w.awaitAllAt(primary)
	if c.query("10.0.1.2:5432", "select pg_is_in_recovery()", &isReplica); isReplica {
		t.Error("the deposed server is a replica, want it to accept writes for this test")
	}

	b.must(t, "stop")
	boot()
	w.awaitAllAt(primary)
	w.stop()

	// A commit at a deposed primary would be missing here.
	var kept []string
	c.query(patroniIP(primary)+":5432", "select array_agg(id::text) from orders", &kept)
	lost := slices.DeleteFunc(slices.Clone(w.commits), func(id string) bool { return slices.Contains(kept, id) })
	t.Logf("%d commits, %d lost, %d writes at a replica", len(w.commits), len(lost), w.atReplica)
	if len(lost) > 0 || w.atReplica > 0 {
		t.Error("want no lost commit, and no write at a replica")
	}
}

// sqlWriters insert rows through the balancer. Half of them keep their connections until those break, as a pool does.
type sqlWriters struct {
	cluster *patroniCluster
	stop    func()

	mu                  sync.Mutex // guards the fields below
	servers             [6]string  // of each writer's last commit
	commits             []string
	failures, atReplica int
	lastError           error
}

func startWriters(t *testing.T, c *patroniCluster) *sqlWriters {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	w := &sqlWriters{cluster: c, stop: func() { cancel(); running.Wait() }}
	t.Cleanup(w.stop)
	for n := range len(w.servers) {
		running.Go(func() { w.run(ctx, n) })
	}
	return w
}

func (w *sqlWriters) run(ctx context.Context, n int) {
	var conn *pgx.Conn
	for tick := time.Tick(100 * time.Millisecond); ctx.Err() == nil; <-tick {
		var id, server string
		var err error
		if conn == nil || conn.IsClosed() {
			conn, err = w.cluster.connect(ctx, w.cluster.host.ip+":5000")
		}
		if err == nil {
			err = conn.QueryRow(ctx, "insert into orders default values returning id::text, host(inet_server_addr())").Scan(&id, &server)
			if n%2 == 1 {
				conn.Close(ctx)
			}
		}
		w.record(n, id, server, err)
	}
	if conn != nil {
		conn.Close(ctx)
	}
}

func (w *sqlWriters) record(n int, id, server string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	const readOnlyTransaction = "25006"
	switch refusal, _ := errors.AsType[*pgconn.PgError](err); {
	case err == nil:
		w.servers[n] = server
		w.commits = append(w.commits, id)
	case refusal != nil && refusal.Code == readOnlyTransaction:
		w.atReplica++
	default:
		w.failures++
		w.lastError = err
	}
}

// awaitAllAt waits for a new commit of each writer at a server, and returns the number of failures so far.
func (w *sqlWriters) awaitAllAt(server int) (failures int) {
	w.cluster.t.Helper()
	w.mu.Lock()
	clear(w.servers[:])
	w.mu.Unlock()
	waittest.Until(w.cluster.t, func() string {
		w.mu.Lock()
		defer w.mu.Unlock()
		failures = w.failures
		if slices.ContainsFunc(w.servers[:], func(ip string) bool { return ip != patroniIP(server) }) {
			return fmt.Sprintf("the writers commit at %q, want %s; last error: %v", w.servers, patroniIP(server), w.lastError)
		}
		return ""
	})
	return failures
}
