//go:build linux

package engine

import (
	"io"
	"net"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/net/http2"

	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/protocol/h2"
)

// An idle gRPC call consists of two streams and the exchange between them. The test's client and
// node keep no state for it.
func TestMemoryOfIdleGRPCCall(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	const sessions, calls = 16, 16 * defaultStreamLimit
	send := func(c net.Conn, s h2.Sender, head string) {
		var out h2.Output
		s.Send(&out, []byte(head+"Content-Type: application/grpc\r\nTransfer-Encoding: chunked\r\n\r\n"))
		c.Write(out.Frames)
	}
	nextHead := func(frames *http2.Framer) uint32 {
		for {
			if f, err := frames.ReadFrame(); err != nil {
				return 0
			} else if f.Header().Type == http2.FrameHeaders {
				return f.Header().StreamID
			}
		}
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var node sync.WaitGroup
	t.Cleanup(func() { ln.Close(); node.Wait() })
	node.Go(func() {
		for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
			node.Go(func() {
				defer c.Close()
				io.CopyN(io.Discard, c, int64(len(h2.Preface)))
				c.Write(h2.AppendSettings(nil))
				frames := http2.NewFramer(nil, c)
				for id := nextHead(frames); id != 0; id = nextHead(frames) {
					send(c, h2.Sender{Stream: id}, "HTTP/1.1 200 OK\r\n")
				}
			})
		}
	})
	p := enginetest.Start(t, open, nil, ln.Addr().String())
	heapAfterCalls := func() int {
		for range sessions {
			c := p.Dial()
			c.Write(h2.AppendSettings([]byte(h2.Preface)))
			frames := http2.NewFramer(nil, c)
			for i := range uint32(defaultStreamLimit) {
				send(c, h2.Sender{Stream: 2*i + 1, IsRequest: true}, "POST /shop.Orders/Watch HTTP/1.1\r\nHost: shop\r\nTE: trailers\r\n")
				if nextHead(frames) == 0 {
					t.Fatal("the connection ended before the response head of a call")
				}
			}
		}
		onLoops(p.Engine.(*testEngine).Engine, func(l *loop) { l.shrinkExchanges(l.now + 1) })
		return heapInUse()
	}
	before := heapAfterCalls()
	each := (heapAfterCalls() - before) / calls
	ofExchange := int(unsafe.Sizeof(exchange{}))
	t.Logf("a call holds %d bytes, of which its exchange is %d", each, ofExchange)
	if (each-ofExchange)/2 > 1<<10 || each > 4<<10 {
		t.Errorf("an idle call holds %d bytes, %d per stream; want at most 4 KiB, and 1 KiB per stream", each, (each-ofExchange)/2)
	}
}
