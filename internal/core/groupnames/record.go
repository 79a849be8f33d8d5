package groupnames

import (
	"encoding/binary"
	"iter"
	"strings"

	"roost/internal/core"
)

// Records is a sequence of encoded names. Each has the hash in eight bytes, big-endian, a byte of flags, a byte
// with the length of the key, and the key.
type Records string

const headerLen = 10

// The flags of a record.
const (
	flagCut = 1 << iota
	flagSecret
)

func writeRecord(to *strings.Builder, n core.GroupName) {
	var header [headerLen]byte
	binary.BigEndian.PutUint64(header[:], uint64(n.Hash))
	if n.Cut {
		header[8] |= flagCut
	}
	if n.Secret {
		header[8] |= flagSecret
	}
	header[9] = byte(len(n.Key))
	to.Write(header[:])
	to.WriteString(n.Key)
}

// first decodes the first record. Its size is 0 if it is missing or damaged.
func (r Records) first() (n core.GroupName, size int) {
	if len(r) < headerLen {
		return n, 0
	}
	size = headerLen + int(r[9])
	if r[9] > core.MaxGroupName || size > len(r) {
		return n, 0
	}
	hash := core.KeyHash(binary.BigEndian.Uint64([]byte(r[:8])))
	return core.GroupName{Hash: hash, Key: string(r[headerLen:size]), Cut: r[8]&flagCut != 0, Secret: r[8]&flagSecret != 0}, size
}

// All yields the names up to the first damaged record.
func (r Records) All() iter.Seq[core.GroupName] {
	return func(yield func(core.GroupName) bool) {
		for rest := r; ; {
			n, size := rest.first()
			if size == 0 || !yield(n) {
				return
			}
			rest = rest[size:]
		}
	}
}

// Page returns the leading whole records that fit into limit bytes.
func (r Records) Page(limit int) Records {
	end := 0
	for {
		_, size := r[end:].first()
		if size == 0 || end+size > limit {
			return r[:end]
		}
		end += size
	}
}

// Shown returns a copy of r without the keys that the setting hides.
func (r Records) Shown(show core.ShowKeys) Records {
	var shown strings.Builder
	shown.Grow(len(r))
	for n := range r.All() {
		writeRecord(&shown, n.Shown(show))
	}
	return Records(shown.String())
}
