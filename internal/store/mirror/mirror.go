// Package mirror keeps a copy of a shared store on local disk, so that a balancer can start while
// the store is unreachable.
//
// Reads are served from the copy only until the store has been reached once. Writes always need the
// store, and never go to the copy alone.
//
// The copy dates from the last time this balancer ran, so it may be stale. Peers can supply newer
// state through gossip.
//
// If the database at the same address has lost the store, the copy recreates it with its identity.
// Balancers that are still running then treat it as a restored backup.
package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
	"roost/internal/machine/atomicfile"
	"roost/internal/store"
)

// connectTimeout is how long startup waits for the store if there is a copy to fall back on.
const connectTimeout = 3 * time.Second

// newAddressTimeout is how long an upgrade waits for the store at a changed address.
const newAddressTimeout = 10 * time.Second

var errOtherStore = errors.New("replaced by a different store")

// OpenFunc opens the store. If there is none, it creates one with the given identity.
type OpenFunc func(context.Context, store.Identity) (store.Store, error)

// Options configures a Mirror.
type Options struct {
	Log     *slog.Logger
	Unsaved *atomicfile.Backlog // keeps the copy while it cannot be written; may be nil
	// Replacing is set if another process is serving, possibly with another address. A new address must then work.
	Replacing bool
}

// Open opens the store at address by calling open, and keeps a copy of the data read from it in file. If the
// store is unreachable and a copy exists, Open falls back on the copy, and each later call tries to
// open the store again.
func Open(ctx context.Context, file, address string, open OpenFunc, o Options) (m *Mirror, err error) {
	m = &Mirror{address: addressDigest(address), open: open, log: o.Log}
	m.file = stateFile(file)
	m.file.Backlog = o.Unsaved
	m.file.Log = o.Log
	m.file.LoadFailed = "the copy of the store cannot be used"
	m.file.SaveFailed = "the copy of the store cannot be written"
	old := readCopy(m.file)
	if old == nil {
		m.store, err = open(ctx, store.NewIdentity())
		if err != nil {
			return nil, err
		}
		m.copy = newCopy(m.store)
		return m, nil
	}
	m.copy = *old
	if o.Replacing && old.Address != "" && old.Address != m.address {
		if err := m.checkAddress(ctx); err != nil {
			m.Close()
			return nil, fmt.Errorf("the URL of the store has changed, and the new one does not work: %w", err)
		}
	}
	short, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if _, err := m.connect(short); err != nil {
		if store.KindOf(err) != store.Unavailable || errors.Is(err, errOtherStore) {
			return nil, err // the store is reachable but needs an operator's attention
		}
		m.log.Error("the store cannot be reached; starting from the local copy and refusing changes until the store is back", "copied", old.At, "error", err)
	}
	return m, nil
}

func (m *Mirror) checkAddress(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, newAddressTimeout)
	defer cancel()
	return store.CheckWrite(ctx, m)
}

// HasCopy reports whether file holds a copy that Open can fall back on.
func HasCopy(file string) bool {
	return readCopy(stateFile(file)) != nil
}

func stateFile(path string) *atomicfile.State {
	return &atomicfile.State{Dir: filepath.Dir(path), Name: filepath.Base(path)}
}

// Mirror is a store with a copy on disk.
type Mirror struct {
	file    *atomicfile.State
	address string // digest of the store's address
	open    OpenFunc
	log     *slog.Logger
	started atomic.Bool // Published has been called

	mu     sync.Mutex  // guards the fields below; held while opening the store
	store  store.Store // nil until the store has been reached
	copy   storeCopy
	closed bool
}

// connect returns the store, opening it first if necessary.
func (m *Mirror) connect(ctx context.Context) (store.Store, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.store != nil || m.closed {
		if m.closed {
			return nil, &store.Error{Kind: store.Unavailable, Store: m.copy.Kind + " store", Err: errors.New("store is closed")}
		}
		return m.store, nil
	}
	// At another address the old store may still exist, and two stores must not share an ID.
	as := store.NewIdentity()
	if m.copy.Address == m.address {
		as = store.Identity{ID: m.copy.ID, Secret: m.copy.Secret}
	}
	s, err := m.open(ctx, as)
	if err != nil {
		return nil, err
	}
	if s.ID() != m.copy.ID {
		s.Close()
		return nil, &store.Error{Kind: store.Unavailable, Store: s.Kind() + " store",
			Err: fmt.Errorf("%w: put the old one back, or remove %s to use the new one", errOtherStore, m.file.Path())}
	}
	if err := m.refill(ctx, s); err != nil {
		s.Close()
		return nil, err
	}
	m.store = s
	return s, nil
}

// refill writes the copy's edits and tables to a store that has none, before Load could replace
// them with the empty ones. Balancers with later state write that afterwards. The caller holds mu.
func (m *Mirror) refill(ctx context.Context, s store.Store) error {
	now, err := s.Peek(ctx)
	if err != nil {
		return err
	}
	c := &m.copy
	lostEdits := now.Rev == 0 && c.Rev > 0
	lostTables := now.Term == 0 && now.Epoch == (core.Epoch{}) && c.Manifest != nil
	if !lostEdits && !lostTables {
		return nil
	}
	m.log.Error("the store has lost its data; writing the local copy back", "copied", c.At, "revision", c.Rev)
	if lostEdits {
		edits, err := store.Decode(m.file.Path(), c.Rev, c.Edits)
		if err == nil {
			err = s.Save(ctx, nil, edits)
		}
		if err != nil && !errors.Is(err, store.Conflict) { // on a conflict, another balancer was faster
			return err
		}
	}
	if lostTables {
		if err := s.Publish(ctx, store.Lease{}, c.Manifest, c.Tables); !errors.Is(err, store.Conflict) && !errors.Is(err, store.Fenced) {
			return err
		}
	}
	return nil
}

