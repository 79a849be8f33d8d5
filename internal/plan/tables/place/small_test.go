package place

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"roost/internal/core"
)

// The expected sum comes from the implementation that stored every table in pages, and ranked each
// slot separately. It covers each row of 200 tables after encoding and decoding, and their digests.
func TestSmallTablesMatchEarlierReleases(t *testing.T) {
	const want = "586390daca5fe78d359ec3fb"
	rnd := rand.New(rand.NewPCG(3, 4))
	rows := sha256.New()
	for pool := range 40 {
		var prev *core.Table
		for step := range 5 {
			in := Input{Pool: core.PoolID(fmt.Sprint("p", pool)), Hash: HashFor("small"), Policy: core.Policy{Homes: 3, WalkFloor: 4}}
			first := 4*pool + rnd.IntN(3)
			in.Nodes = nodeRange(first, first+1+rnd.IntN(2+pool%8))
			for i := range in.Nodes {
				if pool%3 == 0 {
					in.Nodes[i].Weight = uint32(1 + rnd.IntN(4*core.WeightOne))
				}
			}
			if pool%5 == 0 && step%2 == 1 {
				in.Pins = []core.PinIntent{{Key: "pinned", Homes: 1}}
			}
			built, err := Build(prev, in)
			if err != nil {
				t.Fatal(err)
			}
			prev = roundTrip(t, built)
			var b []byte
			for slot := range uint32(prev.Slots()) {
				for _, ref := range prev.Row(slot) {
					b = binary.BigEndian.AppendUint16(b, uint16(ref))
				}
			}
			rows.Write(append(b, built.Digest[:]...))
		}
	}
	if got := fmt.Sprintf("%x", rows.Sum(nil)[:12]); got != want {
		t.Errorf("the rows and digests have the sum %s, want %s", got, want)
	}
}
