package choices

import (
	"encoding/binary"
	"errors"
	"time"

	"roost/internal/core"
	"roost/internal/core/choicetable"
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
func (b Batch) Len() int { return len(b.entries) / choicetable.EntrySize }

// Encode returns the batch as bytes.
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
	if n <= 0 || length > uint64(len(data)-n) || (len(data)-n-int(length))%choicetable.EntrySize != 0 {
		return Batch{}, errBatch
	}
	data = data[n:]
	return Batch{Pool: core.PoolID(data[:length]), Seq: seq, entries: data[length:]}, nil
}

// Recent returns the choices of all keys that were seen within maxAge.
func (m Memory) Recent(maxAge time.Duration, now int64) Batch {
	return Batch{Pool: m.pool.ID, entries: m.table.Recent(min(maxAge, m.lifetime), now)}
}

// Merge adds the choices of a batch that was made delay ago.
func (m Memory) Merge(b Batch, delay time.Duration, now int64) {
	m.table.Merge(b.entries, delay, m.lifetime, now)
}
