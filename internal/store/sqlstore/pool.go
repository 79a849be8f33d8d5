package sqlstore

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"roost/internal/store"
)

const (
	// lockWait is how long a call waits for locks held by other processes. Normal transactions are
	// shorter, including those of a command-line tool that inspects the file.
	lockWait = 2 * time.Second
	// lockPoll is the maximum backoff between attempts to take a lock.
	lockPoll = 50 * time.Millisecond
	// idleTransaction is how long a server waits for a transaction's next statement before it
	// releases the locks. A balancer suspended in mid-transaction must not prevent the others from
	// leading.
	idleTransaction = 5 * time.Second
)

// mode is the access mode of a transaction.
type mode uint8

const (
	read   mode = iota
	write       // exclusive; waits for no further locks once it has begun
	single      // a single read statement, without the cost of a transaction
)

// querier is a transaction, or the database itself in mode single.
type querier interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
	QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error)
	QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row
}

// pool runs transactions on a database, at most cap(slots) at a time.
type pool struct {
	*dialect
	name string // for errors
	path string // path of the SQLite file; "" if there is none
	db   *sql.DB
	wait time.Duration // how long to wait for locks

	multiHost bool // there are several servers, and the writable one may change

	slots   chan struct{} // semaphore with one value per call in progress
	closing sync.Mutex    // held while Close acquires all slots
	closed  bool          // read while holding a slot, written while holding all
}

// do calls run in a transaction, and retries for up to p.wait while other processes hold locks. It
// returns as soon as ctx is done, even if a disk or server hangs. The transaction then finishes in
// the background and holds its slot until it does. The caller may therefore read variables that run
// writes only if do returns nil.
func (p *pool) do(ctx context.Context, mode mode, doing string, run func(context.Context, querier) error) error {
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		return p.storeError(ctx, doing, ctx.Err())
	}
	if p.closed {
		<-p.slots
		return p.storeError(ctx, doing, errors.New("store is closed"))
	}
	done := make(chan error, 1)
	go func() { // Close waits for this goroutine
		err := p.retryLocked(ctx, mode, run)
		<-p.slots
		done <- err
	}()
	select {
	case err := <-done:
		return p.storeError(ctx, doing, err)
	case <-ctx.Done():
		return p.storeError(ctx, doing, ctx.Err())
	}
}

// retryLocked runs a transaction, and retries it on lock conflicts. SQLite's own busy_timeout
// cannot be canceled by a context, and some servers require the client to retry a conflicting
// transaction.
func (p *pool) retryLocked(ctx context.Context, mode mode, run func(context.Context, querier) error) error {
	end := time.NewTimer(p.wait)
	defer end.Stop()
	fresh := false
	for pause := time.Millisecond; ; pause = min(2*pause, lockPoll) {
		began, err := p.runOnce(ctx, mode, run)
		if !fresh && !began && isConnectionError(err) && ctx.Err() == nil {
			// The server restarted since the connection was last used. Nothing has been written
			// yet, so retry once.
			fresh = true
			continue
		}
		if p.multiHost && (kindOf(err) == store.ReadOnly || ctx.Err() != nil) {
			p.reconnect()
			if !fresh && ctx.Err() == nil {
				fresh = true
				continue
			}
		}
		if kindOf(err) != store.Locked {
			return err
		}
		again := time.NewTimer(pause)
		select {
		case <-again.C:
			continue
		case <-end.C:
		case <-ctx.Done():
		}
		again.Stop()
		return err
	}
}

// reconnect makes later transactions search for the writable server again.
func (p *pool) reconnect() {
	p.db.SetMaxIdleConns(-1) // closes idle connections
	p.db.SetMaxIdleConns(maxConns)
}

// runOnce runs one transaction. began reports whether it may have changed any data.
func (p *pool) runOnce(ctx context.Context, mode mode, run func(context.Context, querier) error) (began bool, err error) {
	if mode == single {
		return false, run(ctx, p.db)
	}
	o := &sql.TxOptions{ReadOnly: mode == read}
	// On a server, a read needs a consistent snapshot. A write starts by taking a lock, so that it
	// sees the latest data.
	if p.lock != "" {
		o.Isolation = sql.LevelReadCommitted
		if mode == read || p.beginWrite == "" {
			o.Isolation = sql.LevelRepeatableRead
		}
	}
	tx, err := p.db.BeginTx(p.transactionContext(ctx), o)
	if err != nil {
		return false, err
	}
	defer tx.Rollback() // does nothing after a commit
	if mode == write && p.beginWrite != "" {
		if _, err := tx.ExecContext(ctx, p.beginWrite); err != nil {
			return false, err
		}
	}
	if err := run(ctx, tx); err != nil || mode == read {
		return mode == write, err
	}
	if err := ctx.Err(); err != nil {
		return true, err
	}
	return true, tx.Commit()
}

// transactionContext returns the context with which a call begins its transaction. When that context
// ends, database/sql rolls back in a goroutine that cannot be waited for, and the next call would find
// a SQLite file still locked. A file's transaction therefore ends only in runOnce; its statements can
// still be canceled. A server needs the cancellation, because its connection may hang forever.
func (p *pool) transactionContext(ctx context.Context) context.Context {
	if p.path == "" {
		return ctx
	}
	return context.WithoutCancel(ctx)
}

// Close waits for calls in progress and closes the database.
func (p *pool) Close() error {
	p.closing.Lock()
	defer p.closing.Unlock()
	for range cap(p.slots) {
		p.slots <- struct{}{}
	}
	p.closed = true
	for range cap(p.slots) {
		<-p.slots
	}
	return p.db.Close()
}

// each calls scan for every row of a query. A plain error from scan is reported as Corrupt.
func (d *dialect) each(ctx context.Context, tx querier, query string, scan func(*sql.Rows) error, args ...any) error {
	rows, err := tx.QueryContext(ctx, d.bind(query), args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		err := scan(rows)
		if _, known := errors.AsType[*store.Error](err); err != nil && !known {
			err = &store.Error{Kind: store.Corrupt, Err: err}
		}
		if err != nil {
			return err
		}
	}
	return rows.Err()
}

// oneLine flattens an error message to one line for the log. Some drivers return multi-line lists.
type oneLine struct{ error }

func (e oneLine) Error() string { return strings.Join(strings.Fields(e.error.Error()), " ") }
func (e oneLine) Unwrap() error { return e.error }

// storeError converts err to a [store.Error], or wraps the context's error if ctx is done.
func (p *pool) storeError(ctx context.Context, doing string, err error) error {
	if err == nil {
		return nil
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%s: %s: %w", p.name, doing, ctx.Err())
	}
	e := &store.Error{Kind: kindOf(err), Store: p.name, Err: err}
	if known, ok := errors.AsType[*store.Error](err); ok {
		e.Err = known.Err
	} else if text := advice(err, p.path); text != "" {
		e.Err = fmt.Errorf("%w (%w)", store.Remedy(text), oneLine{err})
	}
	e.Err = fmt.Errorf("%s: %w", doing, e.Err)
	if isTransient(err) {
		e.Err = store.Transient(e.Err)
	}
	return e
}
