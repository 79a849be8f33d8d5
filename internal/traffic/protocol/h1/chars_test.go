package h1

import (
	"math/rand/v2"
	"testing"
)

// The scanners that test eight bytes at a time must agree with a bytewise scan.
func TestWordwiseScanMatchesBytewiseScan(t *testing.T) {
	rnd := rand.New(rand.NewPCG(7, 7))
	const often = "abcXYZ-:\x00 \t\r\n~\x7f\x80\xff_9!"
	for range 200_000 {
		b := make([]byte, rnd.IntN(40))
		for i := range b {
			b[i] = often[rnd.IntN(6)]
			if rnd.IntN(20) == 0 {
				b[i] = byte(rnd.IntN(256))
			}
			if rnd.IntN(20) == 0 {
				b[i] = often[rnd.IntN(len(often))]
			}
		}
		if got, want := spanTarget(b), span(b, isTarget); got != want {
			t.Fatalf("spanTarget(%q) = %d, want %d", b, got, want)
		}
		want := 0
		for want < len(b) && isText(b[want]) {
			want++
		}
		if got := spanText(b); got != want {
			t.Fatalf("spanText(%q) = %d, want %d", b, got, want)
		}
	}
}
