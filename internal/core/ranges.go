package core

import (
	"encoding/base64"
	"encoding/binary"
	"errors"
	"math"
	"slices"
)

// The upper bits of a key's hash select its coarse and its fine range. Tables have fewer slots than
// there are fine ranges, so ranges still locate groups after slots are divided.
const (
	CoarseRangeBits = 16
	FineRangeBits   = 24

	keyRanges = 1 << CoarseRangeBits
	partBits  = FineRangeBits - CoarseRangeBits
)

// KeyRange is a range of key hashes: the index of a coarse range, followed by a byte that selects a
// part of it. The part 0 stands for the whole coarse range.
type KeyRange uint32

// Range returns the index of the range that contains k, out of 65,536 equal hash ranges.
func (k KeyHash) Range() uint16 { return uint16(k >> (64 - CoarseRangeBits)) }

// FineRange returns the fine range that contains k. Part 1 also covers the hashes that would have part 0.
func FineRange(k KeyHash) KeyRange {
	r := KeyRange(k >> (64 - FineRangeBits))
	return max(r, r.Coarse()+1)
}

// Coarse returns the coarse range that contains r.
func (r KeyRange) Coarse() KeyRange { return r >> partBits << partBits }

// FirstHash returns the lowest hash whose upper bits are r.
func (r KeyRange) FirstHash() KeyHash { return KeyHash(r) << (64 - FineRangeBits) }

func (r KeyRange) isFine() bool { return r != r.Coarse() }

// Slots returns the slots [first, end) that r overlaps in a table with 1<<bits slots.
func (r KeyRange) Slots(bits uint8) (first, end uint32) {
	last := r
	if !r.isFine() {
		last += 1<<partBits - 1
	}
	return uint32(r) >> (FineRangeBits - bits), uint32(last)>>(FineRangeBits-bits) + 1
}

// KeyRanges lists ranges in ascending order, without duplicates.
type KeyRanges []KeyRange

// HasFine reports whether any of the ranges is fine.
func (a KeyRanges) HasFine() bool { return slices.ContainsFunc(a, KeyRange.isFine) }

// Coarse returns the coarse ranges that contain those of a. The result may share memory with a.
func (a KeyRanges) Coarse() KeyRanges {
	if !a.HasFine() {
		return a
	}
	coarse := make(KeyRanges, 0, min(len(a), keyRanges))
	for i, r := range a {
		if i == 0 || r.Coarse() != a[i-1].Coarse() {
			coarse = append(coarse, r.Coarse())
		}
	}
	return coarse
}

// Union returns the ranges of both lists. The result may share memory with either.
func (a KeyRanges) Union(b KeyRanges) KeyRanges {
	if len(a) == 0 {
		return b
	}
	if len(b) == 0 {
		return a
	}
	both := make(KeyRanges, 0, len(a)+len(b))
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

// rangeBitmapLen is the length of a bitmap of all coarse ranges. An encoding of any other length is a list
// of gaps.
const rangeBitmapLen = keyRanges / 8

// MarshalText encodes the coarse ranges in base64, as varints of the gaps between them or as a bitmap,
// whichever is shorter. A tie goes to the bitmap.
func (a KeyRanges) MarshalText() ([]byte, error) {
	var b []byte
	next := 0
	a = a.Coarse()
	for _, r := range a {
		r >>= partBits
		b = binary.AppendUvarint(b, uint64(int(r)-next))
		next = int(r) + 1
	}
	if len(b) >= rangeBitmapLen {
		b = make([]byte, rangeBitmapLen)
		for _, r := range a {
			r >>= partBits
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
				*a = append(*a, KeyRange(r)<<partBits)
			}
		}
		return nil
	}
	for next := uint64(0); len(b) > 0; {
		gap, size := binary.Uvarint(b)
		if size <= 0 || gap > math.MaxUint16 || next+gap > math.MaxUint16 {
			return errors.New("invalid list of key ranges")
		}
		*a = append(*a, KeyRange(next+gap)<<partBits)
		next = next + gap + 1
		b = b[size:]
	}
	return nil
}

// Parts encodes the detail that MarshalText omits, or returns nil if there is none. Each block has a
// byte of flags and the parts of up to eight ranges. A flag marks the last part of a coarse range.
func (a KeyRanges) Parts() []byte {
	if !a.HasFine() {
		return nil
	}
	b := make([]byte, len(a)+(len(a)+7)/8)
	for i, r := range a {
		block := b[i/8*9:]
		block[1+i%8] = byte(r)
		if i+1 == len(a) || a[i+1].Coarse() != r.Coarse() {
			block[0] |= 1 << (i % 8)
		}
	}
	return b
}

// Refine applies the output of Parts to the result of UnmarshalText.
func (a *KeyRanges) Refine(parts []byte) error {
	if len(parts) == 0 {
		return nil
	}
	coarse := *a
	fine := make(KeyRanges, 0, len(parts))
	for block := range slices.Chunk(parts, 9) {
		for i, part := range block[1:] {
			if len(coarse) == 0 || (len(fine) > 0 && coarse[0]|KeyRange(part) <= fine[len(fine)-1]) {
				return errors.New("invalid parts of key ranges: too many, or out of order")
			}
			fine = append(fine, coarse[0]|KeyRange(part))
			coarse = coarse[block[0]>>i&1:]
		}
	}
	if len(coarse) > 0 {
		return errors.New("invalid parts of key ranges: too few")
	}
	*a = fine
	return nil
}
