package probe

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"syscall"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/porttest"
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
		p := New(Options{})
		tg := httpTarget(porttest.Free(t))
		p.report = func(r core.ProbeResult) { got = r }
		tg.OtherAddrs = []string{porttest.Free(t), other}
		if p.probe(t.Context(), &tg, new(Dialect)); got.OK || got.OtherPortOpen != want {
			t.Errorf("probe = %+v, want a failure with OtherPortOpen = %t", got, want)
		}
	}
}

func TestOnlyTheNodesOwnRefusalMeansThatItIsNotListening(t *testing.T) {
	for cause, want := range map[error]bool{
		&net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}:                                true,
		&net.OpError{Op: "dial", Err: syscall.ENOENT}:                                      true,
		&net.OpError{Op: "dial", Err: syscall.EAGAIN}:                                      false,
		&net.DNSError{Name: "node.test", Err: "read udp 127.0.0.1:53: connection refused"}: false,
	} {
		var got core.ProbeResult
		p := New(Options{Report: func(r core.ProbeResult) { got = r }})
		p.dial = func(context.Context, *core.Target) (net.Conn, error) { return nil, cause }
		p.probe(t.Context(), new(httpTarget("node.test:80")), new(Dialect))
		if got.OK || got.NotListening != want {
			t.Errorf("probe after %q = %+v, want a failure with NotListening = %t", cause, got, want)
		}
	}
}

func TestFailedConnectIsClassifiedByItsLikelyCause(t *testing.T) {
	for _, c := range []struct {
		addr    string
		cause   error
		want    core.CheckFailure
		refused bool
	}{
		{"localhost:0", context.DeadlineExceeded, core.CheckUnreachable, false},
		{"localhost:0", syscall.ENETUNREACH, core.CheckUnreachable, false},
		{"localhost:0", syscall.EHOSTUNREACH, core.CheckUnreachable, false},
		{"localhost:0", syscall.ECONNREFUSED, "", true},
		{"unix:node.sock", syscall.EACCES, "", false},
		{"localhost:0", &net.DNSError{IsTimeout: true}, core.CheckResolver, false},
		{"localhost:0", &net.DNSError{IsTemporary: true}, core.CheckResolver, false},
		{"localhost:0", &net.DNSError{IsNotFound: true}, "", false},
	} {
		var got core.ProbeResult
		fail := func(context.Context, *net.Dialer, string, string) (net.Conn, error) {
			return nil, &net.OpError{Op: "dial", Err: c.cause}
		}
		New(Options{Dial: fail, Report: func(r core.ProbeResult) { got = r }}).probe(t.Context(), new(httpTarget(c.addr)), new(Dialect))
		if got.Failure != c.want || got.MachineAnswered != c.refused || got.Connected {
			t.Errorf("probe after %#v = %+v, want Failure = %q, Refused = %t and no connection", c.cause, got, c.want, c.refused)
		}
	}
}
