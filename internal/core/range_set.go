package core

import (
	"math/bits"
	"slices"
	"sync/atomic"
)

const (
	rangeBucketLen   = 16 // one cache line
	firstRangeWords  = 2048
	rangeBitmapWords = 1 << FineRangeBits / 32
)

// KeyRangeSet collects fine ranges without a lock. The zero value is empty. It takes 8 KiB for up
// to about 1,000 ranges, and grows at most four times in its life.
type KeyRangeSet struct {
	first  [firstRangeWords]atomic.Uint32
	newest atomic.Pointer[rangeLevel]
	added  atomic.Bool // since the last Take began
}

// rangeLevel links to the level that it replaced, because a concurrent Add may still write there.
type rangeLevel struct {
	words rangeWords
	older *rangeLevel
}

// rangeWords holds ranges in buckets by their upper bits or, at the largest size, as a bitmap.
type rangeWords []atomic.Uint32

// Add adds the result of [FineRange]. Adding it repeatedly does not write to memory.
func (s *KeyRangeSet) Add(r KeyRange) {
	for {
		words := rangeWords(s.first[:])
		level := s.newest.Load()
		if level != nil {
			words = level.words
		}
		if words.add(uint32(r)) {
			break
		}
		s.newest.CompareAndSwap(level, &rangeLevel{make(rangeWords, 4*len(words)), level})
	}
	if !s.added.Load() {
		s.added.Store(true)
	}
}

// IsEmpty reports whether nothing was added since the last Take.
func (s *KeyRangeSet) IsEmpty() bool { return !s.added.Load() }

// Take empties the set and returns its contents.
func (s *KeyRangeSet) Take() KeyRanges {
	if !s.added.Swap(false) {
		return nil
	}
	taken := rangeWords(s.first[:]).take()
	return taken.Union(s.newest.Load().take())
}

func (l *rangeLevel) take() KeyRanges {
	if l == nil {
		return nil
	}
	return l.older.take().Union(l.words.take())
}

// add returns false if the bucket of r is full.
func (w rangeWords) add(r uint32) bool {
	if len(w) == rangeBitmapWords {
		if bit := uint32(1) << (r % 32); w[r/32].Load()&bit == 0 {
			w[r/32].Or(bit)
		}
		return true
	}
	first := uint64(r) * uint64(len(w)) >> FineRangeBits &^ (rangeBucketLen - 1)
	for i := first; i < first+rangeBucketLen; i++ {
		if old := w[i].Load(); old == r || (old == 0 && w[i].CompareAndSwap(0, r)) {
			return true
		}
	}
	return false
}

func (w rangeWords) take() (taken KeyRanges) {
	for i := range w {
		if w[i].Load() == 0 {
			continue
		}
		word := w[i].Swap(0)
		if len(w) == rangeBitmapWords {
			for ; word != 0; word &= word - 1 {
				taken = append(taken, KeyRange(32*i+bits.TrailingZeros32(word)))
			}
			continue
		}
		// The buckets are in order, so an insertion sort takes linear time.
		at := len(taken)
		taken = append(taken, 0)
		for ; at > 0 && taken[at-1] > KeyRange(word); at-- {
			taken[at] = taken[at-1]
		}
		taken[at] = KeyRange(word)
	}
	return slices.Compact(taken)
}
