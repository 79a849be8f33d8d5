package rate

import (
	"slices"

	"roost/internal/core"
)

// A new bucket takes a vacant slot, and the table grows before the vacant slots run out. Once the table cannot grow, a
// limit takes slots from limits that hold more, so that each can get an equal share. To count the shares, every
// slot is charged to the account of its limit.

const (
	// accounts is large enough that two limits are unlikely to share one. Unused slots have account 0.
	accounts = 1 << 16
	// peerAccount has the buckets that only peers have used, because a report does not name the limit.
	peerAccount = 1

	// The table grows when neither set of a bucket has more than crowdedAt vacant slots. That begins
	// when the last level is about half full, and buckets fit until it is three quarters full.
	crowdedAt = 2
	// growth is the factor by which the table grows. It is large because a lookup may read all levels.
	growth = 4
)

func accountOf(r *core.Rate) uint32 { return max(uint32(r.ID%accounts), peerAccount+1) }

// charge moves a slot to an account.
func (t *table) charge(s *slot, account uint32) {
	if s.account.Load() != account {
		t.held[s.account.Swap(account)].Add(-1)
		t.held[account].Add(1)
	}
}

// vacancy returns a vacant slot for an ID and its fullAt, or nil. It uses the emptier set of the
// first level that has room.
func (t *table) vacancy(id uint64, now int64) (found *slot, fullAt int64) {
	levels := *t.levels.Load()
	most := 0
	for _, lv := range levels {
		if found != nil {
			return found, fullAt
		}
		for _, s := range t.setsOf(lv, id) {
			if n, oldest, since := s.vacant(now); n > most {
				most = n
				found = oldest
				fullAt = since
			}
		}
	}
	if n := int64(len(levels)); most <= crowdedAt && t.wanted.Load() == n && t.wanted.CompareAndSwap(n, n+1) {
		select {
		case t.crowded <- struct{}{}:
		default:
		}
	}
	return found, fullAt
}

// vacant counts the slots that can be reused, and returns the one whose bucket has been full for the
// longest time.
func (s *set) vacant(now int64) (n int, oldest *slot, since int64) {
	for i := range s {
		if at := s[i].fullAt.Load(); at <= now && !s[i].shared.Load() {
			n++
			if oldest == nil || at < since {
				oldest = &s[i]
				since = at
			}
		}
	}
	return n, oldest, since
}

// victim returns a slot for an ID that a larger account must give up and its fullAt, or nil. It takes
// the fullest bucket of the largest account, so that clients at their limit are evicted last.
func (t *table) victim(id uint64, account uint32) (found *slot, fullAt int64) {
	most := t.held[account].Load() + 1
	for _, lv := range *t.levels.Load() {
		for _, s := range t.setsOf(lv, id) {
			for i := range s {
				at := s[i].fullAt.Load()
				other := s[i].account.Load()
				if other == account || at == claiming || s[i].shared.Load() {
					continue
				}
				held := t.held[other].Load()
				if found != nil && found.account.Load() == other {
					held = most // ignore concurrent changes
				}
				if held > most || (held == most && at < fullAt) {
					most = held
					found = &s[i]
					fullAt = at
				}
			}
		}
	}
	return found, fullAt
}

// Crowded returns a channel that is signaled when the table needs a call of [Limiter.Grow].
func (l *Limiter) Crowded() <-chan struct{} { return l.crowded }

// Grow enlarges the table of an enabled limiter, but not beyond maxBytes. It must be called once for
// each signal of [Limiter.Crowded].
func (l *Limiter) Grow(maxBytes int64) {
	t := l.table.Load()
	levels := *t.levels.Load()
	var sets int64
	for _, lv := range levels {
		sets += int64(len(lv))
	}
	if more := min(sets*growth, maxBytes/setBytes) - sets; more > 0 {
		t.levels.Store(new(append(slices.Clip(levels), make(level, more))))
	}
}
