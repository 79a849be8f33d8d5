package rate

import (
	"bytes"
	"encoding/hex"
	"math"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
)

func TestReportFormat(t *testing.T) {
	const want = "0000000000000009" + "0102030405060708" + "0000000000000005" + "0000000000000100"
	b := Report{9, []Total{{0x0102030405060708, 5, 256}}}.Encode()
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("Report.Encode() = %s, want %s", got, want)
	}
	for _, bad := range [][]byte{nil, b[:len(b)-1], Report{9, []Total{{0, 5, 1}}}.Encode(), Report{9, []Total{{1, 10, 1}}}.Encode(), Report{9, []Total{{1, 5, -1}}}.Encode()} {
		if _, err := Decode(bad); err == nil {
			t.Errorf("Decode(%x) succeeded, want an error", bad)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(Report{int64(second), []Total{{1, 0, int64(second)}, {2, int64(second), 1}}}.Encode())
	f.Add(Report{math.MaxInt64, []Total{{1, math.MaxInt64, math.MaxInt64}, {1, 0, math.MaxInt64}}}.Encode())
	l := enabled(1)
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := Decode(b)
		if err != nil {
			return
		}
		if !bytes.Equal(r.Encode(), b) {
			t.Fatalf("Decode and Encode turned %x into %x, want the same bytes", b, r.Encode())
		}
		s := NewSharer(l)
		for from := range byte(3) {
			s.Receive(core.Incarnation{from}, r, mono.Time(second))
		}
		for _, b := range s.tracked {
			if used := time.Duration(b.fullAt.Load()) - second; used < 0 || used > time.Duration(maxUsed) {
				t.Fatalf("bucket %x needs %d ns to refill, want 0 to %d", b.id, used, maxUsed)
			}
			b.fullAt.Store(0) // free the slot for the next input
		}
		if s.Tick(mono.Time(2*second + time.Duration(keepFor))); !s.Idle() {
			t.Fatal("Sharer.Idle() = false after keepFor has passed, want true")
		}
	})
}
