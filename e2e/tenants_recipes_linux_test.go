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

	"roost/internal/store/dbtest"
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

// play runs the manual's script for the move with the given variables.
func (s *growingSite) play(t *testing.T, script string, variables ...string) {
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
	s.runScript(t, script, variables)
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

func (s *growingSite) runScript(t *testing.T, script string, variables []string) {
	functions := fmt.Sprintf("roost() { %q \"$@\" --socket %q; }\nadd_line() {\n", roostBinary(t), filepath.Join(s.balancers[0].state, "roost.sock"))
	for _, m := range s.balancers {
		functions += fmt.Sprintf("echo \"$1\" >> %q\n", filepath.Join(m.state, "tenants.csv"))
	}
	cmd := exec.Command("sh", "-c", functions+"}\n"+script)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), variables...)
	began := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("the manual's script fails: %v\n%s", err, out)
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
	for _, name := range []string{"a", "b", "c"} {
		r := &imageRegistry{name: name, addr: porttest.Free(t), dir: t.TempDir()}
		r.start(t)
		registries = append(registries, r)
		s.nodes = append(s.nodes, name+"="+r.addr)
	}
	s.start(t, blockAfter(t, "uses/stores.md", "## Tenants and repositories", "yaml"))
	const folder = "/docker/registry/v2"
	s.play(t, blockAfter(t, "uses/stores.md", "For a registry, run this", "sh"), "old="+registries[0].dir+folder, "new="+registries[2].dir+folder)
	if push("http://"+registries[0].addr, "acme", 0) {
		t.Error("the old copy still takes pushes")
	}
}

func TestPostgresGrowsAndMovesATenantThatWrites(t *testing.T) {
	t.Parallel()
	psql := program(t, "psql")
	const domain = ".db.example.com"
	certificate := newCA(t).issue(t, 2, "db.example.com")
	direct := func(server *dbtest.Server) string {
		return fmt.Sprintf("host=127.0.0.1 port=%d user=%s password='%s'", server.Port, dbtest.User, dbtest.Password)
	}
	s := &growingSite{}
	var servers []*dbtest.Server
	for _, name := range []string{"a", "b", "c"} {
		server := dbtest.StartWithTLS(t, readText(t, certificate.cert), readText(t, certificate.key))
		servers = append(servers, server)
		s.nodes = append(s.nodes, fmt.Sprintf("%s=127.0.0.1:%d", name, server.Port))
	}
	s.signUp = func(name string, node int) string {
		servers[node].Exec("", "CREATE DATABASE "+name)
		servers[node].Exec(name, "CREATE TABLE t (value int PRIMARY KEY)")
		return name + domain
	}
	var sessions sync.Map // one for each balancer and tenant, until it fails
	query := func(m *member, tenant, sql string, value int) bool {
		key := m.name + " " + tenant
		session, isOpen := sessions.Load(key)
		if !isOpen {
			config, _ := pgx.ParseConfig(fmt.Sprintf("host=%s port=%s user=%s password='%s' dbname=%s", tenant, portIn(m.web), dbtest.User, dbtest.Password, strings.TrimSuffix(tenant, domain)))
			config.LookupFunc = func(context.Context, string) ([]string, error) { return []string{"127.0.0.1"}, nil }
			conn, err := pgx.ConnectConfig(t.Context(), config)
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
	s.play(t, blockAfter(t, "uses/stores.md", "For PostgreSQL, `old`", "sh"), "old="+direct(servers[0]), "new="+direct(servers[2]))
	if _, _, code := command(t, patience, "", psql, direct(servers[0])+" dbname=acme", "-c", "INSERT INTO t VALUES (0)"); code == 0 {
		t.Error("the old copy still takes writes")
	}

	// Ctrl-C in psql, with libpq's default settings.
	through := fmt.Sprintf("host=%s hostaddr=127.0.0.1 port=%s user=%s password='%s' dbname=acme", s.tenant, portIn(s.balancers[0].web), dbtest.User, dbtest.Password)
	sleeper := start(t, exec.Command(psql, through, "-c", "SELECT pg_sleep(600)"))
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
