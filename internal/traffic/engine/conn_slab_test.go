//go:build linux

package engine

import (
	"testing"
	"unsafe"

	"roost/internal/traffic/engine/kernel"
)

func TestSlabChunkWastesNoMemory(t *testing.T) {
	const record, piece = unsafe.Sizeof(conn{}), 32 << 10
	if used := record * slabChunk; used > piece || piece-used >= record {
		t.Errorf("slabChunk = %d: records of %d bytes use %d of a chunk's %d bytes; want slabChunk = %d", slabChunk, record, used, piece, piece/record)
	}
}

func TestSlabDropsEmptyChunksAndRejectsTheirTokens(t *testing.T) {
	var s slab
	var tokens []kernel.Token
	for range 3 * slabChunk {
		tokens = append(tokens, s.take().token())
	}
	kept := tokens[len(tokens)-1]
	closed := tokens[:len(tokens)-1]
	for _, old := range closed {
		s.free(s.find(old))
	}
	s.recycle()
	if s.trim() != 0 {
		t.Error("trim dropped a chunk that was in use since the last trim")
	}
	if s.trim(); s.chunks[0] != nil || s.chunks[1] != nil || s.find(kept) == nil || s.find(closed[0]) != nil {
		t.Fatal("after the second trim, want only the chunk of the open connection to remain")
	}
	for range closed {
		s.take()
	}
	for _, old := range closed {
		if s.find(old) != nil {
			t.Fatalf("token %v of a closed connection refers to a new one", old)
		}
	}
	if len(s.chunks) != 3 {
		t.Errorf("the refilled slab has %d chunks, want 3", len(s.chunks))
	}
}
