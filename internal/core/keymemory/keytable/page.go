package keytable

import (
	"encoding/binary"
	"time"

	"roost/internal/core/mono"
)

// Page returns about n of the entries of Recent, and the cursor of the next page, or 0 after the last.
// The first cursor is 0. Entries never move, so the pages miss no key while the table changes.
func (t *Table) Page(maxAge time.Duration, cursor uint64, n int, now mono.Time) (entries []byte, next uint64) {
	at := tickOf(now)
	first := uint64(0) // the cursor of the level's first bucket
	for depth := 0; t.level(depth) != nil; depth++ {
		buckets := t.level(depth).buckets
		for ; cursor-first < uint64(len(buckets)); cursor++ {
			if len(entries) >= n*EntrySize {
				return entries, cursor
			}
			index := int(cursor - first)
			for i := range buckets[index].entries {
				if e := &buckets[index].entries[i]; e.load().at().age(at) < maxAge {
					entries = e.appendTo(entries, index, at)
				}
			}
		}
		first += uint64(len(buckets))
	}
	return entries, 0
}

// KeyOf returns the bits of an encoded entry's key that a table uses.
func KeyOf(entry []byte) uint64 {
	return binary.BigEndian.Uint64(entry[2:])&^tagMask | uint64(binary.BigEndian.Uint16(entry))
}
