package probe

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
)

func TestNetworkTimeoutCountsAsNoAnswer(t *testing.T) {
	target := &core.Target{Settings: core.HealthSettings{Timeout: time.Second}}
	for _, c := range []struct {
		err  error
		want bool
	}{
		{os.ErrDeadlineExceeded, false},
		{context.DeadlineExceeded, false},
		{os.NewSyscallError("connect", syscall.ETIMEDOUT), false},
		{os.NewSyscallError("connect", syscall.ECONNREFUSED), true},
		{errors.New("malformed"), true},
	} {
		err := explain(t.Context(), target, "connect", &net.OpError{Op: "dial", Net: "tcp", Err: c.err})
		if got := machineAnswered(err); got != c.want {
			t.Errorf("machineAnswered(%v) = %v, want %v", c.err, got, c.want)
		}
	}
}

// The clock is fake, so that the timeout cannot expire in an earlier step than the one that hangs.
func TestTimeoutNamesTheStepThatHangs(t *testing.T) {
	hangsInBody := func(c net.Conn) {
		http.ReadRequest(bufio.NewReader(c))
		io.WriteString(c, "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nab")
		hangs(c)
	}
	secure := &core.NodeTLS{CA: pkitest.New(t, "ca").PEM, ID: core.Digest{1}}
	for _, c := range []struct {
		name     string
		settings core.HealthSettings
		serve    func(net.Conn)
		step     string
	}{
		{"head", core.HealthSettings{Kind: core.HealthHTTP}, hangs, "GET /version"},
		{"body", core.HealthSettings{Kind: core.HealthHTTP}, hangsInBody, "GET /version: body"},
		{"HTTP/2", core.HealthSettings{Kind: core.HealthHTTP, Protocol: core.ProtocolH2C}, hangs, "GET /version"},
		{"MQTT", core.HealthSettings{Kind: core.HealthMQTT}, hangs, "MQTT CONNECT"},
		{"TLS", core.HealthSettings{Kind: core.HealthTCP, TLS: secure}, hangs, "TLS handshake"},
		{"HTTPS", core.HealthSettings{Kind: core.HealthHTTP, TLS: secure}, hangs, "TLS handshake"},
	} {
		synctest.Test(t, func(t *testing.T) {
			const timeout = 50 * time.Millisecond
			tg := httpTarget("127.0.0.1:1")
			tg.Settings = c.settings
			tg.Settings.Path = "/version"
			tg.Settings.Timeout = timeout
			p := New(Options{})
			p.dial = func(context.Context, *core.Target) (net.Conn, error) {
				near, far := net.Pipe()
				go c.serve(far)
				return near, nil
			}
			began := time.Now()
			_, err := p.check(t.Context(), &tg, new(Dialect))
			want := c.step + ": no answer within 50ms"
			if took := time.Since(began); err == nil || err.Error() != want || took != timeout {
				t.Fatalf("%s: the probe returned %v after %v, want %q after %v", c.name, err, took, want, timeout)
			}
			if c.settings.Kind == core.HealthMQTT && machineAnswered(err) {
				t.Errorf("%s: machineAnswered = true for a timeout, want false", c.name)
			}
		})
	}
}
