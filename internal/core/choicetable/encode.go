package choicetable

import (
	"encoding/binary"
	"math/bits"
	"time"
)

// EntrySize is the length of an encoded entry: the key's bucket (2 bytes), the choice (8), its age
// in ticks (4) and the body size in KiB (2). An age, unlike a time, does not depend on equal clocks.
const EntrySize = 16

func (e *entry) appendTo(out []byte, bucket int, now tick) []byte {
	s := e.load()
	out = binary.BigEndian.AppendUint16(out, uint16(bucket))
	out = binary.BigEndian.AppendUint64(out, e.choice.Load())
	out = binary.BigEndian.AppendUint32(out, uint32(s.at().age(now)>>tickBits))
	return binary.BigEndian.AppendUint16(out, s.size())
}

// Recent returns the encoded entries of all keys that were seen within maxAge.
func (t *Table) Recent(maxAge time.Duration, now int64) (entries []byte) {
	at := tickOf(now)
	for index := range t.buckets {
		for i := range t.buckets[index].entries {
			if e := &t.buckets[index].entries[i]; e.load().at().age(at) < maxAge {
				entries = e.appendTo(entries, index, at)
			}
		}
	}
	return entries
}

// TakeUnsent returns the encoded entries that Put has changed since the last call.
func (t *Table) TakeUnsent(now int64) (entries []byte) {
	for word := range t.unsent {
		if t.unsent[word].Load() == 0 {
			continue
		}
		for set := t.unsent[word].Swap(0); set != 0; set &= set - 1 {
			index := word*64 + bits.TrailingZeros64(set)
			for i := range t.buckets[index].entries {
				if e := &t.buckets[index].entries[i]; e.load()&unsent != 0 {
					e.state.And(^uint64(unsent))
					entries = e.appendTo(entries, index, tickOf(now))
				}
			}
		}
	}
	return entries
}

// Merge adds entries that were encoded delay ago. Of two choices for a key, the later one wins,
// because its node has the key's latest state.
func (t *Table) Merge(entries []byte, delay, lifetime time.Duration, now int64) {
	at := tickOf(now)
	for b := entries; len(b) >= EntrySize; b = b[EntrySize:] {
		choice := binary.BigEndian.Uint64(b[2:])
		key := choice&^tagMask | uint64(binary.BigEndian.Uint16(b))
		age := time.Duration(binary.BigEndian.Uint32(b[10:]))<<tickBits + max(delay, 0)
		if age < 0 || age >= lifetime {
			continue
		}
		e, found := t.bucket(key).claim(key, lifetime, at)
		if e == nil {
			continue
		}
		last := e.load()
		if found && last.at().age(at) < age {
			continue
		}
		e.choice.Store(choice)
		e.state.Store(uint64(newState(tickOf(now-int64(age)), last.hint(), binary.BigEndian.Uint16(b[14:])) | last&unsent))
	}
}
