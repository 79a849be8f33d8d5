package core

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"math/bits"
	"sync/atomic"
)

// keyRangeBits is the number of upper bits of a key's hash that select its range. Most tables have
// fewer slots than there are ranges, so ranges still locate groups after slots are divided.
const (
	keyRangeBits = 16
	keyRanges    = 1 << keyRangeBits
)

// Range returns the index of the range that contains k, out of 65,536 equal hash ranges.
func (k KeyHash) Range() uint16 { return uint16(k >> (64 - keyRangeBits)) }

// KeyRanges lists ranges of key hashes in ascending order, without duplicates. See [KeyHash.Range].
type KeyRanges []uint16

// KeyRangeSet collects ranges without a lock. The zero value is empty.
type KeyRangeSet struct{ words [keyRanges / 64]atomic.Uint64 }

// Add adds a range. It does not write to memory if the range is already in the set.
func (s *KeyRangeSet) Add(r uint16) {
	if word, bit := &s.words[r/64], uint64(1)<<(r%64); word.Load()&bit == 0 {
		word.Or(bit)
	}
}

// Take empties the set and returns its contents.
func (s *KeyRangeSet) Take() (taken KeyRanges) {
	for i := range s.words {
		if s.words[i].Load() == 0 {
			continue
		}
		for word := s.words[i].Swap(0); word != 0; word &= word - 1 {
			taken = append(taken, uint16(64*i+bits.TrailingZeros64(word)))
		}
	}
	return taken
}

// Union returns the ranges of both lists. The result may share memory with either.
func (a KeyRanges) Union(b KeyRanges) KeyRanges {
	if len(a) == 0 {
		return b
	}
	if len(b) == 0 {
		return a
	}
	both := make(KeyRanges, 0, min(len(a)+len(b), keyRanges))
	for len(a) > 0 && len(b) > 0 {
		next := min(a[0], b[0])
		both = append(both, next)
		if a[0] == next {
			a = a[1:]
		}
		if b[0] == next {
			b = b[1:]
		}
	}
	return append(append(both, a...), b...)
}

// rangeBitmapLen is the length of a bitmap of all ranges. An encoding of any other length is a list
// of gaps.
const rangeBitmapLen = keyRanges / 8

// MarshalText encodes the ranges in base64, as varints of the gaps between them or as a bitmap,
// whichever is shorter. A tie goes to the bitmap.
func (a KeyRanges) MarshalText() ([]byte, error) {
	var b []byte
	next := 0
	for _, r := range a {
		b = binary.AppendUvarint(b, uint64(int(r)-next))
		next = int(r) + 1
	}
	if len(b) >= rangeBitmapLen {
		b = make([]byte, rangeBitmapLen)
		for _, r := range a {
			b[r/8] |= 1 << (r % 8)
		}
	}
	return base64.RawStdEncoding.AppendEncode(nil, b), nil
}

// UnmarshalText decodes the output of MarshalText.
func (a *KeyRanges) UnmarshalText(text []byte) error {
	b, err := base64.RawStdEncoding.AppendDecode(nil, text)
	if err != nil {
		return err
	}
	*a = nil
	if len(b) == rangeBitmapLen {
		for r := range keyRanges {
			if b[r/8]&(1<<(r%8)) != 0 {
				*a = append(*a, uint16(r))
			}
		}
		return nil
	}
	for next := uint64(0); len(b) > 0; {
		gap, size := binary.Uvarint(b)
		if size <= 0 || gap > math.MaxUint16 || next+gap > math.MaxUint16 {
			return errors.New("invalid list of key ranges")
		}
		*a = append(*a, uint16(next+gap))
		next, b = next+gap+1, b[size:]
	}
	return nil
}
