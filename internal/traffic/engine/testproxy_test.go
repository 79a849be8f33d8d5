//go:build linux

package engine

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/enginetest"
)

// testProxy is an engine with two loops on a real listener, for tests that inspect the loops. Its cleanup checks that
// no connection, buffer, pipe or in-flight count has leaked.
type testProxy struct {
	t      testing.TB
	engine *Engine
	addr   string
	snap   atomic.Pointer[core.Snapshot]
	stop   func()

	mu      sync.Mutex
	records []core.Record
}

// setup holds the settings that a test may change.
type setup struct {
	listener core.ListenerSettings
	pool     core.PoolSettings
	key      core.KeyOp
	hello    bool
	tls      *tls.Config // nil: clear text
}

// startProxy serves until the test ends.
func startProxy(t testing.TB, change func(*setup), nodes ...string) *testProxy {
	t.Helper()
	r := &testProxy{t: t}
	set := &setup{key: core.KeyOp{From: core.FromPath}}
	set.listener = core.ListenerSettings{MaxConns: 20000, MaxHead: 32 << 10, MaxFields: 100, HeadTimeout: enginetest.LongTimeout, IdleTimeout: enginetest.LongTimeout,
		BodyTimeout: enginetest.LongTimeout, SendTimeout: enginetest.LongTimeout, Upgrades: []string{"websocket"}}
	set.pool = core.PoolSettings{ConnectTimeout: enginetest.LongTimeout, HeadTimeout: enginetest.LongTimeout, BodyTimeout: enginetest.LongTimeout, MaxTries: 3,
		IdleConns: 32, IdleTimeout: enginetest.LongTimeout, ReplayBody: 64 << 10}
	if change != nil {
		change(set)
	}
	first := snapshot(set.listener, set.pool, nodes)
	first.Listeners[0].NeedsSNI = set.hello
	first.Listeners[0].Routes[0].Keys[0].Ops[0] = set.key
	r.snap.Store(first)
	e, err := New(Options{Snapshot: &r.snap, Record: r.record, Loops: 2, Log: slog.New(slog.NewTextHandler(testLog{t}, nil))})
	if err != nil {
		t.Fatal(err)
	}
	e.loops[0].nextSpread = never // as in openOn
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	r.engine, r.addr = e, ln.Addr().String()
	serving, cease := context.WithCancel(context.Background())
	running, die := context.WithCancel(context.Background())
	var all sync.WaitGroup
	served := make(chan error, 1)
	all.Go(func() { e.Run(running) })
	go func() { served <- e.Serve(serving, ln, 0, func() *tls.Config { return set.tls }) }()
	r.stop = sync.OnceFunc(func() {
		cease()
		if err := <-served; err != nil {
			t.Errorf("Serve: %v", err)
		}
		die()
		all.Wait()
		for _, l := range e.loops {
			if l.slab.used != 0 || l.buffers.Lent != 0 || l.pipes.open != 0 {
				t.Errorf("loop %d leaked %d connections, %d buffers, %d pipes; want none", l.id, l.slab.used, l.buffers.Lent, l.pipes.open)
			}
		}
		for _, p := range first.Pools {
			if n := p.Live.InFlight.Load(); n != 0 {
				t.Errorf("the pool ends with %d requests in flight, want 0", n)
			}
			for _, n := range p.Nodes {
				if n.Live.InFlight.Load() != 0 || n.Live.Conns.Load() != 0 || n.Live.DoubleEnds.Load() != 0 {
					t.Errorf("node %s ends with %d in flight, %d connections, %d double ends; want all 0", n.ID, n.Live.InFlight.Load(), n.Live.Conns.Load(), n.Live.DoubleEnds.Load())
				}
			}
		}
	})
	t.Cleanup(r.stop)
	return r
}

func snapshot(ls core.ListenerSettings, ps core.PoolSettings, nodes []string) *core.Snapshot {
	return enginetest.Snapshot(&enginetest.Setup{Listener: ls, Pool: ps}, nodes...)
}

func (r *testProxy) record(rec *core.Record) {
	c := *rec
	c.Method, c.Host, c.Target, c.Key = strings.Clone(c.Method), strings.Clone(c.Host), strings.Clone(c.Target), slices.Clone(c.Key)
	r.mu.Lock()
	r.records = append(r.records, c)
	r.mu.Unlock()
}

// wait waits for the nth record, counted from 1, and returns it.
func (r *testProxy) wait(n int) core.Record {
	r.t.Helper()
	waittest.Until(r.t, func() string {
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.records) < n {
			return fmt.Sprintf("%d access records were written, want %d", len(r.records), n)
		}
		return ""
	})
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.records[n-1]
}

func (r *testProxy) live() *core.Live { return r.snap.Load().Pools[0].Nodes[0].Live }

// dial connects a client, and sends first.
func (r *testProxy) dial(first string) (*enginetest.Conn, *bufio.Reader) {
	r.t.Helper()
	nc, err := net.Dial("tcp", r.addr)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { nc.Close() })
	c := enginetest.Guard(nc)
	if _, err := io.WriteString(c, first); err != nil {
		r.t.Fatal(err)
	}
	return c, bufio.NewReader(c)
}

// node starts a server that calls serve for each connection, and returns its address.
func node(t testing.TB, serve func(c *net.TCPConn, n int)) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	all.Go(func() {
		for n := 0; ; n++ {
			nc, err := ln.Accept()
			if err != nil {
				return
			}
			all.Go(func() {
				defer nc.Close()
				// A node may wait while other connections make progress, so its deadline starts
				// when the test ends.
				stop := context.AfterFunc(t.Context(), func() { nc.SetDeadline(time.Now().Add(waittest.HangTimeout)) })
				defer stop()
				serve(nc.(*net.TCPConn), n)
			})
		}
	})
	t.Cleanup(func() { ln.Close(); all.Wait() })
	return ln.Addr().String()
}

const (
	upgrade  = "GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
	switched = "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n"
)

// upgradingNode starts a node that accepts an upgrade, sends early with its 101, and then calls serve.
func upgradingNode(t testing.TB, early string, serve func(c *net.TCPConn, br *bufio.Reader)) string {
	return node(t, func(c *net.TCPConn, _ int) {
		br := bufio.NewReader(c)
		if _, err := http.ReadRequest(br); err != nil {
			return
		}
		io.WriteString(c, switched+early)
		serve(c, br)
	})
}

// tunnel connects a client and upgrades.
func (r *testProxy) tunnel(ahead string) (*enginetest.Conn, *bufio.Reader) {
	r.t.Helper()
	c, br := r.dial(upgrade + ahead)
	if res, err := http.ReadResponse(br, nil); err != nil || res.StatusCode != 101 {
		r.t.Fatalf("upgrade request: response %v, error %v; want 101", res, err)
	}
	return c, br
}

type testLog struct{ t testing.TB }

func (w testLog) Write(b []byte) (int, error) {
	w.t.Log(string(b))
	return len(b), nil
}
