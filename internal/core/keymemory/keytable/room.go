package keytable

// This file finds room for a new key, by growth or by eviction.

import (
	"sync/atomic"
	"time"

	"roost/internal/core/mono"
)

const (
	// baseLevels is the number of levels that need no budget. They take 8.6 MiB, and with 200,000 keys,
	// fewer than one in 10,000 finds no room.
	baseLevels = 5
	// maxLevels limits a table to 514 MiB.
	maxLevels = 15
)

// bucketsIn returns the number of buckets in the nth level. Small levels grow eightfold, to keep
// lookups short. Large ones double at every second level, to leave little memory unused.
func bucketsIn(n int) int { return 1 << min(firstBits+3*n, indexBits+(n-3)/2) }

// bytesIn returns the size of the nth level: 128 bytes and two bits for each bucket.
func bytesIn(n int) int64 { return int64(bucketsIn(n)*128 + bucketsIn(n)/4) }

// depth returns the number of levels.
func (t *Table) depth() (n int) {
	for t.level(n) != nil {
		n++
	}
	return n
}

// SetBudget subtracts the table's size and its later growth from a number of bytes, which several
// tables may share.
func (t *Table) SetBudget(bytes *atomic.Int64) {
	for n := range t.depth() {
		bytes.Add(-bytesIn(n))
	}
	t.budget.Store(bytes)
}

// mayAdd reports whether the nth level may be added.
func (t *Table) mayAdd(n int) bool {
	budget := t.budget.Load()
	return n < baseLevels || (n < maxLevels && (budget == nil || budget.Load() >= bytesIn(n)))
}

// add adds the nth level, unless another goroutine has done so.
func (t *Table) add(n int) {
	added := t.level(n) == nil && t.levels[n].CompareAndSwap(nil, newLevel(bucketsIn(n)))
	if budget := t.budget.Load(); added && budget != nil {
		budget.Add(-bytesIn(n))
	}
}

// worth ranks a valid entry for eviction. The lowest is evicted first.
func worth(m marks, age time.Duration, life Lifetime) int {
	switch {
	case m == offered:
		return 0
	case m&replaced != 0:
		return 1
	case m&unused != 0 && age >= life.Active:
		return 2
	case age >= life.Active:
		return 3
	case m&unused != 0:
		return 4
	}
	return 5
}

// victim returns the first empty entry that a key could use, or else the oldest of the least worth.
// It returns nil if the table has no level.
func (t *Table) victim(key uint64, life Lifetime, now tick) (in *level, victim *entry, was state) {
	least := 0
	for n := 0; t.level(n) != nil; n++ {
		l := t.level(n)
		b := l.bucket(key)
		for i := range b.entries {
			s := b.entries[i].load()
			age := s.at().age(now)
			if age >= life.Kept {
				return l, &b.entries[i], s
			}
			if w := worth(s.marks(), age, life); victim == nil || w < least || (w == least && age > was.at().age(now)) {
				in = l
				victim = &b.entries[i]
				was = s
				least = w
			}
		}
	}
	return in, victim, was
}

// needed reports whether an entry's key was used within maxAge, and has not been replaced.
func (s state) needed(maxAge time.Duration, now tick) bool {
	return s.at().age(now) < maxAge && s.marks()&replaced == 0
}

// hasRoom reports whether a key could be added without evicting a key that was used within maxAge.
func (t *Table) hasRoom(key uint64, maxAge time.Duration, life Lifetime, now tick) bool {
	if t.mayAdd(t.depth()) {
		return true
	}
	_, _, s := t.victim(key, life, now)
	return !s.needed(maxAge, now)
}

// claim reserves an entry for a key that has none. If only active entries are left, it records the time in FullAt.
// A session then evicts an active entry, because it could not find its node otherwise. Other keys can go by the
// table, so claim returns nil for them.
//
// m holds the marks of the new entry. An offered key takes only spare room, and gives it up to any other key.
func (t *Table) claim(key uint64, m marks, life Lifetime, now mono.Time) (*level, *entry) {
	for at := tickOf(now); ; {
		depth := t.depth()
		l, e, was := t.victim(key, life, at)
		taken := e == nil || was.at().age(at) < life.Kept
		if depth >= baseLevels && was.marks() == offered {
			taken = false
		}
		if taken && depth >= baseLevels && m == offered {
			return nil, nil
		}
		if taken && (t.mayAdd(depth) || t.level(depth) != nil) {
			t.add(depth)
			continue
		}
		if was.needed(life.Active, at) {
			t.level(baseLevels - 1).bucket(key).fullAt.Store(uint32(at))
			t.FullAt.Store(now)
			if !life.Sessions {
				return nil, nil
			}
		}
		if e.state.CompareAndSwap(uint64(was), uint64(newState(at, key, 0, 0))) {
			return l, e
		}
	}
}
