package porttest

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
)

// Forward joins each connection of ln to one from dial, until the test ends.
func Forward(t testing.TB, ln net.Listener, dial func(context.Context) (net.Conn, error)) {
	ctx := t.Context()
	var all sync.WaitGroup
	t.Cleanup(func() { ln.Close(); all.Wait() })
	all.Go(func() {
		for {
			in, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer in.Close()
				out, err := dial(ctx)
				if err != nil {
					return
				}
				defer context.AfterFunc(ctx, func() { out.Close() })()
				all.Go(func() { io.Copy(out, in); out.Close() })
				io.Copy(in, out)
			})
		}
	})
}
