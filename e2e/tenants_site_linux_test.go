package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/jackc/pgx/v5"

	"roost/internal/store/dbtest"
)

// tenantsExample returns the path of a script in examples/tenants.
func tenantsExample(t *testing.T, name string) string {
	path, err := filepath.Abs(filepath.Join("../examples/tenants", name))
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// tenantMover runs roost tenants move on the first of several balancers, with the example script for their lines.
type tenantMover struct {
	flags     []string
	variables []string
}

// newTenantMover makes a master copy of the balancers' tenants file. Further lines must come from the mover.
func newTenantMover(t *testing.T, ms []*member, variables ...string) *tenantMover {
	program(t, "rsync")
	dir := t.TempDir()
	master := files(dir).write(t, "master.csv", []byte(readText(t, ms[0].state, "tenants.csv")))
	addLine := fmt.Sprintf("%q %q", tenantsExample(t, "add-line.sh"), master)
	for _, m := range ms {
		addLine += fmt.Sprintf(" %q", filepath.Join(m.state, "tenants.csv"))
	}
	return &tenantMover{flags: []string{"--socket", filepath.Join(ms[0].state, "roost.sock"), "--add-line", addLine},
		variables: append(variables, "XDG_STATE_HOME="+dir)}
}

// start starts the command with the given arguments, which end with the script.
func (m *tenantMover) start(t *testing.T, args ...string) *child {
	cmd := exec.Command(roostBinary(t), "tenants", "move")
	cmd.Args = append(cmd.Args, m.flags...)
	cmd.Args = append(cmd.Args, args...)
	cmd.Env = append(os.Environ(), m.variables...)
	return start(t, cmd)
}

const (
	tenantDomain = ".db.example.com"
	tenantRole   = "tenant" // also its password
)

// postgresShards are the servers of the nodes a, b and so on. Each tenant has a database with the table t.
type postgresShards []*dbtest.Server

func startPostgresShards(t *testing.T, count int) (shards postgresShards) {
	program(t, "psql")
	certificate := newCA(t).issue(t, 2, "db.example.com")
	for range count {
		server := dbtest.StartWithTLS(t, readText(t, certificate.cert), readText(t, certificate.key))
		server.Exec("", fmt.Sprintf("CREATE ROLE %s LOGIN PASSWORD '%[1]s'", tenantRole))
		shards = append(shards, server)
	}
	return shards
}

// postgresVariables returns the credentials for copy-postgresql.sh.
func postgresVariables() []string {
	return []string{"PGUSER=" + dbtest.User, "PGPASSWORD=" + dbtest.Password}
}

func shardName(shard int) string { return string(rune('a' + shard)) }

func (s postgresShards) address(shard int) string { return fmt.Sprint("127.0.0.1:", s[shard].Port) }

// nodes returns the servers as NAME=ADDRESS.
func (s postgresShards) nodes() (nodes []string) {
	for shard := range s {
		nodes = append(nodes, shardName(shard)+"="+s.address(shard))
	}
	return nodes
}

// signUp creates a database, and returns the name of its tenant.
func (s postgresShards) signUp(database string, shard int) string {
	s[shard].Exec("", "CREATE DATABASE "+pgx.Identifier{database}.Sanitize()+" OWNER "+tenantRole)
	s[shard].Exec(database, "CREATE TABLE t (value int PRIMARY KEY)", "ALTER TABLE t OWNER TO "+tenantRole)
	return database + tenantDomain
}

// count returns the number of rows that follow FROM.
func (s postgresShards) count(t *testing.T, shard int, from string) int {
	return len(selectColumn[int](t, s[shard], "", "SELECT 1 FROM "+from))
}

// values returns the rows of a tenant's table.
func (s postgresShards) values(t *testing.T, shard int, database string) []int {
	return selectColumn[int](t, s[shard], database, "SELECT value FROM t ORDER BY value")
}

func selectColumn[T any](t *testing.T, server *dbtest.Server, database, query string) (values []T) {
	t.Helper()
	db := server.Admin(database)
	defer db.Close()
	rows, err := db.QueryContext(t.Context(), query)
	if err != nil {
		t.Fatalf("%s: %v", query, err)
	}
	defer rows.Close()
	for rows.Next() {
		var value T
		if err := rows.Scan(&value); err != nil {
			t.Fatal(err)
		}
		values = append(values, value)
	}
	if err := rows.Err(); err != nil {
		t.Fatal(err)
	}
	return values
}

// connectTenant connects to a balancer or a server on loopback, under the host name of a database's tenant.
func connectTenant(ctx context.Context, address, database string) (*pgx.Conn, error) {
	config, err := pgx.ParseConfig(fmt.Sprintf("host=localhost port=%s user=%s password=%[2]s sslmode=require", portIn(address), tenantRole))
	if err != nil {
		return nil, err
	}
	config.Host = "127.0.0.1"
	config.Database = database
	config.TLSConfig.ServerName = database + tenantDomain
	return pgx.ConnectConfig(ctx, config)
}
