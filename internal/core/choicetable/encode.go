package choicetable

import (
	"encoding/binary"
	"math/bits"
	"time"
)

// EntrySize is the length of an encoded entry: the key's lower bits (2 bytes), the choice (8), its age
// in ticks (4) and the body size in KiB (2). An age, unlike a time, does not depend on equal clocks.
const EntrySize = 16

func (e *entry) appendTo(out []byte, bucket int, now tick) []byte {
	s := e.load()
	out = binary.BigEndian.AppendUint16(out, s.index(bucket))
	out = binary.BigEndian.AppendUint64(out, e.choice.Load())
	out = binary.BigEndian.AppendUint32(out, uint32(s.at().age(now)>>tickBits))
	return binary.BigEndian.AppendUint16(out, s.size())
}

// Recent returns the encoded entries of all keys that were seen within maxAge.
func (t *Table) Recent(maxAge time.Duration, now int64) (entries []byte) {
	at := tickOf(now)
	for index, e := range t.entries(maxAge, at) {
		entries = e.appendTo(entries, index, at)
	}
	return entries
}

// AppendKey appends the encoded entry of a key, if it has one.
func (t *Table) AppendKey(entries []byte, key uint64, life Lifetime, now int64) []byte {
	if l, e := t.find(key, life, tickOf(now)); e != nil {
		return e.appendTo(entries, l.indexOf(key), tickOf(now))
	}
	return entries
}

// TakeUnsent returns the encoded entries that have changed since the last call.
func (t *Table) TakeUnsent(now int64) (entries []byte) {
	for n := 0; t.level(n) != nil; n++ {
		l := t.level(n)
		for word := range l.unsent {
			if l.unsent[word].Load() == 0 {
				continue
			}
			for set := l.unsent[word].Swap(0); set != 0; set &= set - 1 {
				index := word*64 + bits.TrailingZeros64(set)
				for i := range l.buckets[index].entries {
					if e := &l.buckets[index].entries[i]; e.load()&unsent != 0 {
						e.state.And(^uint64(unsent))
						entries = e.appendTo(entries, index, tickOf(now))
					}
				}
			}
		}
	}
	return entries
}

// Merge adds entries that were encoded delay ago. Of two choices for a key, the later one wins,
// because its node has the key's latest state. With resend, TakeUnsent returns the added entries.
func (t *Table) Merge(entries []byte, delay time.Duration, resend bool, life Lifetime, now int64) {
	at := tickOf(now)
	for b := entries; len(b) >= EntrySize; b = b[EntrySize:] {
		choice := binary.BigEndian.Uint64(b[2:])
		key := choice&^tagMask | uint64(binary.BigEndian.Uint16(b))
		age := time.Duration(binary.BigEndian.Uint32(b[10:]))<<tickBits + max(delay, 0)
		if age < 0 || age >= life.Kept {
			continue
		}
		l, e := t.find(key, life, at)
		if e != nil && e.load().at().age(at) < age {
			continue
		}
		if e == nil && (age < life.Active || t.hasEmpty(key, life, at)) { // an idle key evicts no other
			l, e = t.claim(key, life, now)
		}
		if e == nil {
			continue
		}
		last := e.load()
		next := newState(tickOf(now-int64(age)), key, last.hint(), binary.BigEndian.Uint16(b[14:])) | last&unsent
		if resend {
			next |= unsent
		}
		e.choice.Store(choice)
		e.state.Store(uint64(next))
		if resend {
			l.markUnsent(key)
		}
	}
}

// hasEmpty reports whether a key could be added without an eviction.
func (t *Table) hasEmpty(key uint64, life Lifetime, now tick) bool {
	_, _, s := t.oldest(key, life, now)
	return t.levels[maxLevels-1].Load() == nil || s.at().age(now) >= life.Kept
}
