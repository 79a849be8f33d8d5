package sqlstore

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
)

// hostTimeout is the connect timeout for each of several hosts, so that an unresponsive host leaves
// time to try the next.
const hostTimeout = 2 * time.Second

// host is one of a database's servers.
type host struct {
	writer driver.Connector // fails with errReadOnlyServer if the server is read-only
	any    driver.Connector
}

var errReadOnlyServer = errors.New("the server is read-only")

// hosts is a connector that finds the writable server, which changes after a failover. If no server
// is writable, it falls back on a read-only one.
type hosts struct {
	all []host

	mu        sync.Mutex
	preferred int // host to try first: the last that worked, or the one after a timeout
}

func (h *hosts) Driver() driver.Driver { return h.all[0].any.Driver() }

func (h *hosts) Connect(ctx context.Context) (driver.Conn, error) {
	h.mu.Lock()
	first := h.preferred
	h.mu.Unlock()
	var errs []error
	reader := -1
	for i := range h.all {
		at := (first + i) % len(h.all)
		conn, err := connect(ctx, h.all[at].writer)
		if err == nil {
			h.prefer(at)
			return conn, nil
		}
		if isReader(err) && reader < 0 {
			reader = at
		}
		errs = append(errs, err)
		if ctx.Err() != nil {
			h.prefer((at + 1) % len(h.all))
			return nil, errors.Join(errs...)
		}
	}
	if reader >= 0 {
		return connect(ctx, h.all[reader].any)
	}
	return nil, errors.Join(errs...)
}

func (h *hosts) prefer(at int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.preferred = at
}

func connect(ctx context.Context, c driver.Connector) (driver.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	return c.Connect(ctx)
}

func isReader(err error) bool {
	return errors.Is(err, errReadOnlyServer) || errors.Is(err, pgconn.ErrReadOnlyConnection)
}

// mysqlWriter connects to a MySQL or MariaDB server only if it is writable.
type mysqlWriter struct{ driver.Connector }

func (w mysqlWriter) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := w.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	readOnly, err := isReadOnly(ctx, conn)
	if err == nil && readOnly {
		err = errReadOnlyServer
	}
	if err != nil {
		conn.Close()
		return nil, err
	}
	return conn, nil
}

func isReadOnly(ctx context.Context, conn driver.Conn) (bool, error) {
	q, ok := conn.(driver.QueryerContext)
	if !ok {
		return false, fmt.Errorf("%T does not support queries", conn)
	}
	rows, err := q.QueryContext(ctx, "SELECT CAST(@@global.read_only AS CHAR) NOT IN ('0', 'OFF') OR @@global.innodb_read_only", nil)
	if err != nil {
		return false, err
	}
	defer rows.Close()
	answer := make([]driver.Value, 1)
	if err := rows.Next(answer); err != nil {
		return false, err
	}
	text, isText := answer[0].([]byte)
	readOnly := answer[0] != int64(0)
	if isText {
		readOnly = string(text) != "0"
	}
	if err := rows.Next(answer); err != io.EOF { // the connection is unusable until the rows are drained
		return false, errors.Join(errors.New("more than one row"), err)
	}
	return readOnly, nil
}