func (m *Mirror) ID() core.StoreID { return m.copy.ID }
func (m *Mirror) Secret() [32]byte { return m.copy.Secret }
func (m *Mirror) Kind() string     { return m.copy.Kind }
func (m *Mirror) Path() string     { return "" }
func (m *Mirror) Shared() bool     { return true }

// offlineCopy returns the copy, and reports whether it must be used because the store has not been
// reached yet.
func (m *Mirror) offlineCopy() (storeCopy, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.copy, m.store == nil && !m.closed
}

func (m *Mirror) Load(ctx context.Context) (*core.Edits, error) {
	s, err := m.connect(ctx)
	if err != nil {
		if c, offline := m.offlineCopy(); offline && store.KindOf(err) == store.Unavailable {
			return store.Decode(m.file.Path(), c.Rev, c.Edits)
		}
		return nil, err
	}
	e, err := s.Load(ctx)
	if err == nil {
		m.RememberEdits(e)
	}
	return e, err
}

func (m *Mirror) Save(ctx context.Context, prev, next *core.Edits) error {
	s, err := m.connect(ctx)
	if err != nil {
		return err
	}
	if err := s.Save(ctx, prev, next); err != nil {
		return err
	}
	m.RememberEdits(next)
	return nil
}

// RememberEdits saves a revision of the store's edits in the copy, wherever it came from.
func (m *Mirror) RememberEdits(e *core.Edits) {
	if records, err := store.Encode(e); err == nil {
		m.updateCopy(func(c *storeCopy) {
			c.Rev = e.Rev
			c.Edits = records
		})
	}
}

func (m *Mirror) Peek(ctx context.Context) (store.Peek, error) {
	s, err := m.connect(ctx)
	if err != nil {
		return store.Peek{}, err
	}
	return s.Peek(ctx)
}

// Published returns the store's tables. The first call returns those of the copy if they are newer.
func (m *Mirror) Published(ctx context.Context, have func(core.Digest) bool) (*core.Manifest, map[core.Digest][]byte, error) {
	isFirst := !m.started.Swap(true)
	s, err := m.connect(ctx)
	if c, offline := m.offlineCopy(); err != nil && offline && store.KindOf(err) == store.Unavailable {
		return c.Manifest, c.tablesWithout(have), nil
	}
	if err != nil {
		return nil, nil, err
	}
	stored, tables, err := s.Published(ctx, have)
	c, _ := m.offlineCopy()
	if isFirst && err == nil && c.isAheadOf(stored) { // the previous process has made or fetched tables during an outage
		return c.Manifest, c.tablesWithout(have), nil
	}
	return stored, tables, err
}

func (m *Mirror) Publish(ctx context.Context, l store.Lease, manifest *core.Manifest, tables map[core.Digest][]byte) error {
	s, err := m.connect(ctx)
	if err != nil {
		return err
	}
	return s.Publish(ctx, l, manifest, tables)
}

// Remember saves this balancer's current manifest and tables in the copy, wherever they came from.
// The tables callback returns the tables that the copy lacks.
func (m *Mirror) Remember(manifest *core.Manifest, tables func(has func(core.Digest) bool) map[core.Digest][]byte) {
	m.updateCopy(func(c *storeCopy) {
		fresh := tables(func(d core.Digest) bool { return c.Tables[d] != nil })
		all := map[core.Digest][]byte{}
		for _, d := range manifest.Tables {
			all[d] = fresh[d]
			if all[d] == nil {
				all[d] = c.Tables[d]
			}
			if all[d] == nil {
				return // the tables changed meanwhile; another call will follow
			}
		}
		c.Manifest = manifest
		c.Tables = all
	})
}

func (m *Mirror) AcquireLease(ctx context.Context, b store.LeaseRequest) (store.Lease, error) {
	s, err := m.connect(ctx)
	if err != nil {
		return store.Lease{}, err
	}
	return s.AcquireLease(ctx, b)
}

func (m *Mirror) Resign(ctx context.Context, l store.Lease) error {
	s, err := m.connect(ctx)
	if err != nil {
		return err
	}
	return s.Resign(ctx, l)
}

func (m *Mirror) RegisterMember(ctx context.Context, self core.Member) ([]core.Member, error) {
	s, err := m.connect(ctx)
	if err != nil {
		return nil, err
	}
	return s.RegisterMember(ctx, self)
}

func (m *Mirror) MergeKeyring(ctx context.Context, own store.Keyring) (store.Keyring, error) {
	s, err := m.connect(ctx)
	if err != nil {
		return store.Keyring{}, err
	}
	return s.MergeKeyring(ctx, own)
}

func (m *Mirror) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	if m.store == nil {
		return nil
	}
	return m.store.Close()
}

// updateCopy applies change to the copy, and writes the file if the contents changed. A write error
// is only logged; the next start then depends on the store.
func (m *Mirror) updateCopy(change func(*storeCopy)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before := m.copy
	change(&m.copy)
	if m.store != nil {
		m.copy.Address = m.address
	}
	if !m.copy.differs(&before) {
		return
	}
	m.copy.At = time.Now()
	m.file.Report(m.copy.write(m.file))
}
