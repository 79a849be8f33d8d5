package store

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"roost/internal/core"
)

// memory is the in-memory Store. It encodes records like the other stores, so that it rejects the
// same edits.
type memory struct {
	id     core.StoreID
	secret [32]byte

	mu       sync.Mutex // guards all below
	closed   bool
	rev      uint64
	edits    map[Key]string
	manifest *core.Manifest // nil if none was published
	tables   map[core.Digest][]byte
	lease    Lease // most recent lease; has no holder once released
	until    time.Time
	members  map[core.MemberID]seenMember
	keyring  Keyring
}

type seenMember struct {
	core.Member
	seen time.Time
}

const memoryName = "memory store"

// NewMemory returns a store that keeps its data in memory only.
func NewMemory() Store {
	m := &memory{edits: map[Key]string{}, tables: map[core.Digest][]byte{}, members: map[core.MemberID]seenMember{}}
	rand.Read(m.id[:])
	rand.Read(m.secret[:])
	return m
}

func (m *memory) ID() core.StoreID { return m.id }
func (m *memory) Kind() string     { return "memory" }
func (m *memory) Path() string     { return "" }
func (m *memory) Secret() [32]byte { return m.secret }
func (m *memory) Shared() bool     { return false }

func (m *memory) Load(ctx context.Context) (e *core.Edits, err error) {
	err = m.do(ctx, func() (err error) {
		var records []Record
		for k, v := range m.edits {
			records = append(records, Record{k, v})
		}
		e, err = Decode(memoryName, m.rev, records)
		return err
	})
	return e, err
}

func (m *memory) Save(ctx context.Context, prev, next *core.Edits) error {
	d, err := Diff(prev, next)
	if err != nil {
		return err
	}
	return m.do(ctx, func() error {
		if m.rev != d.From {
			return d.Moved(memoryName, m.rev)
		}
		for _, k := range d.Gone {
			delete(m.edits, k)
		}
		for _, r := range d.New {
			m.edits[r.Key] = r.Value
		}
		m.rev = d.To
		return nil
	})
}

func (m *memory) Peek(ctx context.Context) (p Peek, err error) {
	err = m.do(ctx, func() error {
		p = Peek{Rev: m.rev, Term: m.lease.Term}
		if m.manifest != nil {
			p.Epoch = m.manifest.Epoch
		}
		if time.Now().Before(m.until) {
			p.Leader = m.lease.Holder
		}
		return nil
	})
	return p, err
}

func (m *memory) Published(ctx context.Context, have func(core.Digest) bool) (now *core.Manifest, tables map[core.Digest][]byte, err error) {
	err = m.do(ctx, func() error {
		if m.manifest == nil {
			return nil
		}
		now = clone(m.manifest)
		tables = map[core.Digest][]byte{}
		for d, encoded := range m.tables {
			if !have(d) {
				tables[d] = bytes.Clone(encoded)
			}
		}
		return nil
	})
	return now, tables, err
}

func (m *memory) Publish(ctx context.Context, l Lease, next *core.Manifest, tables map[core.Digest][]byte) error {
	return m.do(ctx, func() error {
		p, err := Publishing(memoryName, m.lease, l, m.manifest, next, tables)
		if err != nil || p.Manifest == nil {
			return err
		}
		for _, d := range p.Gone {
			delete(m.tables, d)
		}
		for _, d := range p.New {
			m.tables[d] = bytes.Clone(tables[d])
		}
		m.manifest = clone(next)
		return nil
	})
}

func clone(m *core.Manifest) *core.Manifest {
	return &core.Manifest{Epoch: m.Epoch, Voters: slices.Clone(m.Voters), Unreachable: slices.Clone(m.Unreachable), Tables: maps.Clone(m.Tables)}
}

func (m *memory) AcquireLease(ctx context.Context, b LeaseRequest) (l Lease, err error) {
	if err := b.Check(memoryName); err != nil {
		return l, err
	}
	err = m.do(ctx, func() error {
		now := time.Now()
		if l, err = b.Grant(memoryName, m.lease, !now.Before(m.until)); err == nil {
			m.lease = l
			m.until = now.Add(b.TTL)
		}
		return err
	})
	return l, err
}

func (m *memory) Resign(ctx context.Context, l Lease) error {
	return m.do(ctx, func() error {
		if l == m.lease {
			m.lease.Holder = core.Incarnation{}
		}
		return nil
	})
}

func (m *memory) RegisterMember(ctx context.Context, self core.Member) (all []core.Member, err error) {
	if _, err := EncodeMember(self); err != nil {
		return nil, fmt.Errorf("%s: %w", memoryName, err)
	}
	err = m.do(ctx, func() error {
		now := time.Now()
		maps.DeleteFunc(m.members, func(_ core.MemberID, seen seenMember) bool { return now.Sub(seen.seen) >= MemberTTL })
		m.members[self.ID] = seenMember{self, now}
		for _, id := range slices.Sorted(maps.Keys(m.members)) {
			all = append(all, m.members[id].Member)
		}
		return nil
	})
	return all, err
}

func (m *memory) MergeKeyring(ctx context.Context, own Keyring) (merged Keyring, err error) {
	err = m.do(ctx, func() error {
		if own.Supersedes(m.keyring) {
			m.keyring = own
		}
		merged = m.keyring
		return nil
	})
	return merged, err
}

func (m *memory) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.closed = true
	return nil
}

func (m *memory) do(ctx context.Context, f func() error) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("%s: %w", memoryName, err)
	}
	if m.closed {
		return &Error{Unavailable, memoryName, errors.New("store is closed")}
	}
	return f()
}
