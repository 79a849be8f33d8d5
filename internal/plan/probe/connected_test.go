package probe

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"roost/internal/core"
	"roost/internal/machine/porttest"
)

func TestFailedProbeReportsWhetherItsConnectionWorked(t *testing.T) {
	serve := func(h http.HandlerFunc) string {
		s := httptest.NewServer(h)
		t.Cleanup(s.Close)
		return s.Listener.Addr().String()
	}
	for addr, want := range map[string]bool{
		serve(http.NotFound): true,
		serve(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }): false,
		porttest.Free(t): false,
	} {
		var got core.ProbeResult
		p := New(Options{})
		p.report = func(r core.ProbeResult) { got = r }
		p.probe(t.Context(), new(httpTarget(addr)), new(Dialect))
		if got.Reason == "" || got.Connected != want {
			t.Errorf("probe = %+v, want a failure with Connected = %t", got, want)
		}
	}
}

func TestRefusedProbeReportsWhetherAnotherPortIsOpen(t *testing.T) {
	s := httptest.NewServer(nil)
	defer s.Close()
	for other, want := range map[string]bool{s.Listener.Addr().String(): true, porttest.Free(t): false} {
		var got core.ProbeResult
		p, tg := New(Options{}), httpTarget(porttest.Free(t))
		p.report = func(r core.ProbeResult) { got = r }
		tg.OtherAddrs = []string{porttest.Free(t), other}
		if p.probe(t.Context(), &tg, new(Dialect)); got.OK || got.OtherPortOpen != want {
			t.Errorf("probe = %+v, want a failure with OtherPortOpen = %t", got, want)
		}
	}
}
