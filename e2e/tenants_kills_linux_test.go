package e2e

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"roost/internal/testkit/seedtest"
	"roost/internal/testkit/waittest"
)

var (
	movedTenants = flag.Int("moves.tenants", 3, "the `number` of tenants on the server that is emptied")
	killedRuns   = flag.Int("moves.runs", 1, "the `number` of further runs, in each of which the command, its script and a balancer are killed")
	tenantsOfRun = flag.Int("moves.batch", 3, "the `number` of tenants that each of those runs moves")
)

// writingTenant inserts rows through one balancer, and turns to the next after an error.
type writingTenant struct {
	database string
	shard    int

	mu           sync.Mutex // guards the fields below
	acknowledged []int
	lastWrite    time.Time
	longestPause time.Duration
}

func (w *writingTenant) write(ctx context.Context, balancers []string) {
	tick := time.Tick(100 * time.Millisecond)
	value := 0
	for attempt := 0; ctx.Err() == nil; attempt++ {
		<-tick
		conn, err := connectTenant(ctx, balancers[attempt%len(balancers)], w.database)
		if err != nil {
			continue
		}
		for ; err == nil; <-tick {
			value++
			if _, err = conn.Exec(ctx, "INSERT INTO t VALUES ($1)", value); err == nil {
				w.acknowledge(value)
			}
		}
		conn.Close(ctx)
	}
}

func (w *writingTenant) acknowledge(value int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.acknowledged) > 0 {
		w.longestPause = max(w.longestPause, time.Since(w.lastWrite))
	}
	w.lastWrite = time.Now()
	w.acknowledged = append(w.acknowledged, value)
}

func (w *writingTenant) progress() (acknowledged []int, longestPause time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.acknowledged), w.longestPause
}

// movingSite has three balancers, two PostgreSQL servers, and tenants that keep writing.
type movingSite struct {
	balancers []*member
	shards    postgresShards
	tenants   []*writingTenant
	mover     *tenantMover
	dir       files
	random    *rand.Rand
	moveTime  time.Duration // the mean time of an undisturbed move
}

func newMovingSite(t *testing.T) *movingSite {
	s := &movingSite{shards: startPostgresShards(t, 2), dir: files(t.TempDir()), random: seedtest.Rand(t)}
	lines := ""
	for i := range *movedTenants {
		w := &writingTenant{database: fmt.Sprint("tenant", i)}
		s.tenants = append(s.tenants, w)
		lines += s.shards.signUp(w.database, 0) + ",a\n"
	}
	s.balancers = newMembers(t, "sqlite", strings.Join(s.shards.nodes(), ","))
	var addresses []string
	for _, m := range s.balancers {
		m.config = memberRecipe(blockAfter(t, "guide/configuration.md", "### PostgreSQL", "yaml"))
		m.addLines(t, lines)
		addresses = append(addresses, m.web)
	}
	boot(t, s.balancers...)
	agree(t, s.balancers)
	s.mover = newTenantMover(t, s.balancers, postgresVariables()...)
	var writers sync.WaitGroup
	t.Cleanup(writers.Wait)
	for i, w := range s.tenants {
		first := i % len(addresses)
		writers.Go(func() { w.write(t.Context(), slices.Concat(addresses[first:], addresses[:first])) })
	}
	return s
}

func (s *movingSite) scriptPIDFile() string { return filepath.Join(string(s.dir), "script.pid") }

// startMove starts the command for the tenants in a list.
func (s *movingSite) startMove(t *testing.T, list string, to int) *child {
	return s.mover.start(t, "--list", s.dir.write(t, "list", []byte(list)), shardName(to), "--",
		"sh", "-c", `echo $$ >"$1"; exec "$2"`, "sh", s.scriptPIDFile(), tenantsExample(t, "copy-postgresql.sh"))
}

// finishMove runs the command, which must succeed.
func (s *movingSite) finishMove(t *testing.T, list string, tenants []*writingTenant, to int) {
	if code := s.startMove(t, list, to).wait(t, time.Duration(len(tenants))*patience); code != 0 {
		t.Fatalf("roost tenants move exits with %d, want 0", code)
	}
	for _, w := range tenants {
		w.shard = to
	}
}

// check waits until the tenants write again, and compares their shards' rows with the acknowledged ones. It returns the number of those.
func (s *movingSite) check(t *testing.T, tenants []*writingTenant) (rows int) {
	for _, w := range tenants {
		before, _ := w.progress()
		var acknowledged []int
		waittest.For(t, "further writes of "+w.database, func() bool {
			acknowledged, _ = w.progress()
			return len(acknowledged) > len(before)+1
		})
		rows += len(acknowledged)
		stored := s.shards.values(t, w.shard, w.database)
		lost := slices.DeleteFunc(acknowledged, func(value int) bool {
			_, isStored := slices.BinarySearch(stored, value)
			return isStored
		})
		if len(lost) > 0 {
			t.Fatalf("shard %s lacks the acknowledged rows %v of %s", shardName(w.shard), lost, w.database)
		}
	}
	return rows
}

