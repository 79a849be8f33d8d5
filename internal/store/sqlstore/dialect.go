package sqlstore

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"roost/internal/store"
)

// dialect holds the differences between databases. All other SQL is shared.
type dialect struct {
	kind     string
	numbered bool // placeholders are $1, not ?
	// now is an expression for the database's clock in Unix milliseconds. For SQLite, this is the
	// local clock.
	now string
	// lock is the suffix of a SELECT whose row is about to be changed.
	lock string
	// schemaLock takes an exclusive lock for schema changes until the transaction ends. It is empty
	// if the database has no such lock; see schema.
	schemaLock string
	// beginWrite starts each write. It limits how long the write waits for locks, and how long it
	// may block others.
	beginWrite string
	// smallRead is the transaction mode for a single small read.
	smallRead       mode
	ignoreDuplicate string // see ifMissing
	addressType     string // column type of the key of lb_nodes
	tableOptions    string // suffix of the definition of lb_nodes
	types           *strings.Replacer
}

func sqliteDialect() *dialect {
	return &dialect{kind: "sqlite", now: "CAST(unixepoch('subsec') * 1000 AS INTEGER)", smallRead: read, ignoreDuplicate: " ON CONFLICT DO NOTHING",
		addressType: "text", types: strings.NewReplacer("{int}", "INTEGER", "{name}", "TEXT", "{text}", "TEXT", "{bytes}", "BLOB",
			"{table}", "STRICT, WITHOUT ROWID")}
}

func postgresDialect() *dialect {
	return &dialect{kind: "postgres", numbered: true, now: "CAST(extract(epoch FROM clock_timestamp()) * 1000 AS BIGINT)", lock: " FOR UPDATE",
		schemaLock: "SELECT pg_advisory_xact_lock(" + strconv.Itoa(applicationID) + ")",
		beginWrite: fmt.Sprintf("SELECT set_config('lock_timeout', '%d', true), set_config('idle_in_transaction_session_timeout', '%d', true)",
			lockWait.Milliseconds(), idleTransaction.Milliseconds()),
		smallRead: single, ignoreDuplicate: " ON CONFLICT DO NOTHING",
		addressType: "text", types: strings.NewReplacer("{int}", "BIGINT", "{name}", "TEXT", "{text}", "TEXT", "{bytes}", "BYTEA", "{table}", "")}
}

// mysqlDialect returns the dialect of MySQL and MariaDB. Names are binary columns, because text
// comparison there ignores case, accents and trailing spaces. Per-connection settings take the
// place of beginWrite.
func mysqlDialect() *dialect {
	return &dialect{kind: "mysql", now: "CAST(UNIX_TIMESTAMP(NOW(3)) * 1000 AS SIGNED)", lock: " FOR UPDATE",
		smallRead: single, ignoreDuplicate: " ON DUPLICATE KEY UPDATE {key} = {key}", tableOptions: " ENGINE=InnoDB",
		addressType: "VARCHAR(255) CHARACTER SET utf8mb4 COLLATE utf8mb4_bin", types: strings.NewReplacer("{int}", "BIGINT",
			"{name}", fmt.Sprintf("VARBINARY(%d)", store.MaxName), "{text}", "LONGTEXT", "{bytes}", "LONGBLOB",
			"{table}", "ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin")}
}

// bind rewrites each ? in query to the database's placeholder syntax. Statements must not contain ?
// for any other purpose.
func (d *dialect) bind(query string) string {
	if !d.numbered {
		return query
	}
	var b strings.Builder
	for i, part := range strings.Split(query, "?") {
		if i > 0 {
			b.WriteString("$" + strconv.Itoa(i))
		}
		b.WriteString(part)
	}
	return b.String()
}

func (d *dialect) exec(ctx context.Context, tx querier, statement string, args ...any) error {
	_, err := tx.ExecContext(ctx, d.bind(statement), args...)
	return err
}

// ifMissing returns the suffix that makes an INSERT do nothing if the key exists.
func (d *dialect) ifMissing(key string) string {
	return strings.ReplaceAll(d.ignoreDuplicate, "{key}", key)
}

// changeSchema runs f while holding the schema lock. MySQL has no such lock, so other processes may
// change the schema concurrently there.
func (d *dialect) changeSchema(ctx context.Context, tx querier, f func() error) error {
	if d.schemaLock != "" {
		if _, err := tx.ExecContext(ctx, d.schemaLock); err != nil {
			return err
		}
	}
	return f()
}
