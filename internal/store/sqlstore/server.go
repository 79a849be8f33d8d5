package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/stdlib"

	"roost/internal/format/dburl"
	"roost/internal/store"
)

const (
	// maxConns limits one balancer's connections, because they count toward the server's limit. It
	// allows for polling, the lease, and a change or a table at the same time.
	maxConns = 4
	// maxConnIdle is how long an idle connection is kept. It is shorter than idleTransaction, after
	// which MySQL closes the connection.
	maxConnIdle = idleTransaction - time.Second
	// maxConnLife is the maximum lifetime of a connection. After a failover, connections leave the
	// now read-only server within this time.
	maxConnLife = time.Minute
	// connectTimeout is the connect timeout if the caller sets no deadline. A host may never
	// respond.
	connectTimeout = 10 * time.Second
	// ioTimeout is the I/O timeout for cases where a driver ignores the context. None of our
	// statements takes this long.
	ioTimeout = 30 * time.Second
)

// newServerPool returns a pool for the server at the URL text, without connecting yet. The first
// argument names the stored data in errors.
func newServerPool(what, text string) (*pool, error) {
	p := &pool{wait: lockWait, slots: make(chan struct{}, maxConns)}
	u, err := dburl.Parse(text)
	switch {
	case u.Scheme != "mysql" && !slices.Contains([]string{"postgres", "postgresql", "pgx"}, u.Scheme):
		return nil, fmt.Errorf("unknown database type %q: use a file, or a sqlite3, postgres or mysql URL", u.Scheme)
	case err != nil:
		return nil, fmt.Errorf("read the URL: %w", err)
	case u.Scheme == "mysql":
		err = p.mysql(what, u)
	default:
		err = p.postgres(what, u)
	}
	if err != nil {
		return nil, err
	}
	p.db.SetMaxOpenConns(maxConns)
	p.db.SetMaxIdleConns(maxConns)
	p.db.SetConnMaxIdleTime(maxConnIdle)
	p.db.SetConnMaxLifetime(maxConnLife)
	return p, nil
}

func (p *pool) postgres(what string, u dburl.URL) error {
	u.Scheme = "postgres" // pgx accepts no other scheme
	c, err := pgx.ParseConfig(u.String())
	if err != nil { // err may contain the password
		return fmt.Errorf("read the URL postgres://%s%s: invalid postgres parameters, or a file that they name cannot be read: write postgres://user:password@host:port/database", u.Hosts, u.Path)
	}
	c.ConnectTimeout = connectTimeout
	// Do not cache prepared statements, so that queries work through pgbouncer and after a table is
	// recreated.
	c.DefaultQueryExecMode = pgx.QueryExecModeExec
	servers, names := servers(c)
	p.dialect = postgresDialect()
	p.name = fmt.Sprintf("%s postgres://%s/%s", what, strings.Join(names, ","), c.Database)
	wanted, _ := url.ParseQuery(u.Query)
	if a := wanted.Get("target_session_attrs"); len(servers) < 2 || (c.ValidateConnect != nil && a != "read-write" && a != "primary") {
		p.db = stdlib.OpenDB(*c) // there is one server, or the URL asks for a standby
		return nil
	}
	h := &hosts{}
	for _, server := range servers {
		server.ValidateConnect = nil
		writer := server.Copy()
		writer.ValidateConnect = pgconn.ValidateConnectTargetSessionAttrsReadWrite
		h.all = append(h.all, host{stdlib.GetConnector(*writer), stdlib.GetConnector(*server)})
	}
	p.db = sql.OpenDB(h)
	p.multiHost = true
	return nil
}

// servers splits a multi-host pgx configuration into one configuration per host, each with its own
// TLS and plaintext fallbacks. It also returns the hosts' display names.
func servers(c *pgx.ConnConfig) (all []*pgx.ConnConfig, names []string) {
	for _, way := range waysOf(c) {
		name := address(way.Host, way.Port)
		if slices.Contains(names, name) {
			continue
		}
		// pgx finds a client certificate by the address of the TLS configuration, so that must come from the same copy.
		one := c.Copy()
		own := slices.DeleteFunc(waysOf(one), func(w *pgconn.FallbackConfig) bool { return address(w.Host, w.Port) != name })
		one.Host = way.Host
		one.Port = way.Port
		one.TLSConfig = own[0].TLSConfig
		one.Fallbacks = own[1:]
		all = append(all, one)
		names = append(names, name)
	}
	return all, names
}

