package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"roost/internal/core"
	"roost/internal/store"
)

// LbNodes accesses lb_nodes, fnlb's table of nodes. The database may be shared with other balancers
// and with fn's own tables. The methods are safe for concurrent use, and return errors of type
// *store.Error.
type LbNodes struct {
	*pool
}

// OpenLbNodes opens the database named by fnlb's -db flag, creating the file, its directories and
// the table if necessary. text is sqlite3:///absolute/path for a file, sqlite3://:memory: for an
// in-memory table, or a server URL as for [Open]. As in fnlb, a file URL is not unescaped. Its
// query parameters are ignored.
func OpenLbNodes(ctx context.Context, text string) (*LbNodes, error) {
	var l *LbNodes
	driver, path, _ := strings.Cut(text, "://")
	switch driver {
	case "sqlite3":
		path, err := filePath(path)
		if err != nil {
			return nil, fmt.Errorf("open lb_nodes: %w: use sqlite3://:memory: or sqlite3:///path/of/a/file", err)
		}
		name := "lb_nodes in " + path
		if path == "" {
			name = "lb_nodes in :memory:"
		} else if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			return nil, (&pool{name: name}).storeError(ctx, "open", err)
		}
		l = &LbNodes{newFilePool(name, path, url.Values{})}
		if path == "" { // an in-memory database lives in its single connection
			l.db.SetMaxOpenConns(1)
			l.db.SetMaxIdleConns(1)
		}
	case "postgres", "postgresql", "pgx", "mysql":
		p, err := newServerPool("lb_nodes in", text)
		if err != nil {
			return nil, fmt.Errorf("open lb_nodes: %w", err)
		}
		l = &LbNodes{p}
	case "oci8", "ora", "goracle":
		return nil, fmt.Errorf("open lb_nodes: driver %s is not in this build: use sqlite3, postgres or mysql", driver)
	default:
		return nil, errors.New("invalid db driver, refer to the code") // same message as fnlb
	}
	if err := l.createTable(ctx); err != nil {
		l.db.Close()
		return nil, err
	}
	return l, nil
}

// createTable creates lb_nodes only if it is missing, because the user may lack the privilege to
// create tables.
func (l *LbNodes) createTable(ctx context.Context) error {
	err := l.do(ctx, read, "open", func(ctx context.Context, tx querier) error {
		return l.each(ctx, tx, "SELECT address FROM lb_nodes WHERE 1 = 0", func(*sql.Rows) error { return nil })
	})
	if !errors.Is(err, store.Corrupt) { // a missing table is classified as Corrupt
		return err
	}
	return l.do(ctx, write, "open", func(ctx context.Context, tx querier) error {
		return l.changeSchema(ctx, tx, func() error {
			return l.exec(ctx, tx, "CREATE TABLE IF NOT EXISTS lb_nodes (address "+l.addressType+" NOT NULL PRIMARY KEY)"+l.tableOptions)
		})
	})
}

// List returns the addresses in sorted order. It fails if there are more than core.MaxNodes.
func (l *LbNodes) List(ctx context.Context) ([]string, error) {
	var addresses []string
	err := l.do(ctx, l.smallRead, "list nodes", func(ctx context.Context, tx querier) error {
		addresses = []string{}
		return l.each(ctx, tx, "SELECT DISTINCT address FROM lb_nodes", func(rows *sql.Rows) error {
			var address string
			err := rows.Scan(&address)
			if addresses = append(addresses, address); len(addresses) > core.MaxNodes {
				return &store.Error{Kind: store.Unavailable, Err: fmt.Errorf("table has more than %d nodes", core.MaxNodes)}
			}
			return err
		})
	})
	if err != nil {
		return nil, err
	}
	slices.Sort(addresses) // databases differ in collation
	return addresses, nil
}

// Add adds an address. Adding an existing address is not an error.
func (l *LbNodes) Add(ctx context.Context, address string) error {
	return l.change(ctx, "add node", "INSERT INTO lb_nodes (address) VALUES (?)"+l.ifMissing("address"), address)
}

// Remove removes an address. Removing a missing address is not an error.
func (l *LbNodes) Remove(ctx context.Context, address string) error {
	return l.change(ctx, "remove node", "DELETE FROM lb_nodes WHERE address = ?", address)
}

func (l *LbNodes) change(ctx context.Context, doing, statement string, args ...any) error {
	return l.do(ctx, write, doing, func(ctx context.Context, tx querier) error { return l.exec(ctx, tx, statement, args...) })
}
