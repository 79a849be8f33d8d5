// Package groupnames stores the keys of a pool's groups, so that operators can see them. Placement
// uses only hashes, so a missing name never affects a group.
//
// A [Book] is an append-only log of records, with an index by hash. The same records are saved in
// the state directory and sent to other balancers (record.go).
package groupnames

import (
	"cmp"
	"slices"
	"strings"

	"roost/internal/core"
)

const (
	// MaxNames and MaxBytes bound the records of one pool. They allow keys of 45 bytes for 600,000 groups.
	MaxNames = 750_000
	MaxBytes = 32 << 20

	// The index has a bucket for each value of the upper bucketBits of a hash. A full Book has about 180 names in
	// each. maxBucket bounds the cost of an insertion if clients can predict the hashes.
	bucketBits = 12
	maxBucket  = 1024
)

// Book holds the names of one pool. The zero value is empty. It is not safe for concurrent use, and
// must not be copied.
type Book struct {
	log     strings.Builder
	buckets map[uint16][]entry // each sorted by hash
	names   int
}

// entry locates the latest record of a hash.
type entry struct {
	upper  uint32 // upper half of the hash, which spares most comparisons a read of the log
	offset uint32
}

func bucketOf(k core.KeyHash) uint16 { return uint16(k >> (64 - bucketBits)) }

func (b *Book) nameAt(e entry) core.GroupName {
	n, _ := Records(b.log.String()[e.offset:]).first()
	return n
}

// search returns the position of a hash in its bucket.
func (b *Book) search(bucket []entry, k core.KeyHash) (at int, found bool) {
	return slices.BinarySearchFunc(bucket, k, func(e entry, k core.KeyHash) int {
		if order := cmp.Compare(e.upper, uint32(k>>32)); order != 0 {
			return order
		}
		return cmp.Compare(b.nameAt(e).Hash, k)
	})
}

// Add stores a copy of a name, and reports whether b has changed. It ignores a known hash, unless n supplies
// the missing key, and it ignores all names while b is full. The key must not exceed core.MaxGroupName.
func (b *Book) Add(n core.GroupName) bool {
	bucket := b.buckets[bucketOf(n.Hash)]
	at, found := b.search(bucket, n.Hash)
	isNew := !found || (n.Key != "" && b.nameAt(bucket[at]).Key == "")
	indexIsFull := !found && (b.names >= MaxNames || len(bucket) >= maxBucket)
	if !isNew || indexIsFull || b.log.Len()+headerLen+len(n.Key) > MaxBytes {
		return false
	}
	e := entry{upper: uint32(n.Hash >> 32), offset: uint32(b.log.Len())}
	writeRecord(&b.log, n)
	if found {
		bucket[at] = e
		return true
	}
	if b.buckets == nil {
		b.buckets = map[uint16][]entry{}
	}
	b.buckets[bucketOf(n.Hash)] = slices.Insert(bucket, at, e)
	b.names++
	return true
}

// AppendRange appends the names in a coarse range to dst, sorted by hash.
func (b *Book) AppendRange(dst []core.GroupName, coarse core.KeyRange) []core.GroupName {
	first := coarse.FirstHash()
	bucket := b.buckets[bucketOf(first)]
	at, _ := b.search(bucket, first)
	for _, e := range bucket[at:] {
		if uint16(e.upper>>16) != first.Range() {
			break
		}
		dst = append(dst, b.nameAt(e))
	}
	return dst
}

// Len returns the number of names.
func (b *Book) Len() int { return b.names }

// Records returns the log, oldest record first. Later changes only append to it, so the result may be
// read while b changes.
func (b *Book) Records() Records { return Records(b.log.String()) }
