package keymemory

import (
	"encoding/binary"
	"errors"
	"iter"
	"slices"
	"time"

	"roost/internal/core"
	"roost/internal/core/keymemory/keytable"
	"roost/internal/core/mono"
)

// Batch holds choices of one pool, for another balancer or for the next process.
type Batch struct {
	Pool core.PoolID
	// Seq numbers the updates that a balancer sends for a pool. In a response to a [Request], it is
	// the number of the last update that the response covers.
	Seq     uint64
	entries []byte
}

// Len returns the number of choices in b.
func (b Batch) Len() int { return len(b.entries) / keytable.EntrySize }

// Encode returns Seq and the length of the pool's name as varints, followed by the name and the
// entries. [keytable.EntrySize] describes an entry.
func (b Batch) Encode() []byte {
	out := binary.AppendUvarint(nil, b.Seq)
	out = binary.AppendUvarint(out, uint64(len(b.Pool)))
	return append(append(out, b.Pool...), b.entries...)
}

var errBatch = errors.New("decode remembered keys: invalid length")

// Decode decodes the result of [Batch.Encode]. The batch retains data.
func Decode(data []byte) (Batch, error) {
	seq, n := binary.Uvarint(data)
	if n <= 0 {
		return Batch{}, errBatch
	}
	data = data[n:]
	length, n := binary.Uvarint(data)
	if n <= 0 || length > uint64(len(data)-n) || (len(data)-n-int(length))%keytable.EntrySize != 0 {
		return Batch{}, errBatch
	}
	data = data[n:]
	return Batch{Pool: core.PoolID(data[:length]), Seq: seq, entries: data[length:]}, nil
}

// Split divides the choices of b into batches of at most 256 KiB.
func (b Batch) Split() (parts []Batch) {
	for entries := range slices.Chunk(b.entries, perPage*keytable.EntrySize) {
		parts = append(parts, Batch{Pool: b.Pool, entries: entries})
	}
	return parts
}

// Batches yields the choices of all keys, in batches of about 256 KiB.
func (m Memory) Batches(now mono.Time) iter.Seq[Batch] {
	return func(yield func(Batch) bool) {
		for cursor := uint64(0); ; {
			b := Batch{Pool: m.pool}
			b.entries, cursor = m.table.Page(m.life.Kept, cursor, perPage, now)
			if !yield(b) || cursor == 0 {
				return
			}
		}
	}
}

// Recent returns the choices of all keys that were seen within maxAge.
func (m Memory) Recent(maxAge time.Duration, now mono.Time) Batch {
	return Batch{Pool: m.pool, entries: m.table.Recent(min(maxAge, m.life.Kept), now)}
}

// Select returns the choices of the given keys.
func (m Memory) Select(keys []core.KeyHash, now mono.Time) Batch {
	b := Batch{Pool: m.pool}
	for _, k := range keys {
		b.entries = m.table.AppendKey(b.entries, uint64(k), m.life, now)
	}
	return b
}

// TakeUnsent returns the choices that have changed since the last call.
func (m Memory) TakeUnsent(now mono.Time) Batch {
	return Batch{Pool: m.pool, entries: m.table.TakeUnsent(now)}
}

// TakeUnsaved returns the choices that have changed since its own last call. Calls of TakeUnsent do not affect it.
func (m Memory) TakeUnsaved(now mono.Time) Batch {
	return Batch{Pool: m.pool, entries: m.table.TakeUnsaved(now)}
}

// Merge adds the choices of a batch that was made delay ago.
func (m Memory) Merge(b Batch, delay time.Duration, now mono.Time) {
	m.table.Merge(b.entries, delay, false, m.life, now)
}

// Adopt is like Merge, for choices that the other balancers have yet to get from this balancer.
func (m Memory) Adopt(b Batch, now mono.Time) { m.table.Merge(b.entries, 0, true, m.life, now) }
