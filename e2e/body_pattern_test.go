package e2e

import (
	"encoding/binary"
	"hash"
	"io"
)

// pattern is a reader that produces left bytes in distinct blocks, and computes their checksum.
type pattern struct {
	left  int64
	sum   hash.Hash32
	n     uint64
	block [64 << 10]byte
	rest  []byte
}

func (p *pattern) Read(b []byte) (int, error) {
	if p.left == 0 {
		return 0, io.EOF
	}
	if len(p.rest) == 0 {
		p.n++
		binary.BigEndian.PutUint64(p.block[:], p.n)
		p.rest = p.block[:min(int64(len(p.block)), p.left)]
	}
	n := copy(b, p.rest)
	p.sum.Write(b[:n])
	p.rest = p.rest[n:]
	p.left -= int64(n)
	return n, nil
}
