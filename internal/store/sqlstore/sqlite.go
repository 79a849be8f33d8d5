package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"roost/internal/machine/atomicfile"
	"roost/internal/store"
)

// newFilePool returns a pool for a SQLite file. It runs one call at a time, each on a new
// connection.
func newFilePool(name, path string, options url.Values) *pool {
	dsn := url.URL{Scheme: "file", Path: path}
	if path == "" {
		dsn = url.URL{Scheme: "file", Opaque: ":memory:"}
	}
	options.Set("_txlock", "exclusive") // except for read-only transactions
	options.Set("_error_rc", "true")    // keeps unrelated messages out of errors
	dsn.RawQuery = options.Encode()
	db, err := sql.Open("sqlite", dsn.String())
	if err != nil {
		panic(err) // the driver is not registered
	}
	db.SetMaxIdleConns(-1)
	return &pool{dialect: sqliteDialect(), name: name, path: path, db: db, wait: lockWait, slots: make(chan struct{}, 1)}
}

// filePath parses the text after sqlite3:// as fnlb does, with no unescaping and no parameters. It
// returns "" for :memory:.
func filePath(path string) (string, error) {
	path, _, _ = strings.Cut(path, "?")
	if path == ":memory:" {
		return "", nil
	}
	if !filepath.IsAbs(path) {
		return "", fmt.Errorf("%q is not an absolute path", path)
	}
	return path, nil
}

// openFile opens a SQLite store. It creates a missing file, readable only by its owner, along with
// its parent directories. It checks the whole file, so any corruption that SQLite can detect is
// reported here.
func openFile(ctx context.Context, path string) (store.Store, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, &store.Error{Kind: store.Unavailable, Store: "store", Err: err}
	}
	s := newFileStore(path)
	if err := s.open(ctx); err != nil {
		s.db.Close() // no call is in progress, so do not wait for a hung disk
		return nil, err
	}
	return s, nil
}

func newFileStore(path string, pragmas ...string) *database {
	synchronous := "synchronous(EXTRA)" // with FULL, a power loss may undo the last transaction
	if !atomicfile.CanSyncDir(filepath.Dir(path)) {
		synchronous = "synchronous(FULL)" // EXTRA adds only that flush, whose error would fail each transaction
	}
	s := &database{pool: newFilePool("store "+path, path, url.Values{
		"mode": {"rw"}, // only the create method may create the file
		"_pragma": append(pragmas,
			"journal_mode(DELETE)", // a WAL file could not be opened on a full disk
			synchronous),
	})}
	s.checkFile = s.checkIntact
	return s
}

func (s *database) open(ctx context.Context) error {
	if _, err := os.Stat(s.path); errors.Is(err, fs.ErrNotExist) {
		if err := s.create(ctx); err != nil {
			return s.storeError(ctx, "create", err)
		}
	}
	err := s.do(ctx, read, "check integrity", func(ctx context.Context, tx querier) error {
		if err := s.checkIntact(ctx, tx); err != nil {
			return err
		}
		err := s.each(ctx, tx, "PRAGMA quick_check(1)", func(rows *sql.Rows) error {
			var found string
			if err := rows.Scan(&found); err != nil || found == "ok" {
				return err
			}
			return errors.New(strings.ReplaceAll(found, "\n", ": "))
		})
		if err != nil {
			return err
		}
		return s.identify(ctx, tx)
	})
	if errors.Is(err, errOlder) {
		err = s.do(ctx, write, "migrate schema", func(ctx context.Context, tx querier) error {
			if err := s.migrate(ctx, tx, schema(), store.NewIdentity()); err != nil {
				return err
			}
			return s.identify(ctx, tx)
		})
	}
	return err
}

// create builds the database under a temporary name, so that the real file never appears empty. An
// empty file therefore always means truncation.
func (s *database) create(ctx context.Context) error {
	dir, name := filepath.Split(s.path)
	if err := atomicfile.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, name+".new-*") // mode 0600, which SQLite also gives the journal
	if err != nil {
		return err
	}
	f.Close()
	defer os.Remove(f.Name())
	tmp := newFileStore(f.Name())
	defer tmp.db.Close()
	err = tmp.do(ctx, write, "create schema", func(ctx context.Context, tx querier) error {
		if err := tmp.exec(ctx, tx, fmt.Sprintf("PRAGMA application_id = %d", applicationID)); err != nil {
			return err
		}
		return tmp.migrate(ctx, tx, schema(), store.NewIdentity())
	})
	if err != nil {
		return err
	}
	err = os.Link(f.Name(), s.path) // unlike a rename, never replaces a file
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil // another process has won the race, and its file is just as good
	case err != nil: // a file system without hard links
		if err := os.Rename(f.Name(), s.path); err != nil {
			return err
		}
	}
	return atomicfile.SyncDir(filepath.Dir(s.path))
}

// checkIntact returns an error if the file is truncated or is not a Roost database.
func (s *database) checkIntact(ctx context.Context, tx querier) error {
	var app, pages, pageSize int64
	for pragma, v := range map[string]*int64{"application_id": &app, "page_count": &pages, "page_size": &pageSize} {
		if err := tx.QueryRowContext(ctx, "PRAGMA "+pragma).Scan(v); err != nil {
			return err
		}
	}
	info, err := os.Stat(s.path) // we hold a lock by now, so no process is writing
	if err != nil {
		return err
	}
	switch {
	case pages == 0:
		err = errors.New("the file is empty")
	case info.Size()%pageSize != 0: // SQLite would pad a partial last page with zeros
		err = errors.New("the file is truncated")
	case app != applicationID:
		err = errors.New("the database belongs to another program")
	default:
		return nil
	}
	return &store.Error{Kind: store.Corrupt, Err: err}
}
