// Package buffer lets an event loop reuse memory. Its types are not safe for concurrent use.
package buffer

// Buffer holds bytes that must outlive a turn of the loop. B[Off:] is the unconsumed part.
type Buffer struct {
	B   []byte
	Off int
}

// Bytes returns the unconsumed part.
func (b *Buffer) Bytes() []byte { return b.B[b.Off:] }

// Size returns the buffer's capacity, or 0 if b is nil.
func (b *Buffer) Size() int {
	if b == nil {
		return 0
	}
	return cap(b.B)
}

// EndsWith reports whether part aliases the end of b.
func (b *Buffer) EndsWith(part []byte) bool {
	return len(part) <= len(b.B) && &b.B[len(b.B)-1] == &part[len(part)-1]
}

// Grow ensures that b has spare capacity. If it must reallocate, it makes room for n more bytes.
func (b *Buffer) Grow(p *Pool, n int) {
	if len(b.B) < cap(b.B) {
		return
	}
	if b.Off > 0 && b.Off >= cap(b.B)/2 {
		b.B = b.B[:copy(b.B, b.Bytes())]
		b.Off = 0
		return
	}
	larger := p.Get(len(b.Bytes()) + max(n, 512))
	larger.B = append(larger.B, b.Bytes()...)
	*b, *larger = *larger, *b
	p.Put(larger)
}

// Pool is a loop's buffer pool. It retains a bounded number of buffers, so that memory is
// released after a burst of slow clients.
type Pool struct {
	free   [len(bufferSizes)]FreeList[*Buffer]
	Lent   int   // number of buffers in use
	Issued int64 // cumulative bytes handed out

	Divisor int // see Share; 0 means 1

	manyBlocks bool // up to maxFreeBlocks bytes of blocks are retained
	usedBlocks bool // GetBlock was called since the last Trim
}

// bufferSizes are the size classes. They fit a partial head; most heads and small bodies; a piece of a
// slow transfer; a read buffer or a flow-control window, with framing; and a full write buffer.
var bufferSizes = [...]int{512, 4 << 10, 16 << 10, 40 << 10, 64 << 10, BlockSize, 256 << 10}

const (
	// maxFreeBuffers is the maximum number of bytes retained per size class.
	maxFreeBuffers = 2 << 20
	// BlockSize is the size class in which long request bodies are held. A few bodies
	// would exceed maxFreeBuffers, so maxFreeBlocks applies while such bodies arrive.
	BlockSize     = 144 << 10
	maxFreeBlocks = 32 << 20
)

// Get returns an empty buffer with room for n bytes.
func (p *Pool) Get(n int) *Buffer {
	p.Lent++
	for i, size := range bufferSizes {
		if n > size {
			continue
		}
		p.Issued += int64(size)
		if b, ok := p.free[i].Get(); ok {
			return b
		}
		return &Buffer{B: make([]byte, 0, size)}
	}
	p.Issued += int64(n)
	return &Buffer{B: make([]byte, 0, n)}
}

// Reserve returns a buffer that has the contents of b and room for n more bytes. b may be nil.
func (p *Pool) Reserve(b *Buffer, n int) *Buffer {
	switch {
	case b == nil:
		return p.Get(n)
	case cap(b.B)-len(b.B) >= n:
		return b
	case b.Off >= max(n, cap(b.B)/2):
		b.B = b.B[:copy(b.B, b.Bytes())]
		b.Off = 0
		return b
	}
	larger := p.Get(len(b.Bytes()) + max(n, len(b.Bytes())/2))
	larger.B = append(larger.B, b.Bytes()...)
	p.Put(b)
	return larger
}

// Put takes b back for reuse.
func (p *Pool) Put(b *Buffer) {
	p.Lent--
	for i, size := range bufferSizes {
		if cap(b.B) == size {
			b.B = b.B[:0]
			b.Off = 0
			p.free[i].Put(b, p.Share(p.maxFree(size)/size))
			return
		}
	}
}

// Abandon leaves a buffer that is still in use to the garbage collector. b may be nil.
func (p *Pool) Abandon(b *Buffer) {
	if b != nil {
		p.Lent--
	}
}

// Share returns how many objects a free list of the pool's loop may keep, given its limit with ample
// memory.
func (p *Pool) Share(limit int) int {
	if p.Divisor <= 1 {
		return limit
	}
	return max(1, limit/p.Divisor)
}

func (p *Pool) maxFree(size int) int {
	if size == BlockSize && p.manyBlocks {
		return maxFreeBlocks
	}
	return maxFreeBuffers
}

// GetBlock returns a buffer for a part of a long request body.
func (p *Pool) GetBlock() *Buffer {
	p.manyBlocks = true
	p.usedBlocks = true
	return p.Get(BlockSize)
}

// Trim drops the buffers that were not needed since the last call, and returns their size in bytes.
func (p *Pool) Trim() (bytes int) {
	for i, size := range bufferSizes {
		bytes += p.free[i].Trim() * size
	}
	p.manyBlocks = p.usedBlocks
	p.usedBlocks = false
	return bytes
}
