package probe

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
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
			t.Errorf("%v: answered %v", c.err, got)
		}
	}
}
