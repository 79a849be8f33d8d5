package proxy

import (
	"slices"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/traffic/protocol/h1"
)

func TestGRPCTimeout(t *testing.T) {
	for value, want := range map[string]time.Duration{
		"5n": 5, "99999999u": 99999999 * time.Microsecond, "100m": 100 * time.Millisecond, "2S": 2 * time.Second, "3M": 3 * time.Minute, "1H": time.Hour,
		"": -1, "S": -1, "10": -1, "1s": -1, "-1S": -1, "123456789m": -1, "99999999H": -1,
	} {
		if got, ok := grpcTimeout(value); ok != (want >= 0) || (ok && got != want) {
			t.Errorf("grpcTimeout(%q) = %v, %v; want %v (negative means invalid)", value, got, ok, want)
		}
	}
}

func FuzzGRPCTimeout(f *testing.F) {
	f.Add("99999999H")
	f.Fuzz(func(t *testing.T, value string) {
		if got, ok := grpcTimeout(value); ok && got < 0 {
			t.Errorf("grpcTimeout(%q) = %v, want a duration that is not negative", value, got)
		}
	})
}

func TestGRPCStatusIsEvidenceAboutTheNode(t *testing.T) {
	for code, want := range map[string]core.Result{"0": core.Succeeded, "5": core.Succeeded, "8": core.Succeeded,
		"2": core.Failed, "13": core.Failed, "14": core.Failed, "15": core.Failed} {
		for _, inTrailer := range []bool{false, true} {
			s := newSite(t, core.MissingBalance)
			s.begin("", "Content-Type: application/grpc", "TE: trailers")
			head := lines("HTTP/1.1 200 OK", "Grpc-Status: "+code, "Content-Length: 0")
			body := ""
			if inTrailer {
				head = lines("HTTP/1.1 200 OK", "Transfer-Encoding: chunked")
				body = "0\r\nGrpc-Status: " + code + "\r\n\r\n"
			}
			parse(t, h1.Response, head, &s.res)
			s.x.HandleResponse(&s.res, head, s.now)
			for in := []byte(body); len(in) > 0; {
				_, used, err := s.x.ResBody.Next(make([]byte, 0, 100), in)
				if err != nil {
					t.Fatal(err)
				}
				in = in[used:]
			}
			s.x.End(core.StageDone, core.NoFault, nil, s.now)
			if got := slices.Collect(s.x.Attempt.Live.Samples.Take); len(got) != 1 || got[0].Result != want {
				t.Errorf("status %s, in a trailer %t: samples = %+v, want one with the result %d", code, inTrailer, got, want)
			}
		}
	}
}

func TestOpenGRPCStreamIsNotPending(t *testing.T) {
	s := newSite(t, core.MissingBalance)
	s.begin("s=k", "Content-Type: application/grpc", "TE: trailers")
	samples := &s.x.Attempt.Live.Samples
	sent := &samples.Sent[s.x.Attempt.Key%core.SentSlots]
	if sent.Load() == 0 {
		t.Fatal("the call is not pending before its response")
	}
	head := lines("HTTP/1.1 200 OK", "Transfer-Encoding: chunked")
	parse(t, h1.Response, head, &s.res)
	s.x.HandleResponse(&s.res, head, s.now)
	if got := slices.Collect(samples.Take); sent.Load() != 0 || got != nil {
		t.Errorf("after the head: pending key %d and samples %+v, want neither", sent.Load(), got)
	}
}
