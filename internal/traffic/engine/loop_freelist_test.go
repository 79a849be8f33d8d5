//go:build linux

package engine

import (
	"strings"
	"testing"
	"time"
	"unsafe"
)

func TestLoopReleasesTheMemoryOfABurst(t *testing.T) {
	const burst = 3 * slabChunk
	s := newTestLoop(t, func(set *setup) { set.pool.HeadTimeout = time.Hour }, oneNode)
	l := s.loop
	freed := 0
	l.engine.opts.Freed = func(bytes int) { freed += bytes }
	for range burst {
		request := "POST /k HTTP/1.1\r\nHost: h\r\nConnection: close\r\nContent-Length: 8000\r\n\r\n" + strings.Repeat("b", 8000)
		s.socket.queue = append(s.socket.queue, &fakeFD{window: 1 << 20, in: []byte(request), changed: true})
	}
	s.run(3*time.Second, nil)
	for i := range burst {
		s.node(i).receive([]byte("HTTP/1.1 204 No Content\r\nConnection: close\r\n\r\n"))
	}
	s.turns(2)
	if l.freeExchanges.Len() != burst {
		t.Fatalf("%d exchanges were kept for reuse after the burst, want %d", l.freeExchanges.Len(), burst)
	}

	s.kernel.fullWaits = true
	for until := l.now.Add(4 * sweepEvery); l.now < until; {
		l.turn()
	}
	kept := l.freeExchanges.Len() + l.freeReadBufs.Len() + len(l.slab.freeList)
	if bytes := l.buffers.Trim() + l.buffers.Trim(); bytes > 0 { // the second call drops every free buffer
		t.Errorf("the idle loop keeps %d bytes of free buffers, want 0", bytes)
	}
	if kept > 0 || freed < burst*int(unsafe.Sizeof(exchange{})) {
		t.Errorf("the idle loop keeps %d free objects and reported %d bytes as freed, want 0 and at least %d", kept, freed, burst*int(unsafe.Sizeof(exchange{})))
	}
	s.kernel.fullWaits = false
}
