package engine

import (
	"context"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/engine/enginetest"
)

func TestSpareMemoryOfManyLoopsFitsTheLimit(t *testing.T) {
	const loops, memory = 64, 384 << 20
	e := &Engine{opts: Options{Loops: loops, Memory: memory, Clock: mono.Read}, ctx: t.Context()}
	l := newLoop(e, 0, nil)
	var held []*buffer.Buffer
	for range 64 {
		held = append(held, l.buffers.GetBlock(), l.buffers.Get(64<<10))
	}
	for _, b := range held {
		l.buffers.Put(b)
	}
	if kept := loops * (l.buffers.Trim() + l.buffers.Trim()); kept == 0 || kept > memory/3 {
		t.Errorf("the loops keep %d bytes of free buffers, want 1 to %d", kept, memory/3)
	}
	e.initCompressors()
	if size := e.compressors.Workers * compress.EncoderSize; size == 0 || size > memory/8 {
		t.Errorf("the encoders take %d bytes, want 1 to %d", size, memory/8)
	}
}

func TestEmptyPipesAreClosed(t *testing.T) {
	s := newTestLoop(t, nil, oneNode)
	s.client(1<<22, getRequest)
	s.node(0).receive(withLength(make([]byte, 1<<20)))
	for i := 0; i < 1000 && len(s.records) == 0; i++ {
		s.turns(1)
	}
	used := s.loop.pipes.open
	s.run(3*sweepEvery, nil)
	if left := s.loop.pipes.open; used == 0 || left > 0 {
		t.Errorf("a download used %d pipes, and %d stay open; want some and none", used, left)
	}
}

func TestRefusedClientsOfManyLoopsLeaveDescriptors(t *testing.T) {
	const loops, limit = 64, 4096
	s := newTestLoop(t, func(set *setup) { set.listener.MaxConns = 1 }, oneNode)
	s.loop.engine.opts.Log = slog.New(slog.DiscardHandler)
	fds := &s.loop.engine.descriptors
	fds.setLimit(limit, loops)
	for range 60 {
		s.socket.queue = append(s.socket.queue, &fakeFD{window: 1 << 20})
	}
	for len(s.socket.queue) > 0 {
		s.turns(1)
	}
	if refused := fds.open.Load() - 1; refused <= 0 || refused*loops > limit/4 {
		t.Errorf("one loop keeps %d refused connections, want 1 to %d", refused, limit/4/loops)
	}
	if spare := limit - fds.forReplies - loops*descriptorsPerLoop; spare < 192 {
		t.Errorf("%d descriptors are left for health checks and files, want at least 192", spare)
	}
}

// socketGroup is a listener with several sockets.
type socketGroup struct {
	net.Listener
	all []net.Listener
}

func (g *socketGroup) Sockets() []net.Listener { return g.all }

func TestListeningSocketsCountAsDescriptors(t *testing.T) {
	var group socketGroup
	for range 8 {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		group.Listener = ln
		group.all = append(group.all, ln)
	}
	var snap atomic.Pointer[core.Snapshot]
	snap.Store(snapshot(core.ListenerSettings{}, core.PoolSettings{}, []string{oneNode}))
	e := open(t, enginetest.Options{Snapshot: &snap}).(*testEngine)
	defer e.Stop(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	served := make(chan error, 1)
	go func() { served <- e.Serve(ctx, &group, 0, nil) }()
	waittest.For(t, "8 sockets and their duplicates are counted", func() bool { return e.descriptors.open.Load() == 16 })
	cancel()
	if err := <-served; err != nil || e.descriptors.open.Load() != 0 {
		t.Errorf("Serve returned %v and left %d descriptors counted, want nil and 0", err, e.descriptors.open.Load())
	}
}
