package compress

import (
	"bytes"

	"github.com/klauspost/compress/flate"
	"github.com/klauspost/compress/zstd"
)

const (
	// GzipLevel gives about the sizes of zlib's level 5.
	GzipLevel = 5
	// maxFastPiece is the size of the largest piece that gets zstd's fastest level. Up to that size, HTML, CSS,
	// JavaScript and JSON grow by 2 to 5 % against the default level, and SVG by up to 7 %. Larger JavaScript and JSON would grow by 6 to 10 %.
	maxFastPiece = 8 << 10
	// EncoderSize is roughly the memory of an Encoder that has used both codings.
	EncoderSize = 3 << 20
)

// Encoder compresses pieces. The zero value is ready for use, and allocates when it first needs a
// coding. It is not safe for concurrent use.
type Encoder struct {
	deflate  *flate.Writer
	fastZstd *zstd.Encoder // for pieces up to maxFastPiece
	zstd     *zstd.Encoder
	blocks   bytes.Buffer // output of deflate
	frame    []byte       // output of zstd
}

// IsReady reports whether e has allocated the memory for a piece of n bytes in a coding.
func (e *Encoder) IsReady(c Coding, n int) bool {
	switch {
	case c == Gzip:
		return e.deflate != nil
	case n <= maxFastPiece:
		return e.fastZstd != nil
	}
	return e.zstd != nil
}

// Encode appends the next piece of s in compressed form. history is any number of the bytes that
// precede the piece in the body; see Stream.HistoryFor. last ends the body. dst may overlap history
// and piece.
func (e *Encoder) Encode(dst []byte, s *Stream, history, piece []byte, last bool) []byte {
	var header [16]byte
	start := s.begin(header[:0], piece)
	var blocks []byte
	switch {
	case len(piece) == 0:
	case s.Coding == Gzip:
		blocks = e.deflateBlocks(history, piece)
	default:
		blocks = e.zstdBlocks(piece)
	}
	return s.end(append(append(dst, start...), blocks...), last)
}

// deflateBlocks returns blocks that end at a byte boundary, and of which none is final.
func (e *Encoder) deflateBlocks(history, piece []byte) []byte {
	if e.deflate == nil {
		e.deflate, _ = flate.NewWriter(nil, GzipLevel) // fails only for an invalid level
	}
	e.blocks.Reset()
	e.deflate.ResetDict(&e.blocks, history)
	e.deflate.Write(piece) // a bytes.Buffer does not fail
	e.deflate.Flush()
	return e.blocks.Bytes()
}

// zstdBlocks encodes a frame, and returns its blocks, of which none is then marked as the last. They
// are valid in the middle of another frame, because the library starts each block without repeat
// offsets. TestPiecesFormOneStream fails if that changes.
func (e *Encoder) zstdBlocks(piece []byte) []byte {
	e.frame = e.zstdFor(len(piece)).EncodeAll(piece, e.frame[:0])
	var header zstd.Header
	blocks, _ := header.DecodeAndStrip(e.frame)
	const headerSize, lastBlock, runLength = 3, 1, 1
	block := blocks
	for block[0]&lastBlock == 0 {
		size := int(block[0])>>3 | int(block[1])<<5 | int(block[2])<<13
		if block[0]>>1&3 == runLength {
			size = 1
		}
		block = block[headerSize+size:]
	}
	block[0] &^= lastBlock
	return blocks
}

// zstdFor returns the encoder for a piece of n bytes. The default level has five times the tables of the fastest. Unless
// it is used all the time, most of its time goes into fetching them from memory.
func (e *Encoder) zstdFor(n int) *zstd.Encoder {
	encoder, level := &e.zstd, zstd.SpeedDefault
	if n <= maxFastPiece {
		encoder, level = &e.fastZstd, zstd.SpeedFastest
	}
	if *encoder == nil {
		// By default, the library stores a piece with few matches as it is, although text always gains from Huffman
		// coding. NewWriter fails only for invalid options.
		*encoder, _ = zstd.NewWriter(nil, zstd.WithWindowSize(1<<zstdWindowLog), zstd.WithEncoderLevel(level), zstd.WithAllLitEntropyCompression(true),
			zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false), zstd.WithLowerEncoderMem(true))
	}
	return *encoder
}
