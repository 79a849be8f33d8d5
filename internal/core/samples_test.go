package core_test

import (
	"math/rand/v2"
	"slices"
	"testing"

	"roost/internal/core"
	"roost/internal/core/keyload"
)

func TestSamplesOfABusyNodeShowItsPartOfErrors(t *testing.T) {
	for _, keys := range []uint32{0, 1 << 30} {
		var s core.Samples
		rnd := rand.New(rand.NewPCG(1, 2))
		failed := 0
		all := 0
		for range 500 {
			for range 300 {
				x := core.Sample{Key: keyload.Tag(rnd.Uint32N(keys + 1))}
				if rnd.IntN(20) == 0 {
					x.Result = core.Failed
				}
				s.Add(x)
			}
			for x := range s.Take {
				all++
				if x.Result == core.Failed {
					failed++
				}
			}
		}
		if got := 100 * float64(failed) / float64(all); got < 4 || got > 7 {
			t.Errorf("%d keys: %.1f %% of the samples are errors, want about 5", keys, got)
		}
	}
}

func TestErrorsThatShareASlotAreEachSampledOnce(t *testing.T) {
	var s core.Samples
	want := []core.Sample{{Key: 16}, {Key: 32, Result: core.Failed, Client: 1}, {Key: 48, Result: core.Failed, Client: 2}}
	for _, x := range slices.Repeat(want, 20) {
		s.Add(x)
	}
	if got := slices.Collect(s.Take); !slices.Equal(got, want) {
		t.Errorf("samples = %+v, want %+v", got, want)
	}
}
