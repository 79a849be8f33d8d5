package engine

import (
	"slices"
	"unsafe"

	"roost/internal/traffic/engine/kernel"
)

// slab stores a loop's connections in chunks that never move. The entry of a closed connection can
// be reused in the next turn. Late events for it are recognized by their stale generation.
type slab struct {
	chunks   []*[slabChunk]conn // nil where trim has dropped a chunk
	freeList []int32
	closed   []int32 // entries closed in this turn
	used     int
	unused   int   // smallest length of freeList since the last trim
	gen      int32 // generation of the newest connection
}

// slabChunk is the number of connections that fit in 32 KiB, the largest allocation that Go does
// not round up. A test checks the value.
const slabChunk = 178

// take returns a new connection.
func (s *slab) take() *conn {
	if len(s.freeList) == 0 {
		s.addChunk()
	}
	c := s.at(s.freeList[len(s.freeList)-1])
	s.freeList = s.freeList[:len(s.freeList)-1]
	s.used++
	s.unused = min(s.unused, len(s.freeList))
	s.gen++
	*c = conn{index: c.index, gen: s.gen}
	return c
}

func (s *slab) addChunk() {
	at := slices.Index(s.chunks, nil)
	if at < 0 {
		at = len(s.chunks)
		s.chunks = append(s.chunks, nil)
	}
	chunk := new([slabChunk]conn)
	s.chunks[at] = chunk
	for i := slabChunk - 1; i >= 0; i-- {
		chunk[i].index = int32(at*slabChunk + i)
		chunk[i].closed = true
		s.freeList = append(s.freeList, chunk[i].index)
	}
}

// isEmpty reports whether the slab has no chunk.
func (s *slab) isEmpty() bool { return s.used+len(s.closed)+len(s.freeList) == 0 }

// trim drops empty chunks that were not needed since the last call, and returns their size in
// bytes.
func (s *slab) trim() int {
	dropped := 0
	if spare := s.unused / slabChunk; spare > 0 {
		free := make([]int32, len(s.chunks))
		for _, index := range s.freeList {
			free[index/slabChunk]++
		}
		for i := len(free) - 1; i >= 0 && dropped < spare; i-- {
			if free[i] == slabChunk {
				s.chunks[i] = nil
				dropped++
			}
		}
	}
	if dropped > 0 {
		left := slices.DeleteFunc(s.freeList, func(index int32) bool { return s.chunks[index/slabChunk] == nil })
		s.freeList = slices.Clone(left)
	}
	s.unused = len(s.freeList)
	return dropped * slabChunk * int(unsafe.Sizeof(conn{}))
}

func (s *slab) at(i int32) *conn { return &s.chunks[i/slabChunk][i%slabChunk] }

// find returns the connection that t refers to, or nil if it is closed.
func (s *slab) find(t kernel.Token) *conn {
	if t.Index < 0 || int(t.Index) >= len(s.chunks)*slabChunk || s.chunks[t.Index/slabChunk] == nil {
		return nil
	}
	if c := s.at(t.Index); c.gen == t.Gen && !c.closed {
		return c
	}
	return nil
}

func (s *slab) free(c *conn) {
	c.closed = true
	s.used--
	s.closed = append(s.closed, c.index)
}

// recycle makes the entries of the connections closed in this turn available for reuse.
func (s *slab) recycle() {
	for _, i := range s.closed {
		c := s.at(i)
		*c = conn{index: i, gen: c.gen, closed: true} // drop references for the garbage collector
		s.freeList = append(s.freeList, i)
	}
	s.closed = s.closed[:0]
}

// all calls f for each open connection. f may close any connection.
func (s *slab) all(f func(*conn)) {
	for _, chunk := range s.chunks {
		if chunk == nil {
			continue
		}
		for i := range chunk {
			if c := &chunk[i]; !c.closed {
				f(c)
			}
		}
	}
}
