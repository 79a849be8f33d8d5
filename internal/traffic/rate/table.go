package rate

import (
	"math"
	"math/bits"
	"sync/atomic"

	"roost/internal/traffic/mpsc"
)

const (
	// A bucket can be in any slot of two sets in each level. The first slots are preferred, so with few
	// clients most lookups read one cache line.
	setSlots = 8
	setBytes = setSlots * 48
	// firstSets is the size of the first level, which takes 3 MiB.
	firstSets = 1 << 13

	// maxBusy is the length of the queue of newly busy buckets: the power of two above maxReported.
	maxBusy = 1024

	// claiming is the value of slot.fullAt while the slot's ID changes.
	claiming = math.MaxInt64
)

// table holds the buckets, and the queues that refer to them.
type table struct {
	// The table grows by adding a level, so that buckets never move while requests use them.
	levels  atomic.Pointer[[]level]
	wanted  atomic.Int64            // number of levels that the buckets need
	crowded chan<- struct{}         // signaled when wanted changes
	held    *[accounts]atomic.Int32 // number of slots of each account

	secret  [2]uint64
	busy    mpsc.Queue[bucket] // for the Sharer
	refused mpsc.Queue[refusalNote]
}

type level []set

type set [setSlots]slot

// slot holds the state of one bucket.
type slot struct {
	owner   atomic.Uint64 // ID of the bucket; 0 if the slot was never used
	fullAt  atomic.Int64
	account atomic.Uint32 // the account of the limit that the slot is charged to; see room.go
	refused atomic.Uint32 // refusals since the last call of Limiter.Refusals

	// These are used only in a cluster.
	shared atomic.Bool  // the Sharer tracks the bucket, so the slot must not be reused
	taken  atomic.Int64 // cost of the requests that the Sharer has not collected yet
	coolAt atomic.Int64 // a second bucket, which shows whether the bucket is busy enough to report; see busy.go
}

// bucket refers to the slot that held an ID when it was looked up.
type bucket struct {
	*slot
	id uint64
}

func newTable(secret [2]uint64, crowded chan<- struct{}) *table {
	t := &table{secret: secret, crowded: crowded, held: new([accounts]atomic.Int32)}
	t.levels.Store(&[]level{make(level, firstSets)})
	t.wanted.Store(1)
	t.busy.Init(maxBusy)
	t.refused.Init(maxRefusals)
	return t
}

// setsOf returns the sets for an ID in a level. They depend on this process's secret, so that clients
// cannot choose keys that fill the sets of another client.
func (t *table) setsOf(lv level, id uint64) [2]*set {
	n := uint64(len(lv))
	hi, lo := bits.Mul64(id^t.secret[0], t.secret[1]|1)
	hi, lo = bits.Mul64(hi^lo^n, 0x9e3779b97f4a7c15) // n makes the levels independent
	first, rest := bits.Mul64(hi^lo, n)
	second, _ := bits.Mul64(rest, n)
	return [2]*set{&lv[first], &lv[second]}
}

// find returns the bucket with the given ID. Its slot is nil if there is none.
func (t *table) find(id uint64) bucket {
	for _, lv := range *t.levels.Load() {
		for _, s := range t.setsOf(lv, id) {
			for i := range s {
				if s[i].owner.Load() == id {
					return bucket{&s[i], id}
				}
			}
		}
	}
	return bucket{id: id}
}

// claim returns a full bucket for an ID that find has not found. Its slot is nil if there is no room.
//
// No loop waits for another, so requests that arrive while their bucket is being claimed may pass
// uncounted.
func (t *table) claim(id uint64, account uint32, now int64) bucket {
	for range setSlots {
		s, fullAt := t.vacancy(id, now)
		if s == nil {
			s, fullAt = t.victim(id, account)
		}
		if b := t.find(id); b.slot != nil || s == nil { // another loop may have been faster
			return b
		}
		if s.fullAt.CompareAndSwap(fullAt, claiming) {
			s.owner.Store(id)
			s.clear()
			t.charge(s, account)
			s.fullAt.Store(now)
			return bucket{s, id}
		}
	}
	return bucket{id: id}
}

// clear resets the counters of the slot's previous bucket. Loads are much cheaper than stores.
func (s *slot) clear() {
	if s.refused.Load() != 0 {
		s.refused.Store(0)
	}
	if s.taken.Load() != 0 {
		s.taken.Store(0)
	}
	if s.coolAt.Load() != 0 {
		s.coolAt.Store(0)
	}
}

// load returns the time at which the bucket is full. ok is false if the slot was given to another
// bucket.
func (b bucket) load() (fullAt int64, ok bool) {
	fullAt = b.fullAt.Load()
	return fullAt, fullAt != claiming && b.owner.Load() == b.id
}

// used returns the time that the bucket needs to refill.
func (b bucket) used(now int64) int64 {
	if fullAt, ok := b.load(); ok {
		return max(fullAt-now, 0)
	}
	return 0
}

// spend subtracts cost from the bucket, unless more than most would then be used. In that case it
// returns the time until the cost fits.
func (b bucket) spend(cost, most, now int64) (wait int64) {
	for {
		fullAt, ok := b.load()
		if !ok {
			return 0
		}
		next := max(fullAt, now) + cost
		if next-now > most {
			return next - now - most
		}
		if b.fullAt.CompareAndSwap(fullAt, next) {
			return 0
		}
	}
}
