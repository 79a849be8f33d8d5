package sqlstore

import (
	"context"
	"database/sql"
	"encoding/hex"
	"errors"
	"fmt"

	"roost/internal/core"
	"roost/internal/store"
)

// applicationID is "Rost" in ASCII. It marks SQLite files as ours, and is the key of our advisory
// lock on servers. It must never change.
const applicationID = 0x526f7374

// schema returns the migration steps. A released step must never change. The schema version is the
// number of steps applied, and a database with a higher version than len(schema()) is rejected.
//
// Each step must be safe to resume after an interruption, and to run in two processes at once.
// MySQL commits each schema statement separately and has no cluster-wide lock: Galera's locks are
// local to each server, and Percona XtraDB Cluster rejects them.
func schema() [][]string {
	return [][]string{{
		`CREATE TABLE IF NOT EXISTS roost_edits (
			kind {name} NOT NULL,
			pool {name} NOT NULL,
			name {name} NOT NULL,
			value {text} NOT NULL,
			PRIMARY KEY (kind, pool, name)
		) {table}`,
		`CREATE TABLE IF NOT EXISTS roost_tables (
			digest {name} NOT NULL PRIMARY KEY,
			encoded {bytes} NOT NULL
		) {table}`,
		// Every write locks the single row of this table, and every change that other balancers
		// must see updates it. Databases that detect conflicts at commit time (Galera) detect them
		// on this row.
		`CREATE TABLE IF NOT EXISTS roost_store (
			one {int} NOT NULL PRIMARY KEY,
			version {int} NOT NULL,
			id {name} NOT NULL,
			secret {name} NOT NULL,
			revision {int} NOT NULL,
			epoch {text} NOT NULL,
			manifest {text} NOT NULL,
			holder {name} NOT NULL,
			term {int} NOT NULL,
			until {int} NOT NULL
		) {table}`,
		`CREATE TABLE IF NOT EXISTS roost_members (
			id {name} NOT NULL PRIMARY KEY,
			value {text} NOT NULL,
			seen {int} NOT NULL
		) {table}`,
	}}
}

// migrate applies the missing steps. It is atomic except in MySQL. A new store gets the identity as.
func (d *dialect) migrate(ctx context.Context, tx querier, steps [][]string, as store.Identity) error {
	return d.changeSchema(ctx, tx, func() error {
		if err := d.runAll(ctx, tx, steps[0]); err != nil { // no-op if already applied
			return err
		}
		version, err := d.version(ctx, tx)
		if errors.Is(err, sql.ErrNoRows) {
			if err = d.createStore(ctx, tx, as); err == nil {
				version, err = d.version(ctx, tx)
			}
		}
		for ; err == nil && version < len(steps); version++ {
			if err = d.runAll(ctx, tx, steps[version]); err == nil {
				err = d.exec(ctx, tx, "UPDATE roost_store SET version = ?", version+1)
			}
		}
		return err
	})
}

func (d *dialect) runAll(ctx context.Context, tx querier, statements []string) error {
	for _, s := range statements {
		if _, err := tx.ExecContext(ctx, d.types.Replace(s)); err != nil {
			return err
		}
	}
	return nil
}

// version returns the store's schema version, or sql.ErrNoRows if there is no store yet.
func (d *dialect) version(ctx context.Context, tx querier) (v int, err error) {
	err = tx.QueryRowContext(ctx, "SELECT version FROM roost_store WHERE one = 1").Scan(&v)
	return v, err
}

// createStore initializes a new store in empty tables. If several processes race, the row's primary
// key lets only one succeed.
func (d *dialect) createStore(ctx context.Context, tx querier, as store.Identity) error {
	for _, table := range []string{"roost_edits", "roost_tables"} {
		var rows int
		if err := tx.QueryRowContext(ctx, "SELECT count(*) FROM "+table).Scan(&rows); err != nil {
			return err
		}
		if rows > 0 {
			if _, err := d.version(ctx, tx); !errors.Is(err, sql.ErrNoRows) {
				return err // another process created the store and has saved data
			}
			return &store.Error{Kind: store.Corrupt, Err: fmt.Errorf("%s has rows, but roost_store, which identifies the store, is empty", table)}
		}
	}
	return d.exec(ctx, tx, "INSERT INTO roost_store (one, version, id, secret, revision, epoch, manifest, holder, term, until)"+
		" VALUES (1, 1, ?, ?, 0, '', '', '', 0, 0)"+d.ifMissing("one"), hex.EncodeToString(as.ID[:]), hex.EncodeToString(as.Secret[:]))
}

// storeRow is the row of roost_store.
type storeRow struct {
	id     core.StoreID
	secret [32]byte
	rev    uint64
	epoch  string // encoded; "" if nothing was published
	lease  store.Lease
	until  int64 // lease expiry in Unix milliseconds
	now    int64
}

// readRow reads the row of roost_store, except for the manifest, and locks it if mode is write. It
// fails if the store has a different schema version.
func (d *dialect) readRow(ctx context.Context, tx querier, mode mode) (*storeRow, error) {
	lock := ""
	if mode == write {
		lock = d.lock
	}
	var s storeRow
	found := 0
	err := d.each(ctx, tx, "SELECT version, id, secret, revision, epoch, holder, term, until, "+d.now+
		" FROM roost_store WHERE one = 1"+lock, func(rows *sql.Rows) error {
		var version, rev, term int64
		var id, secret, holder string
		if err := rows.Scan(&version, &id, &secret, &rev, &s.epoch, &holder, &term, &s.until, &s.now); err != nil {
			return err
		}
		switch {
		case version > int64(len(schema())):
			return &store.Error{Kind: store.Newer, Err: fmt.Errorf("schema is version %d, but this binary supports %d", version, len(schema()))}
		case version < int64(len(schema())):
			return &store.Error{Kind: store.Unavailable, Err: errOlder}
		case rev < 0 || term < 0:
			return fmt.Errorf("invalid revision %d or term %d", rev, term)
		}
		s.rev = uint64(rev)
		s.lease.Term = uint64(term)
		found++
		err := errors.Join(unhex(s.id[:], id), unhex(s.secret[:], secret))
		if holder != "" {
			err = errors.Join(err, unhex(s.lease.Holder[:], holder))
		}
		return err
	})
	if err == nil && found != 1 {
		err = &store.Error{Kind: store.Corrupt, Err: errNoStore}
	}
	return &s, err
}

func unhex(into []byte, text string) error {
	if len(text) != 2*len(into) {
		return fmt.Errorf("%d hexadecimal digits, want %d", len(text), 2*len(into))
	}
	_, err := hex.Decode(into, []byte(text))
	return err
}
