package h1

import "testing"

// fuzzHead checks that the parser keeps its limits, gives the same result however the input is split, and agrees with the
// model, and that an accepted head survives a round trip.
func fuzzHead(f *testing.F, k Kind) {
	each(func(kind Kind, m message) {
		if kind == k {
			f.Add(m.bytes(), uint16(len(m.text)/2))
		}
	})
	f.Fuzz(func(t *testing.T, in []byte, cut uint16) {
		whole := parse(k, tight, in)
		p := Parser{Limits: tight}
		p.Reset(k)
		var h Head
		if done, err := p.Parse(in, &h); done && (h.Size > len(in) || h.Size > tight.Head || len(h.Fields) > tight.Fields || err != nil) {
			t.Errorf("Parse of %d bytes accepted a head of %d bytes and %d fields with error %v, want no error and the limits %+v kept", len(in), h.Size, len(h.Fields), err, tight)
		}
		if !whole.Done && whole.Reason == 0 && len(in) >= tight.Head {
			t.Errorf("Parse needs more input after %d bytes, want a result by the limit of %d", len(in), tight.Head)
		}
		cuts := []int{int(cut) % (len(in) + 1)}
		if o := parse(k, tight, in, cuts...); o != whole {
			t.Errorf("head split at %d gives %+v, want %+v", cuts[0], o, whole)
		}
		for n := range min(len(in), tight.Head+10) {
			cuts = append(cuts[:n], n)
		}
		if o := parse(k, tight, in, cuts...); o != whole {
			t.Errorf("head fed byte by byte gives %+v, want %+v", o, whole)
		}
		if err := compare(k, tight, in); err != nil {
			t.Error(err)
		}
		if err := rewritten(k, tight, in); err != nil {
			t.Error(err)
		}
		if k == Request {
			if err := standard(tight, in); err != nil {
				t.Error(err)
			}
		}
	})
}

func FuzzRequest(f *testing.F)  { fuzzHead(f, Request) }
func FuzzResponse(f *testing.F) { fuzzHead(f, Response) }

// FuzzBody checks that every event consumes input (see drain), that nothing after the body is consumed, that splitting the
// input does not change the result, and that the result agrees with the model.
func FuzzBody(f *testing.F) {
	for _, c := range bodies {
		f.Add(c.bytes(), uint16(len(c.text)/2))
	}
	f.Fuzz(func(t *testing.T, in []byte, cut uint16) {
		if len(in) > 2*MaxTrailer { // longer inputs exceed every limit, and only slow the fuzzer down
			t.Skip()
		}
		whole := drain(Body{Framing: ByChunks}, in)
		if err := compareBody(in); err != nil {
			t.Error(err)
		}
		cuts := []int{int(cut) % (len(in) + 1)}
		every := []int{}
		for n := range min(len(in), 1000) {
			every = append(every, n)
		}
		for _, cuts := range [][]int{cuts, every} {
			d := drain(Body{Framing: ByChunks}, in, cuts...)
			if whole.reason != 0 {
				d.used = whole.used
			}
			if d != whole {
				t.Errorf("body split at %v gives %+v, want %+v", cuts, d, whole)
			}
		}
	})
}
