package keyload

import (
	"math/bits"
	"sync/atomic"
	"time"
)

// Durations remembers how long the good responses of slow keys have taken, so that the next burst of
// such a key can spread before its first response. It is a lock-free cache, for which a [Meter]
// allocates the entries. The zero value remembers nothing.
type Durations struct {
	// The lowest bits of an entry have the binary logarithm of a number of samples, rounded up, and
	// the other bits are those of the key's tag.
	entries atomic.Pointer[[]atomic.Uint32]
	longest atomic.Uint32 // the greatest logarithm
}

const logMask = 31

// find returns the entry of a key and its logarithm, or else the entry to replace and 0.
func (d *Durations) find(tag Tag) (entry *atomic.Uint32, log uint32) {
	entries := d.entries.Load()
	if entries == nil {
		return nil, 0
	}
	set := (*entries)[setOf(tag, len(*entries)):][:ways]
	entry = &set[tag>>30]
	for i := range set {
		switch e := set[i].Load(); {
		case e&^logMask == uint32(tag)&^logMask:
			return &set[i], e & logMask
		case e == 0:
			entry = &set[i]
		}
	}
	return entry, 0
}

// Add records the time that a good response took. A quick response removes the key: the slow responses before it
// have probably waited for a cold node.
func (d *Durations) Add(tag Tag, took time.Duration) {
	log := uint32(min(bits.Len64(uint64(max(took, 0)/SampleEvery)), 20))
	switch entry, old := d.find(tag); {
	case log == 0 && old > 0:
		entry.Store(0)
	case entry != nil && log > old:
		entry.Store(uint32(tag)&^logMask | log)
		d.longest.Store(max(d.longest.Load(), log))
	}
}

// Has reports whether a key is known to take long and then succeed.
func (d *Durations) Has(tag Tag) bool {
	_, log := d.find(tag)
	return log > 0
}

// patience returns the number of samples for which a key may wait for a good response.
func (d *Durations) patience(tag Tag) int {
	_, log := d.find(tag)
	return perSecond + 2<<log
}

// ShareWith shares the entries of d with another Durations, without copying them.
func (d *Durations) ShareWith(to *Durations) { to.entries.Store(d.entries.Load()) }

// grow makes room for a number of keys, which must be a power of two.
func (d *Durations) grow(keys int) {
	old := d.entries.Load()
	if old != nil && len(*old) >= keys {
		return
	}
	entries := make([]atomic.Uint32, keys)
	for i := 0; old != nil && i < keys; i++ {
		entries[i].Store((*old)[i%len(*old)].Load()) // a key's new set is one of the copies of its old set
	}
	d.entries.Store(&entries)
}
