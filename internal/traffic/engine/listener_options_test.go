//go:build linux

package engine

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"roost/internal/traffic/engine/enginetest"
)

func TestConnectionsQueuedBeforeServeGetSocketOptions(t *testing.T) {
	p := enginetest.Start(t, open, nil, oneNode)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	connect := func() {
		c, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.Close() })
	}
	const early = acceptBatch + 1
	for range early {
		connect()
	}
	p.Serve(ln, 0, nil)
	connect()

	for seen := 0; seen < early+1; {
		seen = 0
		for _, l := range p.Engine.(*testEngine).loops {
			done := make(chan struct{})
			l.post(func(l *loop) {
				defer close(done)
				l.slab.all(func(c *conn) {
					seen++
					noDelay, _ := unix.GetsockoptInt(int(c.fd), unix.IPPROTO_TCP, unix.TCP_NODELAY)
					keepAlive, _ := unix.GetsockoptInt(int(c.fd), unix.SOL_SOCKET, unix.SO_KEEPALIVE)
					if (noDelay == 0 || keepAlive == 0) && !t.Failed() {
						t.Errorf("accepted socket has TCP_NODELAY %d and SO_KEEPALIVE %d, want both set", noDelay, keepAlive)
					}
				})
			})
			<-done
		}
	}
}
