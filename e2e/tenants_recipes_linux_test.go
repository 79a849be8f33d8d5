package e2e

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

// growingSite follows the manual: it grows a pool from two nodes to three during sign-ups, and moves a tenant that keeps writing.
type growingSite struct {
	balancers []*member
	nodes     []string // as NAME=ADDRESS
	tenant    string   // the name of acme in the tenants file
	// signUp creates a tenant on a node, and returns its name in the tenants file.
	signUp func(name string, node int) string
	// write stores a value through a balancer, and reports whether that was acknowledged.
	write func(m *member, tenant string, value int) bool
	// has reports whether a value can be read through a balancer.
	has func(m *member, tenant string, value int) bool

	mu           sync.Mutex
	acknowledged map[int]string // the tenant of each value
	values       atomic.Int64
}

func (s *growingSite) start(t *testing.T, recipe string) {
	s.acknowledged = map[int]string{}
	s.balancers = newMembers(t, "sqlite", strings.Join(s.nodes[:2], ","))
	s.tenant = s.signUp("acme", 0)
	for _, m := range s.balancers {
		m.config = memberRecipe(recipe)
		m.addLines(t, s.tenant+",a\n")
	}
	boot(t, s.balancers...)
	agree(t, s.balancers)
}

func (s *growingSite) writeOnce(m *member, tenant string) bool {
	value := int(s.values.Add(1))
	if !s.write(m, tenant, value) {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acknowledged[value] = tenant
	return true
}

// awaitWrites waits until each balancer has acknowledged some more writes.
func awaitWrites(t *testing.T, counts []atomic.Int64) {
	for i := range counts {
		before := counts[i].Load()
		waittest.For(t, "further writes", func() bool { return counts[i].Load() >= before+5 })
	}
}

// play moves the tenant with a script, which gets the given variables.
func (s *growingSite) play(t *testing.T, variables []string, script ...string) {
	ctx, stop := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	defer writers.Wait()
	defer stop()
	counts := make([]atomic.Int64, len(s.balancers))
	for i, m := range s.balancers {
		writers.Go(func() {
			for tick := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-tick {
				if s.writeOnce(m, s.tenant) {
					counts[i].Add(1)
				}
			}
		})
	}
	for i := range 6 { // the third node is named before any balancer has it
		node := min(i, 2)
		tenant := s.signUp(fmt.Sprint("new", i), node)
		for j, m := range s.balancers {
			m.addLines(t, fmt.Sprintf("%s,%c\n", tenant, 'a'+node))
			if j+2 == i {
				m.nodes = strings.Join(s.nodes, ",")
				m.write(t)
			}
			writers.Go(func() {
				for tick := time.Tick(50 * time.Millisecond); !s.writeOnce(m, tenant) && ctx.Err() == nil; <-tick {
				}
			})
		}
	}
	awaitWrites(t, counts)
	s.move(t, variables, script)
	awaitWrites(t, counts)
	stop()
	writers.Wait()

	tenants := map[string]bool{}
	for value, tenant := range s.acknowledged {
		tenants[tenant] = true
		if !s.has(s.balancers[value%len(s.balancers)], tenant, value) {
			t.Errorf("the acknowledged write %d of %s is lost", value, tenant)
		}
	}
	if len(tenants) != 7 {
		t.Errorf("only these tenants could write: %v", tenants)
	}
	t.Logf("%d of %d writes were acknowledged", len(s.acknowledged), s.values.Load())
}

func (s *growingSite) move(t *testing.T, variables, script []string) {
	mover := newTenantMover(t, s.balancers, variables...)
	began := time.Now()
	if code := mover.start(t, append([]string{s.tenant, "c", "--"}, script...)...).wait(t, 2*patience); code != 0 {
		t.Fatalf("roost tenants move exits with %d, want 0", code)
	}
	t.Logf("the move took %v", time.Since(began))
}

func TestRegistriesGrowAndMoveATenantThatPushes(t *testing.T) {
	t.Parallel()
	program(t, "rsync")
	client := newClient(t, false)
	blobOf := func(value int) (content []byte, digest string) {
		content = fmt.Append(nil, "blob ", value)
		return content, fmt.Sprintf("sha256:%x", sha256.Sum256(content))
	}
	push := func(url, tenant string, value int) bool {
		content, digest := blobOf(value)
		resp, _, err := do(client, http.MethodPost, url+"/v2/"+tenant+"/web/blobs/uploads/", nil)
		if err == nil && resp.StatusCode == http.StatusAccepted {
			resp, _, err = do(client, http.MethodPut, resp.Header.Get("Location")+"&digest="+digest, content)
		}
		return err == nil && resp.StatusCode == http.StatusCreated
	}
	s := &growingSite{signUp: func(name string, _ int) string { return name }}
	s.write = func(m *member, tenant string, value int) bool {
		ok := push(m.url(""), tenant, value)
		if !ok && tenant == s.tenant {
			t.Errorf("push %d of the moving tenant has failed", value)
		}
		return ok
	}
	s.has = func(m *member, tenant string, value int) bool {
		content, digest := blobOf(value)
		_, got, _ := do(client, http.MethodGet, m.url("/v2/"+tenant+"/web/blobs/"+digest), nil)
		return got == string(content)
	}
	var registries []*imageRegistry
	mounts := t.TempDir()
	for _, name := range []string{"a", "b", "c"} {
		r := &imageRegistry{name: name, addr: porttest.Free(t), dir: t.TempDir()}
		r.start(t)
		if err := os.Symlink(r.dir, filepath.Join(mounts, name)); err != nil {
			t.Fatal(err)
		}
		registries = append(registries, r)
		s.nodes = append(s.nodes, name+"="+r.addr)
	}
	s.start(t, blockAfter(t, "uses/stores.md", "## Tenants and repositories", "yaml"))
	s.play(t, nil, tenantsExample(t, "copy-registry.sh"), mounts)
	if push("http://"+registries[0].addr, "acme", 0) {
		t.Error("the old copy still takes pushes")
	}
}

func TestPostgresGrowsAndMovesATenantThatWrites(t *testing.T) {
	t.Parallel()
	psql := program(t, "psql")
	shards := startPostgresShards(t, 3)
	s := &growingSite{nodes: shards.nodes(), signUp: shards.signUp}
	asTenant := func(address string) string {
		return fmt.Sprintf("host=%s hostaddr=127.0.0.1 port=%s user=%s password=%[3]s dbname=acme", s.tenant, portIn(address), tenantRole)
	}
	var sessions sync.Map // one for each balancer and tenant, until it fails
	query := func(m *member, tenant, sql string, value int) bool {
		key := m.name + " " + tenant
		session, isOpen := sessions.Load(key)
		if !isOpen {
			conn, err := connectTenant(t.Context(), m.web, strings.TrimSuffix(tenant, tenantDomain))
			if err != nil {
				return false
			}
			t.Cleanup(func() { conn.Close(context.Background()) })
			sessions.Store(key, conn)
			session = conn
		}
		result, err := session.(*pgx.Conn).Exec(t.Context(), sql, value)
		if err != nil {
			sessions.Delete(key)
		}
		return err == nil && result.RowsAffected() == 1
	}
	s.write = func(m *member, tenant string, value int) bool {
		return query(m, tenant, "INSERT INTO t VALUES ($1)", value)
	}
	s.has = func(m *member, tenant string, value int) bool {
		return query(m, tenant, "SELECT FROM t WHERE value = $1", value)
	}
	s.start(t, blockAfter(t, "guide/configuration.md", "### PostgreSQL", "yaml"))
	s.play(t, postgresVariables(), tenantsExample(t, "copy-postgresql.sh"))
	if _, _, code := command(t, patience, "", psql, asTenant(shards.address(0)), "-c", "INSERT INTO t VALUES (0)"); code == 0 {
		t.Error("the old copy still takes writes")
	}

	// Ctrl-C in psql, with libpq's default settings.
	sleeper := start(t, exec.Command(psql, asTenant(s.balancers[0].web), "-c", "SELECT pg_sleep(600)"))
	waittest.For(t, "the query", func() bool {
		return query(s.balancers[1], s.tenant, "SELECT FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND pid > $1", 0)
	})
	sleeper.signal(t, syscall.SIGINT)
	awaitLine(t, sleeper, "canceling statement due to user request")
}

func TestHashedClusterSwitchesToAListWhileItServes(t *testing.T) {
	t.Parallel()
	s := newTenantSite(t, 3, dataRecipe(t))
	s.writeAndCheck(t, "at first", 20)
	var list []string
	for _, r := range s.registries {
		list = append(list, r.tenants()...)
	}
	keys := files(t.TempDir()).write(t, "tenants.txt", []byte(strings.Join(list, "\n")))
	first := s.balancers[0]
	draft := *first
	draft.state = t.TempDir()
	draft.config = strings.Replace(first.config, "shards: [ a, b, c ]", "tenants: tenants.csv", 1)
	lines := first.must(t, "keys", "compare", keys, draft.write(t), "--lines")
	draft.addLines(t, lines)
	first.must(t, "keys", "compare", keys, draft.write(t))
	for _, m := range s.balancers {
		m.addLines(t, lines)
		m.config = draft.config
		m.write(t)
		m.wantFailure(t, "loses its shards", "reload")
		m.must(t, "reload", "--remap")
		s.writeAndCheck(t, "after the switch of "+m.name, 20)
	}
	if err := s.push("unlisted"); err == nil || !strings.Contains(err.Error(), "tenant_unknown") {
		t.Errorf("an unlisted tenant's push has the error %v, want tenant_unknown", err)
	}
	s.upgrade(t)
	s.restart(t)
	s.writeAndCheck(t, "after an upgrade and a restart", 20)
}
