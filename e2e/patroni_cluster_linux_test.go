package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"roost/internal/testkit/waittest"
)

// patroniCluster is etcd and three Patroni servers, at the addresses of examples/apps/patroni.yaml.
type patroniCluster struct {
	t       *testing.T
	host    *host
	api     *http.Client
	killers map[int]io.Closer // each kills a Patroni, and leaves its PostgreSQL running
}

const patroniConfig = `
scope: shop
name: pg%[1]d
etcd3: { host: "127.0.0.1:2379" }
watchdog: { mode: "off" }
restapi: { listen: "10.0.1.%[1]d:8008", connect_address: "10.0.1.%[1]d:8008" }
bootstrap:
  dcs: { ttl: 20, loop_wait: 2, retry_timeout: 8 }
  initdb: [ no-sync ]
postgresql:
  listen: "10.0.1.%[1]d:5432"
  connect_address: "10.0.1.%[1]d:5432"
  bin_dir: %[2]s
  data_dir: %[3]s/data%[1]d
  pgpass: %[3]s/pass%[1]d
  pg_hba: [ host all all 0.0.0.0/0 trust, host replication all 0.0.0.0/0 trust ]
  basebackup: [ no-sync, checkpoint: fast ]
  parameters: { unix_socket_directories: "", fsync: "off", shared_buffers: 16MB, dynamic_shared_memory_type: mmap }
  authentication: { superuser: { username: postgres, password: x }, replication: { username: replica, password: x } }
`

func startPatroni(t *testing.T) *patroniCluster {
	patroni := program(t, "patroni")
	etcd := program(t, "etcd")
	postgres, _ := filepath.Glob("/usr/lib/postgresql/*/bin")
	if postgres == nil {
		missing(t, "PostgreSQL is not installed")
	}
	s := newSite(t, "db")
	c := &patroniCluster{t: t, host: s.hosts["db"], killers: map[int]io.Closer{}}
	c.api = &http.Client{Timeout: patience, Transport: &http.Transport{DialContext: c.host.dial, DisableKeepAlives: true}}
	dir := shortDir(t)
	s.run("chown", "postgres", dir)
	start(t, c.host.command(etcd, "--data-dir", filepath.Join(dir, "etcd")))
	for i := 1; i <= 3; i++ {
		s.run("ip", "-n", c.host.ns, "addr", "add", patroniIP(i), "dev", "lo")
		file := filepath.Join(dir, fmt.Sprint("pg", i, ".yaml"))
		if err := os.WriteFile(file, fmt.Appendf(nil, patroniConfig, i, postgres[0], dir), 0o644); err != nil {
			t.Fatal(err)
		}
		// PostgreSQL leaves its process group, so only a PID namespace ends it with the test. The shell reaps it while it waits for head.
		const script = `setpriv --reuid postgres --regid postgres --clear-groups "$@" & head -c 1; kill -9 $!; sleep 3600`
		cmd := c.host.command("unshare", "--pid", "--ipc", "--kill-child", "--mount-proc", "sh", "-c", script, "-", patroni, file)
		cmd.Dir = dir
		c.killers[i], _ = cmd.StdinPipe() // fails only after Start
		start(t, cmd)
		if i == 1 {
			c.await("primary", 1)
		}
	}
	c.await("replica", 2)
	c.await("replica", 3)
	c.awaitReplication(1)
	return c
}

// awaitReplication waits until both replicas stream from the primary. Patroni reports them as replicas before that,
// and a failover would then lose commits whatever the balancer does.
func (c *patroniCluster) awaitReplication(primary int) {
	c.t.Helper()
	waittest.For(c.t, "both replicas stream", func() (both bool) {
		c.query(patroniIP(primary)+":5432", "select count(*) = 2 from pg_stat_replication where state = 'streaming'", &both)
		return both
	})
}

func patroniIP(i int) string { return fmt.Sprint("10.0.1.", i) }

// await waits until one of the servers has a role, and returns that server.
func (c *patroniCluster) await(role string, servers ...int) (found int) {
	c.t.Helper()
	waittest.Slow(c.t, 2*time.Minute, func() string {
		for _, found = range servers {
			if resp, _, err := do(c.api, "GET", "http://"+patroniIP(found)+":8008/"+role, nil); err == nil && resp.StatusCode == http.StatusOK {
				return ""
			}
		}
		return fmt.Sprintf("none of the servers %v is a %s", servers, role)
	})
	return found
}

func (c *patroniCluster) connect(ctx context.Context, address string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig("postgres://postgres@" + address + "/postgres?sslmode=disable")
	if err != nil {
		return nil, err
	}
	config.DialFunc = c.host.dial
	config.ConnectTimeout = 10 * time.Second
	return pgx.ConnectConfig(ctx, config)
}

// query runs a statement on a new connection, and scans its row if there are results.
func (c *patroniCluster) query(address, statement string, results ...any) {
	c.t.Helper()
	ctx := c.t.Context()
	conn, err := c.connect(ctx, address)
	if err == nil {
		defer conn.Close(ctx)
		err = conn.QueryRow(ctx, statement).Scan(results...)
	}
	if err != nil && (results != nil || err != pgx.ErrNoRows) {
		c.t.Fatalf("%s at %s: %v", statement, address, err)
	}
}
