package messages

import (
	"bytes"
	"encoding/hex"
	"reflect"
	"testing"

	"roost/internal/core/keyload"
	"roost/internal/plan/loads"
)

func sampleLoads() loads.Report {
	return loads.Report{Parts: []loads.Part{
		{Roster: 0x0102030405060708, First: 9, Loads: []float32{0, 25, 1}, Overlaps: []keyload.Tag{0xa1a2a3a4}},
		{Roster: 1, Loads: []float32{0}},
	}}
}

func TestLoadReportEncodingIsStable(t *testing.T) {
	const want = "0102030405060708" + "0009" + "0003" + "01" + "41c80000" + "00ff33" + "a1a2a3a4" +
		"0000000000000001" + "0000" + "0001" + "00" + "00000000" + "00"
	b := EncodeLoads(sampleLoads())
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("EncodeLoads = %s\nwant          %s", got, want)
	}
	if back, err := DecodeLoads(b); err != nil || !reflect.DeepEqual(back, sampleLoads()) {
		t.Errorf("DecodeLoads = %+v, %v, want %+v", back, err, sampleLoads())
	}
	if _, err := DecodeLoads(b[:len(b)-1]); err == nil {
		t.Error("DecodeLoads accepted a truncated report")
	}
}

func FuzzLoads(f *testing.F) {
	f.Add(EncodeLoads(sampleLoads()))
	f.Add(bytes.Repeat([]byte{0xff}, 40))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := DecodeLoads(b)
		if err != nil {
			return
		}
		for _, part := range r.Parts {
			for _, load := range part.Loads {
				if !(load >= 0 && load <= maxLoad) {
					t.Fatalf("DecodeLoads returned a load of %v, want 0 to %v", load, maxLoad)
				}
			}
		}
		if again := EncodeLoads(r); len(again) != len(b) {
			t.Fatalf("a decoded report is encoded in %d bytes, want the original %d", len(again), len(b))
		}
	})
}