// runWithKills kills the command, its script and a balancer, in random order. It starts the command again whenever that has ended.
func (s *movingSite) runWithKills(t *testing.T, list string, to int) {
	var command *child
	for _, victim := range s.random.Perm(3) {
		delay := time.Duration(s.random.Float64() * float64(s.moveTime))
		choice := s.random.IntN(6)
		os.Remove(s.scriptPIDFile())
		if command == nil || hasExited(command) {
			command = s.startMove(t, list, to)
		}
		switch victim {
		case 0:
			time.Sleep(delay)
			t.Logf("killing the command after %v; error: %v", delay, command.cmd.Process.Kill())
			command = nil // its script may still run
		case 1:
			if s.killScript(t, command, delay/2, choice%2 == 0) {
				command.wait(t, 2*patience)
			}
		case 2:
			time.Sleep(delay)
			m := s.balancers[choice%len(s.balancers)]
			t.Logf("killing %s after %v", m.name, delay)
			m.kill()
			boot(t, m)
			agree(t, s.balancers)
		}
	}
	if command != nil {
		command.wait(t, time.Duration(*tenantsOfRun)*patience)
	}
}

// killScript kills the next script some time after its start, and reports whether it was still running.
func (s *movingSite) killScript(t *testing.T, command *child, delay time.Duration, withChildren bool) bool {
	pid := 0
	waittest.For(t, "the start of a script", func() bool {
		text, _ := os.ReadFile(s.scriptPIDFile())
		pid, _ = strconv.Atoi(strings.TrimSpace(string(text)))
		return pid != 0 || hasExited(command)
	})
	if pid == 0 {
		t.Log("no script is left to kill")
		return false
	}
	script, _ := os.FindProcess(pid) // cannot fail on Linux
	defer script.Release()
	time.Sleep(delay)
	err := script.Kill()
	if err == nil && withChildren {
		syscall.Kill(-pid, syscall.SIGKILL)
	}
	t.Logf("killing the script after %v; with its children: %v; error: %v", delay, withChildren, err)
	return err == nil
}

func hasExited(c *child) bool {
	select {
	case <-c.gone:
		return true
	default:
		return false
	}
}

// dropCopiesSetAside keeps a long run from filling the disk.
func (s *movingSite) dropCopiesSetAside(t *testing.T) {
	for _, server := range s.shards {
		for _, name := range selectColumn[string](t, server, "", "SELECT datname FROM pg_database WHERE datname LIKE 'aside.%'") {
			server.Exec("", "DROP DATABASE "+pgx.Identifier{name}.Sanitize())
		}
	}
}

func TestOneCommandEmptiesAPostgresServerAndOutlastsKills(t *testing.T) {
	t.Parallel()
	s := newMovingSite(t)
	s.check(t, s.tenants)
	began := time.Now()
	s.finishMove(t, s.balancers[0].must(t, "tenants", "list", "--shard", "a"), s.tenants, 1)
	took := time.Since(began)
	s.moveTime = took / time.Duration(len(s.tenants))
	rows := s.check(t, s.tenants)
	var pauses []time.Duration
	for _, w := range s.tenants {
		_, pause := w.progress()
		pauses = append(pauses, pause.Round(time.Millisecond))
	}
	slices.Sort(pauses)
	t.Logf("%d tenants moved in %v, and none of %d acknowledged rows is lost; a tenant's pause has the median %v and the maximum %v",
		len(s.tenants), took.Round(time.Millisecond), rows, pauses[len(pauses)/2], slices.Max(pauses))
	if open := s.shards.count(t, 0, "pg_database WHERE datname LIKE 'tenant%' AND datconnlimit <> 0"); open > 0 {
		t.Errorf("%d databases of the emptied server are not locked", open)
	}

	batches := slices.Collect(slices.Chunk(s.tenants, *tenantsOfRun))
	for run := range *killedRuns {
		tenants := batches[run%len(batches)]
		to := 1 - tenants[0].shard
		list := ""
		for _, w := range tenants {
			list += w.database + tenantDomain + "\n"
		}
		t.Logf("run %d moves %d tenants to %s", run+1, len(tenants), shardName(to))
		s.runWithKills(t, list, to)
		s.finishMove(t, list, tenants, to)
		s.check(t, tenants)
		s.dropCopiesSetAside(t)
	}
	t.Logf("after %d runs with kills, none of %d acknowledged rows is lost", *killedRuns, s.check(t, s.tenants))
}
