// Package sqlstore implements a store in SQLite, PostgreSQL, MySQL or MariaDB, with the guarantees
// described in package store. It also reads and writes fnlb's table of nodes in those databases.
//
// Only connections are cached between calls. A damaged, replaced or removed database is therefore
// detected immediately, and a repaired, restarted or restored one works again without restarting
// Roost.
//
// Any number of balancers can share a database server. A SQLite file is for one balancer, which
// must claim it with [ClaimFile], because SQLite's own locks would admit a second balancer.
package sqlstore

import (
	"context"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"

	"roost/internal/core"
	"roost/internal/store"
)

// database is a store in a SQL database. The differences between databases are confined to its
// dialect and checkFile.
type database struct {
	*pool
	id     core.StoreID
	secret [32]byte
	// checkFile checks a SQLite file at the start of each transaction. It is nil for a server.
	checkFile func(context.Context, querier) error
}

// Open opens a store, creating it or migrating its schema as necessary. text is the path of a
// SQLite file, or one of these URLs:
//
//	sqlite3:///path
//	postgres://user:password@host:port/database
//	mysql://user:password@host:port/database
//	mysql://user:password@tcp(host:port)/database (as in fnlb)
//
// A URL may list several hosts, separated by commas. The password never appears in the store's name
// or in errors.
func Open(ctx context.Context, text string) (store.Store, error) {
	return OpenAs(ctx, text, store.NewIdentity())
}

// OpenAs is like Open, but a store that it creates on a server has the given identity.
func OpenAs(ctx context.Context, text string, as store.Identity) (store.Store, error) {
	scheme, path, isURL := strings.Cut(text, "://")
	if !isURL {
		return openFile(ctx, text)
	}
	if scheme == "sqlite3" {
		path, err := filePath(path)
		if err != nil || path == "" {
			return nil, errors.Join(errors.New("open the store: a path is required, as in sqlite3:///path/of/a/file"), err)
		}
		return openFile(ctx, path)
	}
	p, err := newServerPool("store", text)
	if err != nil {
		return nil, fmt.Errorf("open the store: %w", err)
	}
	return openServer(ctx, p, as)
}

var (
	errOlder   = errors.New("replaced by a store of an older version: restart roost to use that one")
	errNoStore = errors.New("store has no id")
)

// identify reads the store's ID and secret.
func (s *database) identify(ctx context.Context, tx querier) error {
	now, err := s.readRow(ctx, tx, read)
	if err == nil {
		s.id = now.id
		s.secret = now.secret
	}
	return err
}

// inStore runs f in a transaction, after checking that the database still holds the store that was
// opened.
func (s *database) inStore(ctx context.Context, mode mode, doing string, f func(context.Context, querier, *storeRow) error) error {
	return s.do(ctx, mode, doing, func(ctx context.Context, tx querier) error {
		if s.checkFile != nil {
			if err := s.checkFile(ctx, tx); err != nil {
				return err
			}
		}
		now, err := s.readRow(ctx, tx, mode)
		if err != nil {
			return err
		}
		if now.id != s.id && s.Shared() {
			return errors.New(store.AdviceReplaced)
		}
		if now.id != s.id {
			return errors.New("replaced by a different store: put the old one back, or restart roost to use the new one")
		}
		return f(ctx, tx, now)
	})
}

func (s *database) ID() core.StoreID { return s.id }
func (s *database) Secret() [32]byte { return s.secret }
func (s *database) Kind() string     { return s.kind }
func (s *database) Path() string     { return s.path }
func (s *database) Shared() bool     { return s.checkFile == nil }

func (s *database) Load(ctx context.Context) (*core.Edits, error) {
	var e *core.Edits
	err := s.inStore(ctx, read, "load edits", func(ctx context.Context, tx querier, now *storeRow) error {
		var records []store.Record
		err := s.each(ctx, tx, "SELECT kind, pool, name, value FROM roost_edits", func(rows *sql.Rows) error {
			var r store.Record
			err := rows.Scan(&r.Kind, &r.Pool, &r.Name, &r.Value)
			records = append(records, r)
			return err
		})
		if err == nil {
			e, err = store.Decode(s.name, now.rev, records)
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return e, nil
}

func (s *database) Save(ctx context.Context, prev, next *core.Edits) error {
	d, err := store.Diff(prev, next)
	if err != nil {
		return fmt.Errorf("%s: %w", s.name, err)
	}
	return s.inStore(ctx, write, "save a change", func(ctx context.Context, tx querier, now *storeRow) error {
		if now.rev != d.From {
			return d.Moved(s.name, now.rev)
		}
		if err := s.replace(ctx, tx, &d); err != nil {
			return err
		}
		return s.exec(ctx, tx, "UPDATE roost_store SET revision = ? WHERE one = 1", int64(d.To))
	})
}

const (
	// batch is the maximum number of rows that one statement, and so one round trip, names.
	batch = 50
	// batchBytes limits the total size of a batch's values, unless it has only one. MariaDB accepts
	// statements of up to 16 MiB.
	batchBytes = 1 << 20
)

// batchLen returns how many of the first values one statement inserts. It is at least one.
func batchLen[T any](values []T, size func(T) int) int {
	n := 1
	bytes := size(values[0])
	for ; n < min(len(values), batch); n++ {
		if bytes += size(values[n]); bytes > batchBytes {
			break
		}
	}
	return n
}

// replace deletes removed and changed records, and then inserts the new ones. The databases have no
// common upsert syntax.
func (s *database) replace(ctx context.Context, tx querier, d *store.Delta) error {
	gone := d.Gone
	for _, r := range d.New {
		gone = append(gone, r.Key)
	}
	for len(gone) > 0 {
		n := min(len(gone), batch)
		var args []any
		for _, k := range gone[:n] {
			args = append(args, k.Kind, string(k.Pool), k.Name)
		}
		err := s.exec(ctx, tx, "DELETE FROM roost_edits WHERE kind = ? AND pool = ? AND name = ?"+
			strings.Repeat(" OR kind = ? AND pool = ? AND name = ?", n-1), args...)
		if err != nil {
			return err
		}
		gone = gone[n:]
	}
	for next := d.New; len(next) > 0; {
		var args []any
		n := batchLen(next, func(r store.Record) int { return len(r.Value) })
		for _, r := range next[:n] {
			args = append(args, r.Kind, string(r.Pool), r.Name, r.Value)
		}
		err := s.exec(ctx, tx, "INSERT INTO roost_edits (kind, pool, name, value) VALUES (?, ?, ?, ?)"+strings.Repeat(", (?, ?, ?, ?)", n-1), args...)
		if err != nil {
			return err
		}
		next = next[n:]
	}
	return nil
}

func (s *database) Peek(ctx context.Context) (p store.Peek, err error) {
	var found store.Peek
	err = s.inStore(ctx, s.smallRead, "check for changes", func(_ context.Context, _ querier, now *storeRow) (err error) {
		found = store.Peek{Rev: now.rev, Term: now.lease.Term}
		if now.now < now.until {
			found.Leader = now.lease.Holder
		}
		found.Epoch, err = store.DecodeEpoch(s.name, now.epoch)
		return err
	})
	if err != nil {
		return p, err
	}
	return found, nil
}

// holderText returns the stored form of a lease holder, or "" if there is none.
func holderText(i core.Incarnation) string {
	if i == (core.Incarnation{}) {
		return ""
	}
	return hex.EncodeToString(i[:])
}
