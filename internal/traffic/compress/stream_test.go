package compress

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"testing"

	"github.com/klauspost/compress/zstd"
)

// randomBody returns a mix of records, runs, short periods and noise. The periods are those of zstd's
// initial repeat offsets.
func randomBody(r *rand.Rand, size int) []byte {
	var b []byte
	for len(b) < size {
		n := 1 + r.IntN(1<<r.IntN(18))
		switch end := len(b) + n; r.IntN(4) {
		case 0:
			period := []int{1, 4, 8}[r.IntN(3)]
			b = append(b, bytes.Repeat([]byte("abcdefgh")[:period], n/period)...)
		case 1:
			for len(b) < end {
				b = append(b, byte(r.Uint32()))
			}
		default:
			for len(b) < end {
				b = fmt.Appendf(b, `{"id":%d,"name":"user %d"},`, r.IntN(1e6), r.IntN(100))
			}
		}
	}
	return b[:size]
}

// decode returns as much of the body as a client can decompress from data. It reads only one gzip member, and limits the
// zstd window as browsers do.
func decode(coding Coding, data []byte) ([]byte, error) {
	if coding == Gzip {
		r, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			return nil, err
		}
		r.Multistream(false)
		return io.ReadAll(r)
	}
	r, err := zstd.NewReader(bytes.NewReader(data), zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(8<<20))
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(r)
}

func TestPiecesFormOneStream(t *testing.T) {
	var encoders [2]Encoder
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 0))
		body := randomBody(r, r.IntN(1<<(8+r.IntN(13))))
		s := Stream{Coding: Gzip + Coding(seed%2)}
		var out []byte
		var cut, bodyAtCut int
		for at, last, pieces := 0, false, 1; !last; pieces++ {
			piece := body[at:min(len(body), at+r.IntN(1<<r.IntN(21)))]
			last = at+len(piece) == len(body) && r.IntN(2) == 0
			if r.IntN(4) == 0 {
				out = s.Store(out, piece, last)
			} else {
				out = encoders[r.IntN(2)].Encode(out, &s, body[max(0, at-s.HistoryFor(len(piece))):at], piece, last)
			}
			at += len(piece)
			if !last && r.IntN(pieces) == 0 {
				cut = len(out)
				bodyAtCut = at
			}
		}
		if got, err := decode(s.Coding, out); err != nil || !bytes.Equal(got, body) {
			t.Fatalf("seed %d, %v: decoded %d bytes with error %v, want the original %d bytes", seed, s.Coding, len(got), err, len(body))
		}
		if got, err := decode(s.Coding, out[:cut]); cut > 0 && (err == nil || !bytes.Equal(got, body[:bodyAtCut])) {
			t.Fatalf("seed %d, %v: the unfinished stream decoded to %d bytes with error %v, want the first %d bytes and an error", seed, s.Coding, len(got), err, bodyAtCut)
		}
	}
}

func TestSmallGzipPiecesCompressAlmostAsWellAsOne(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	var body []byte
	for len(body) < 1<<20 {
		body = fmt.Appendf(body, "function handler%d(request, response) { return lookup(%x) }\n", r.IntN(300), r.IntN(300))
	}
	size := func(step int) int {
		var e Encoder
		var out []byte
		s := Stream{Coding: Gzip}
		for at := 0; at < len(body); at += step {
			out = e.Encode(out, &s, body[max(0, at-s.HistoryFor(step)):at], body[at:min(len(body), at+step)], false)
		}
		return len(out)
	}
	if small, whole := size(16<<10), size(len(body)); small*100 > whole*105 {
		t.Errorf("compressed size in pieces of 16 KiB = %d, want at most 5%% above the %d bytes of one piece", small, whole)
	}
}

func TestRequestPathDoesNotAllocate(t *testing.T) {
	const lines = "Content-Type: application/wasm\r\nETag: \"a\"\r\nAccept-Ranges: bytes\r\nVary: Origin\r\n"
	body := randomBody(rand.New(rand.NewPCG(1, 0)), 60<<10)
	buf := make([]byte, 0, MaxPiece)
	var e Encoder
	for _, accepted := range []string{"gzip;q=0.5", "gzip, zstd"} {
		respond := func() {
			var req Request
			req.AddField("Accept-Encoding", accepted)
			res := Inspect(lines)
			s := Stream{Coding: req.Coding(false)}
			req.AppendCondition(buf, "If-None-Match", req.CopyTag(`"a-roost-gzip"`, res.StrongTag), true)
			e.Encode(EditFields(res.AppendVary(append(buf, lines...)), 0, s.Coding), &s, nil, body, true)
		}
		respond() // zstd alternates between two sets of tables, and AllocsPerRun warms up only one
		if allocations := testing.AllocsPerRun(50, respond); allocations > 0 {
			t.Errorf("response to Accept-Encoding %q: %v allocations, want 0", accepted, allocations)
		}
	}
}

func TestZstdShrinksTextWithoutRepeats(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 0))
	var body []byte
	for len(body) < 3000 {
		body = fmt.Appendf(body, "%016x", r.Uint64())
	}
	var e Encoder
	if out := e.Encode(nil, &Stream{Coding: Zstd}, nil, body, true); len(out) > len(body)*6/10 {
		t.Errorf("%d hexadecimal digits were compressed to %d bytes, want at most 60 %%", len(body), len(out))
	}
}

func TestEncoderSizeIsRight(t *testing.T) {
	body := randomBody(rand.New(rand.NewPCG(1, 0)), MaxPiece)
	out := make([]byte, 0, 2*MaxPiece)
	heap := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := heap()
	var e Encoder
	for _, coding := range []Coding{Gzip, Zstd} {
		for _, size := range []int{maxFastPiece, MaxPiece} {
			e.Encode(out, &Stream{Coding: coding}, nil, body[:size], true)
		}
	}
	if size := heap() - before; size < EncoderSize*3/4 || size > EncoderSize*5/4 {
		t.Errorf("an encoder takes %d bytes, want about %d", size, EncoderSize)
	}
	runtime.KeepAlive([]any{&e, body, out})
}
