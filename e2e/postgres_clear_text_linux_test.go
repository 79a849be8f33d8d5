package e2e

import (
	"fmt"
	"strings"
	"testing"

	"roost/internal/store/dbtest"
)

// The server has no TLS, so libpq's first attempt fails, and its second has no server name.
func TestPostgresClientDoesNotFallBackToTheLastRoute(t *testing.T) {
	t.Parallel()
	psql := program(t, "psql")
	isReady := program(t, "pg_isready")
	server := dbtest.Start(t, dbtest.PostgreSQL)
	m := newMembers(t, "sqlite", fmt.Sprint("127.0.0.1:", server.Port))[0]
	m.gossip = ""
	m.config = strings.NewReplacer("debug_header: true", "protocol: tcp", "probe: /healthz", "probe: tcp").Replace(memberConfig)
	m.more = `routes: [ { match: { host: staging.test }, key: none }, { key: none } ]`
	boot(t, m)

	login := fmt.Sprintf("user=%s password='%s' dbname=postgres ", dbtest.User, dbtest.Password)
	through := login + "host=staging.test hostaddr=127.0.0.1 port=" + portIn(m.web)
	for _, mode := range []string{"prefer", "allow", "disable"} {
		_, stderr, code := command(t, patience, "", psql, through+" sslmode="+mode, "-c", "SELECT 1")
		if code == 0 || !strings.Contains(stderr, "FATAL:  this port finds the server by its name in TLS") {
			t.Errorf("with sslmode=%s, psql exits with %d: %s\nwant the balancer's error", mode, code, stderr)
		}
	}
	if stdout, _, code := command(t, patience, "", isReady, "-d", through); code != 1 {
		t.Errorf("pg_isready exits with %d: %s\nwant 1, for a server that rejects connections", code, stdout)
	}
	twoHosts := login + fmt.Sprintf("host=staging.test,direct.test hostaddr=127.0.0.1,127.0.0.1 port=%s,%d", portIn(m.web), server.Port)
	if _, stderr, code := command(t, patience, "", psql, twoHosts, "-c", "SELECT 1"); code != 0 {
		t.Errorf("with a second host, psql exits with %d: %s\nwant it to use that host", code, stderr)
	}
}