// waysOf returns each combination of host and TLS that pgx tries, in its order.
func waysOf(c *pgx.ConnConfig) []*pgconn.FallbackConfig {
	return append([]*pgconn.FallbackConfig{{Host: c.Host, Port: c.Port, TLSConfig: c.TLSConfig}}, c.Fallbacks...)
}

func address(host string, port uint16) string {
	if strings.HasPrefix(host, "/") {
		return host // directory of a Unix socket
	}
	return net.JoinHostPort(host, strconv.Itoa(int(port)))
}

func (p *pool) mysql(what string, u dburl.URL) error {
	const form = "mysql://user:password@host:port/database or mysql://user:password@tcp(host:port)/database"
	if u.Path == "" {
		return errors.New("read the mysql URL: missing database name: write " + form)
	}
	network, where, ok := strings.Cut(strings.TrimSuffix(u.Hosts, ")"), "(")
	if !ok {
		network = "tcp"
		where = u.Hosts
	}
	h := &hosts{}
	var names []string
	query := strings.ReplaceAll(u.Query, "/", "%2F") // the driver takes the last slash for that before the database
	for server := range strings.SplitSeq(where, ",") {
		server = network + "(" + server + ")"
		c, err := mysql.ParseDSN(server + u.Path + "?" + query) // this DSN omits the password
		if err != nil {
			return fmt.Errorf("read the mysql URL for %s: %w: write %s", server, err, form)
		}
		mysqlSettings(c)
		c.User = u.User
		c.Passwd = u.Password
		connector, err := mysqlConnector(c)
		if err != nil {
			return fmt.Errorf("read the mysql URL for %s: %w", server, err)
		}
		h.all = append(h.all, host{mysqlWriter{connector}, connector})
		names = append(names, c.Addr)
		p.name = fmt.Sprintf("%s mysql://%s/%s", what, strings.Join(names, ","), c.DBName)
	}
	p.dialect = mysqlDialect()
	p.multiHost = len(h.all) > 1
	if p.multiHost {
		p.db = sql.OpenDB(h)
	} else {
		p.db = sql.OpenDB(h.all[0].any)
	}
	return nil
}

// mysqlSettings sets the options that every connection uses.
func mysqlSettings(c *mysql.Config) {
	c.InterpolateParams = true // one round trip per statement
	c.Logger = &mysql.NopLogger{}
	c.Timeout = connectTimeout
	c.ReadTimeout = ioTimeout
	c.WriteTimeout = ioTimeout
	if c.Params == nil {
		c.Params = map[string]string{}
	}
	for name, value := range map[string]string{
		"autocommit":               "1",                   // a poll must leave no transaction open
		"time_zone":                "'+00:00'",            // no daylight saving time
		"sql_mode":                 "'STRICT_ALL_TABLES'", // reject values that are too long
		"innodb_lock_wait_timeout": strconv.Itoa(int(lockWait.Seconds())),
		"wait_timeout":             strconv.Itoa(int(idleTransaction.Seconds())),
	} {
		c.Params[name] = value
	}
}

// openServer opens a store on a database server. It queries every table once, to detect another
// program's tables with the same names. It creates tables only if the store is missing or outdated;
// otherwise a lost table would be recreated empty.
func openServer(ctx context.Context, p *pool, as store.Identity) (store.Store, error) {
	s := &database{pool: p}
	err := s.do(ctx, read, "open", s.identify)
	if errors.Is(err, errNoStore) || errors.Is(err, errOlder) || isMissing(err) {
		err = s.do(ctx, write, "migrate schema", func(ctx context.Context, tx querier) error {
			if err := s.migrate(ctx, tx, schema(), as); err != nil {
				return err
			}
			return s.identify(ctx, tx)
		})
	}
	if err == nil {
		err = s.do(ctx, read, "open", func(ctx context.Context, tx querier) error {
			for _, part := range []string{"kind, pool, name, value FROM roost_edits", "digest, encoded FROM roost_tables", "id, value, seen FROM roost_members"} {
				if err := s.each(ctx, tx, "SELECT "+part+" WHERE 1 = 0", func(*sql.Rows) error { return nil }); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err != nil {
		s.db.Close() // no call is in progress, so do not wait for a hung server
		return nil, err
	}
	return s, nil
}
