package dbtest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"roost/internal/testkit/porttest"
)

// Standby starts a hot standby of a PostgreSQL server. The standby has all of the primary's data
// and rejects writes.
func (s *Server) Standby() *Server {
	s.t.Helper()
	standby := create(s.t, PostgreSQL, s.options...)
	ctx, cancel := context.WithTimeout(s.t.Context(), startTimeout)
	defer cancel()
	cmd := standby.command(ctx, "pg_basebackup", "-D", "data", "-R", "-X", "stream", "-c", "fast", "-d", s.URL(fmt.Sprint("127.0.0.1:", s.Port), "postgres"))
	if out, err := cmd.CombinedOutput(); err != nil {
		s.t.Fatalf("%s failed: %v\n%s", cmd, err, out)
	}
	standby.Restart()
	return standby
}

// Promote makes a standby the primary.
func (s *Server) Promote() { s.Exec("", "SELECT pg_promote()") }

const galeraOn = "--wsrep-on=ON"

// Galera starts a Galera cluster of two MariaDB servers that both accept writes.
func Galera(t testing.TB) [2]*Server {
	t.Helper()
	provider := ""
	for _, dir := range []string{"/usr/lib/galera", "/usr/lib64/galera-4", "/usr/lib64/galera"} {
		if path := filepath.Join(dir, "libgalera_smm.so"); provider == "" {
			if _, err := os.Stat(path); err == nil {
				provider = path
			}
		}
	}
	if provider == "" || find("rsync") == "" {
		t.Skip("NOT TESTED with Galera: apt-get install galera-4 rsync")
	}
	var both [2]*Server
	members := ""
	for i := range both {
		port := porttest.FreePort(t)
		state := porttest.FreePort(t)
		later := porttest.FreePort(t)
		at := fmt.Sprint("127.0.0.1:", port)
		both[i] = Start(t, MariaDB, galeraOn, "--wsrep-provider="+provider, "--wsrep-cluster-address=gcomm://"+members, "--binlog-format=ROW",
			"--innodb-autoinc-lock-mode=2", "--wsrep-node-address="+at, "--wsrep-sst-method=rsync", fmt.Sprint("--wsrep-sst-receive-address=127.0.0.1:", state),
			fmt.Sprintf("--wsrep-provider-options=gmcast.listen_addr=tcp://%s;gcache.size=8M;ist.recv_addr=127.0.0.1:%d", at, later),
			"--wsrep-mode=STRICT_REPLICATION,REQUIRED_PRIMARY_KEY")
		members = at
	}
	return both
}

// CatchUp waits until a Galera server has applied all transactions that the other server has
// committed. Schema changes run in the same order on all servers, so the DROP waits for everything
// before it.
func (s *Server) CatchUp() { s.Exec("", "DROP DATABASE IF EXISTS nothing") }
