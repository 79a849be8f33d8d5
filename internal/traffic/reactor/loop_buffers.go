package reactor

// buffer holds bytes that must outlive a turn of the loop. b[off:] is what is left of them.
type buffer struct {
	b   []byte
	off int
}

func (b *buffer) bytes() []byte { return b.b[b.off:] }

// size returns the memory of a buffer, which may be nil.
func (b *buffer) size() int {
	if b == nil {
		return 0
	}
	return cap(b.b)
}

// endsWith reports whether part is the end of b, in the same memory.
func (b *buffer) endsWith(part []byte) bool {
	return len(part) <= len(b.b) && &b.b[len(b.b)-1] == &part[len(part)-1]
}

// grow makes sure that there is room after the bytes. A new buffer has room for n more.
func (b *buffer) grow(l *loop, n int) {
	if len(b.b) < cap(b.b) {
		return
	}
	if b.off > 0 && b.off >= cap(b.b)/2 {
		b.b = b.b[:copy(b.b, b.bytes())]
		b.off = 0
		return
	}
	larger := l.buffers.get(len(b.bytes()) + max(n, 512))
	larger.b = append(larger.b, b.bytes()...)
	*b, *larger = *larger, *b
	l.buffers.put(larger)
}

// buffers are a loop's pool of buffers. It keeps a bounded number of them, so that memory comes back after many slow
// clients.
type buffers struct {
	free   [len(bufferSizes)][]*buffer
	lent   int
	issued int64 // bytes that were ever lent
}

// bufferSizes are for part of a head; most heads and small bodies; a read buffer or a window, with framing; a full write buffer.
var bufferSizes = [...]int{512, 4 << 10, 16 << 10, 64 << 10, 144 << 10, 256 << 10}

// maxFreeBuffers is how many bytes of each size are kept.
const maxFreeBuffers = 2 << 20

func (p *buffers) get(n int) *buffer {
	p.lent++
	for i, size := range bufferSizes {
		if n > size {
			continue
		}
		p.issued += int64(size)
		if k := len(p.free[i]); k > 0 {
			b := p.free[i][k-1]
			p.free[i] = p.free[i][:k-1]
			return b
		}
		return &buffer{b: make([]byte, 0, size)}
	}
	p.issued += int64(n)
	return &buffer{b: make([]byte, 0, n)}
}

// reserve returns b, which may be nil, or another buffer with its bytes, with room for n more.
func (p *buffers) reserve(b *buffer, n int) *buffer {
	switch {
	case b == nil:
		return p.get(n)
	case cap(b.b)-len(b.b) >= n:
		return b
	case b.off >= max(n, cap(b.b)/2):
		b.b, b.off = b.b[:copy(b.b, b.bytes())], 0
		return b
	}
	larger := p.get(len(b.bytes()) + max(n, len(b.bytes())/2))
	larger.b = append(larger.b, b.bytes()...)
	p.put(b)
	return larger
}

func (p *buffers) put(b *buffer) {
	p.lent--
	for i, size := range bufferSizes {
		if cap(b.b) == size && len(p.free[i])*size < maxFreeBuffers {
			b.b, b.off = b.b[:0], 0
			p.free[i] = append(p.free[i], b)
			return
		}
	}
}
