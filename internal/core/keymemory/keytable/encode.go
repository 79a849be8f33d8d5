package keytable

import (
	"encoding/binary"
	"math/bits"
	"time"

	"roost/internal/core/mono"
)

// EntrySize is the length of an encoded entry: the key's lower bits (2 bytes), the choice (8), its age
// in ticks (4) and the body size in KiB or the marks of a session (2). An age, unlike a time,
// does not depend on equal clocks.
const EntrySize = 16

func (e *entry) appendTo(out []byte, bucket int, now tick) []byte {
	s := e.load()
	out = binary.BigEndian.AppendUint16(out, s.index(bucket))
	out = binary.BigEndian.AppendUint64(out, e.choice.Load())
	out = binary.BigEndian.AppendUint32(out, uint32(s.at().age(now)>>tickBits))
	return binary.BigEndian.AppendUint16(out, s.detail())
}

// Recent returns the encoded entries of all keys that were seen within maxAge.
func (t *Table) Recent(maxAge time.Duration, now mono.Time) (entries []byte) {
	at := tickOf(now)
	for index, e := range t.entries(maxAge, at) {
		entries = e.appendTo(entries, index, at)
	}
	return entries
}

// AppendKey appends the encoded entry of a key, if it has one.
func (t *Table) AppendKey(entries []byte, key uint64, life Lifetime, now mono.Time) []byte {
	if l, e := t.find(key, life, tickOf(now)); e != nil {
		return e.appendTo(entries, l.indexOf(key), tickOf(now))
	}
	return entries
}

// TakeUnsent returns the encoded entries that have changed since the last call.
func (t *Table) TakeUnsent(now mono.Time) []byte { return t.take(unsent, now) }

// TakeUnsaved returns the encoded entries that have changed since its own last call. Calls of TakeUnsent do not affect it.
func (t *Table) TakeUnsaved(now mono.Time) []byte { return t.take(unsaved, now) }

func (t *Table) take(f feed, now mono.Time) (entries []byte) {
	for n := 0; t.level(n) != nil; n++ {
		l := t.level(n)
		for word := range l.changed[f] {
			if l.changed[f][word].Load() == 0 {
				continue
			}
			for set := l.changed[f][word].Swap(0); set != 0; set &= set - 1 {
				index := word*64 + bits.TrailingZeros64(set)
				b := &l.buckets[index]
				for changed := b.changed[f].Swap(0); changed != 0; changed &= changed - 1 {
					i := bits.TrailingZeros32(changed)
					if bit := uint32(1) << i; f == unsent && b.moved.And(^bit)&bit != 0 {
						b.entries[i].redate(tickOf(now))
					}
					entries = b.entries[i].appendTo(entries, index, tickOf(now))
				}
			}
		}
	}
	return entries
}

// redateWithin is ample time for a move to be sent, if there is a peer.
const redateWithin = 2 * time.Second

// redate dates a recent move at the time of sending. Ages leave out the time in transit, so a peer may
// have dated the previous choice after the move, above all if the move was a retry. An age of 0 still wins.
func (e *entry) redate(now tick) {
	if s := e.load(); s.at().age(now) < redateWithin {
		e.state.CompareAndSwap(uint64(s), uint64(now)<<32|uint64(uint32(s)))
	}
}

// hasUnsentMove reports whether an entry is about to be redated, and so to win on all balancers.
func (l *level) hasUnsentMove(e *entry, key uint64, now tick) bool {
	b := l.bucket(key)
	return b.moved.Load()&b.bitOf(e) != 0 && e.load().at().age(now) < redateWithin
}

// Merge adds entries that were encoded delay ago. With resend, they count as changes of this process.
func (t *Table) Merge(entries []byte, delay time.Duration, resend bool, life Lifetime, now mono.Time) {
	at := tickOf(now)
	for b := entries; len(b) >= EntrySize; b = b[EntrySize:] {
		choice := binary.BigEndian.Uint64(b[2:])
		key := KeyOf(b)
		age := time.Duration(binary.BigEndian.Uint32(b[10:]))<<tickBits + max(delay, 0)
		if age < 0 || age >= life.Kept {
			continue
		}
		next := newState(tickOf(now.Add(-age)), key, 0, binary.BigEndian.Uint16(b[14:]))
		l, e := t.find(key, life, at)
		switch {
		case e == nil:
			if age < life.Active || t.hasRoom(key, life.Kept, life, at) { // an idle key evicts no other
				l, e = t.claim(key, next.marks(), life, now)
			}
			if e == nil {
				continue
			}
		case e.choice.Load() == choice:
			next = combine(e.load(), next, key, at)
		default:
			// Of two equally certain nodes, the later one has the key's latest state.
			last := e.load()
			lead := last.marks().certainty() - next.marks().certainty()
			if lead > 0 {
				l.markChanged(e, key) // corrects the sender
			}
			oursIsLater := last.at().age(at) < age || l.hasUnsentMove(e, key, at)
			if lead > 0 || (lead == 0 && oursIsLater) {
				continue
			}
		}
		e.choice.Store(choice)
		e.state.Store(uint64(next))
		if resend {
			l.markChanged(e, key)
		}
	}
}

// combine returns the later of two states for the same key and node. The result is marked as guessed or unused only if
// both states are.
func combine(ours, theirs state, key uint64, now tick) state {
	later := theirs
	if ours.at().age(now) < theirs.at().age(now) {
		later = ours
	}
	detail := later.detail()
	if m := later.marks(); m != 0 {
		detail = (m&(replaced|moved) | ours.marks()&theirs.marks()).detail()
	}
	return newState(later.at(), key, ours.hint(), detail)
}
