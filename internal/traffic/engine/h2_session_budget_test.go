//go:build linux

package engine

import (
	"encoding/binary"
	"strings"
	"syscall"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/h2"
)

// nonAllocatingKernel is a fake kernel whose wait does not allocate.
type nonAllocatingKernel struct{ *fakeLoop }

func (k nonAllocatingKernel) Wait(events []kernel.Event, _ time.Duration, _ bool) (n int, _ syscall.Errno) {
	for _, f := range k.fds {
		if f != nil && f.changed {
			events[n] = kernel.Event{Events: f.events(), Fd: f.token.Index, Pad: f.token.Gen}
			f.changed = false
			n++
		}
	}
	k.batches = k.batches[:0]
	return n, 0
}

func TestStreamsOnBothSidesAllocateNothing(t *testing.T) {
	skipIfRaced(t)
	if budgettest.Delegate(t) {
		return
	}
	const streams = 16
	for _, size := range []int{10, 16 << 10} {
		s := newSessionLoop(t, h2Nodes)
		body := numbered(size)
		c := s.connect()
		c.encoder.SetMaxDynamicTableSize(0) // field blocks are replayed, so they must not change the table
		c.request("GET", "/")
		n := s.atNode("/").respond(nil).peer
		c.allow(1 << 30)
		n.allow(1 << 30)
		s.settle()
		// Each side sends the same frames again and again, on new streams.
		for range streams {
			st := c.call("/call").finish(body)
			st.sendBody()
			n.open(st.id).head(false, ":status", "200", "content-type", "application/grpc").finish(body, "grpc-status", "0").sendBody()
		}
		served := 0
		rounds := 0
		s.loop.kernel = nonAllocatingKernel{s.loop.kernel.(*fakeLoop)}
		s.loop.engine.opts.Record = func(r *core.Record) {
			if r.Status == 200 && !r.Aborted && r.BytesIn == int64(size) && r.BytesOut == int64(size) {
				served++
			}
		}
		got := enginetest.Allocations(20, func() {
			rounds++
			for _, p := range s.peers {
				p.fd.in = p.out.Bytes()
				p.fd.changed = true
				p.fd.out = p.fd.out[:0]
				p.fd.window = 1 << 20
				s.turns(2)
				for b := p.out.Bytes(); len(b) > 0; b = b[h2.HeaderSize+int(binary.BigEndian.Uint16(b[1:])):] {
					binary.BigEndian.PutUint32(b[5:], h2.Uint31(b[5:])+2*streams)
				}
			}
		})
		if got > 0 || served != rounds*streams {
			t.Errorf("bodies of %d bytes: %v allocations per %d requests, %d requests served; want 0 and %d", size, got, streams, served, rounds*streams)
		}
		s.loop.kernel = s.loop.kernel.(nonAllocatingKernel).fakeLoop
	}
}

// Each session has served a page: many requests at once, with the fields of a browser.
func TestAnIdleSessionHoldsAtMost2KiB(t *testing.T) {
	skipIfRaced(t)
	if budgettest.Delegate(t) {
		return
	}
	const sessions = 2 * slabChunk
	s := newSessionLoop(t, func(set *setup) { set.listener.IdleTimeout = time.Hour })
	s.loop.engine.opts.Record = func(*core.Record) {}
	page := s.newPeer(&fakeFD{}, nil)
	page.stopped = true
	for range 70 {
		page.request("GET", "/answered without a node", "accept-language", "en-US,en;q=0.9", "accept-encoding", "gzip, deflate, br, zstd",
			"user-agent", "Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36",
			"accept", "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", "cookie", strings.Repeat("c", 200))
	}
	input := append([]byte(h2.Preface), page.out.Bytes()...)
	fds := make([]fakeFD, 10+sessions)
	heapWith := func(fds []fakeFD) int {
		for i := range fds {
			fd := &fds[i]
			fd.in = input
			fd.window = 1 << 20
			s.socket.queue = append(s.socket.queue, fd)
			s.settle()
			fd.out = nil
		}
		s.pass(2 * time.Second)
		return heapInUse()
	}
	before := heapWith(fds[:10])
	each := (heapWith(fds[10:]) - before) / sessions
	if t.Logf("%d bytes each", each); each > 2048 || s.loop.slab.used != len(fds) || s.loop.buffers.Lent != 0 {
		t.Errorf("idle sessions hold %d bytes each, with %d connections and %d buffers in all; want at most 2048, %d and 0", each, s.loop.slab.used, s.loop.buffers.Lent, len(fds))
	}
}
