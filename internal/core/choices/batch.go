package choices

import (
	"encoding/binary"
	"errors"
	"math/bits"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

// Batch holds choices of one pool, for another balancer or for the next process.
type Batch struct {
	Pool core.PoolID
	// Seq numbers the updates that a balancer sends for a pool. In a response to a [Request], it is
	// the number of the last update that the response covers.
	Seq     uint64
	entries []byte
}

// An encoded entry has the key's bucket (2 bytes), the entry's first word (8), its age in ticks (4)
// and the body size in KiB (2). An age, unlike a time, does not depend on equal clocks.
const entrySize = 16

// Len returns the number of choices in b.
func (b Batch) Len() int { return len(b.entries) / entrySize }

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
	if n <= 0 || length > uint64(len(data)-n) || (len(data)-n-int(length))%entrySize != 0 {
		return Batch{}, errBatch
	}
	data = data[n:]
	return Batch{Pool: core.PoolID(data[:length]), Seq: seq, entries: data[length:]}, nil
}

func appendEntry(out []byte, bucket int, entry []atomic.Uint64, now tick) []byte {
	s := state(entry[1].Load())
	out = binary.BigEndian.AppendUint16(out, uint16(bucket))
	out = binary.BigEndian.AppendUint64(out, entry[0].Load())
	out = binary.BigEndian.AppendUint32(out, uint32(s.at().age(now)>>tickBits))
	return binary.BigEndian.AppendUint16(out, s.size())
}

// Recent returns the choices of all keys that were seen within maxAge.
func (m Memory) Recent(maxAge time.Duration, now int64) Batch {
	b, at := Batch{Pool: m.pool.ID}, tickOf(now)
	for i := 0; i < m.buckets*bucketWords; i += 2 {
		if i%bucketWords != 0 && state(m.words[i+1].Load()).at().age(at) < min(maxAge, m.lifetime) {
			b.entries = appendEntry(b.entries, i/bucketWords, m.words[i:i+2], at)
		}
	}
	return b
}

// takeUnsent returns the encoded entries that Put has changed since the last call.
func (m Memory) takeUnsent(now int64) (entries []byte) {
	bitmap := m.bitmap()
	for word := range bitmap {
		if bitmap[word].Load() == 0 {
			continue
		}
		for set := bitmap[word].Swap(0); set != 0; set &= set - 1 {
			index := word*64 + bits.TrailingZeros64(set)
			bucket := m.bucket(core.KeyHash(index))
			for i := 2; i < bucketWords; i += 2 {
				if state(bucket[i+1].Load())&unsent != 0 {
					bucket[i+1].And(^uint64(unsent))
					entries = appendEntry(entries, index, bucket[i:i+2], tickOf(now))
				}
			}
		}
	}
	return entries
}

// Merge adds the choices of a batch that was made delay ago. Of two choices for a key, the later one
// wins, because its node has the key's latest state.
func (m Memory) Merge(b Batch, delay time.Duration, now int64) {
	at := tickOf(now)
	for e := b.entries; len(e) >= entrySize; e = e[entrySize:] {
		choice := binary.BigEndian.Uint64(e[2:])
		k := core.KeyHash(choice&^tagMask | uint64(binary.BigEndian.Uint16(e)))
		age := time.Duration(binary.BigEndian.Uint32(e[10:]))<<tickBits + max(delay, 0)
		if age < 0 || age >= m.lifetime {
			continue
		}
		entry, found := m.claim(k, at)
		if entry == nil {
			continue
		}
		last := state(entry[1].Load())
		if found && last.at().age(at) < age {
			continue
		}
		entry[0].Store(choice)
		entry[1].Store(uint64(newState(tickOf(now-int64(age)), last.hint(), binary.BigEndian.Uint16(e[14:])) | last&unsent))
	}
}
