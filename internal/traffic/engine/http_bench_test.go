//go:build linux

package engine

import (
	"net/netip"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/observe/hitrate"
)

// cannedKernel is a kernel that costs nothing, so that a benchmark measures only the engine. A client
// sends the next request as soon as it has its response, and nodes respond at once.
type cannedKernel struct {
	kernel.Kernel
	names             []kernel.Token // by descriptor; the first ones are the clients'
	clients           int32
	pending           int32 // clients that are to be accepted
	ready             []int32
	request, response []byte
}

func (p *cannedKernel) Wait(events []kernel.Event, _ time.Duration, _ bool) (n int, _ syscall.Errno) {
	if p.pending > 0 {
		events[0] = kernel.Event{Events: kernel.EvIn, Fd: kernel.TokenListen}
		return 1, 0
	}
	for i, fd := range p.ready {
		events[i] = kernel.Event{Events: kernel.EvIn | kernel.EvOut, Fd: p.names[fd].Index, Pad: p.names[fd].Gen}
	}
	n = len(p.ready)
	p.ready = p.ready[:0]
	return n, 0
}

func (p *cannedKernel) SetOptions(int32) {}

func (p *cannedKernel) LimitUnsent(int32, int) {}

func (p *cannedKernel) LockReceiveBuffer(int32, bool) (time.Duration, bool) { return 0, false }

func (p *cannedKernel) Listen(int32, kernel.Token) syscall.Errno { return 0 }

func (p *cannedKernel) Watch(fd int32, t kernel.Token) syscall.Errno {
	p.names[fd] = t
	return 0
}

func (p *cannedKernel) Accept(int32) (int32, netip.AddrPort, syscall.Errno) {
	if p.pending == 0 {
		return 0, netip.AddrPort{}, syscall.EAGAIN
	}
	p.pending--
	return p.pending, netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 4711), 0
}

func (p *cannedKernel) Dial(*kernel.Target) (int32, syscall.Errno) {
	p.names = append(p.names, kernel.Token{})
	return int32(len(p.names) - 1), 0
}

func (p *cannedKernel) Recv(fd int32, b []byte) (int, syscall.Errno) {
	if fd < p.clients {
		return copy(b, p.request), 0
	}
	return copy(b, p.response), 0
}

func (p *cannedKernel) Send(fd int32, b []byte) (int, syscall.Errno) {
	p.ready = append(p.ready, fd)
	return len(b), 0
}

func (p *cannedKernel) SendAll(all []kernel.Op) {
	for i := range all {
		all[i].N, all[i].Errno = p.Send(all[i].FD, all[i].B)
	}
}

func (p *cannedKernel) RecvAll(all []kernel.Op) {
	for i := range all {
		all[i].N, all[i].Errno = p.Recv(all[i].FD, all[i].B)
	}
}

// BenchmarkExchange measures an exchange without system calls. cpu-ns/op counts only the thread's CPU
// time, which helps on a busy machine.
// The budget is 1.03 times the cost without the checks for unused route features. A 2 GHz Xeon misses it, with 1.04.
func BenchmarkExchange(b *testing.B) {
	b.Run("64 clients", func(b *testing.B) { benchmarkExchange(b, 64) })
	b.Run("1 client", func(b *testing.B) { benchmarkExchange(b, 1) })
}

// benchmarkExchange runs the given number of clients, all of which are active in each turn.
func benchmarkExchange(b *testing.B, clients int32) {
	p := &cannedKernel{names: make([]kernel.Token, clients), clients: clients, pending: clients,
		request: []byte("GET /r/shop/cart?item=17 HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: lean/1.0\r\nAccept: */*\r\nAccept-Encoding: gzip\r\n" +
			"Cookie: session=0123456789abcdef\r\nX-Key: tenant-17\r\nX-Request-Id: 7f3c9a\r\n\r\n"),
		response: []byte("HTTP/1.1 200 OK\r\nDate: Tue, 14 Nov 2023 22:13:20 GMT\r\nServer: node\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n\r\nhello")}
	var set enginetest.Setup
	set.Listener, set.Pool = enginetest.Settings()
	set.Pool.IdleConns = int32(2 * clients)
	var snap atomic.Pointer[core.Snapshot]
	snap.Store(enginetest.Snapshot(&set, "192.0.2.11:80", "192.0.2.12:80", "192.0.2.13:80", "192.0.2.14:80"))
	served := 0
	e, err := newEngine(Options{Snapshot: &snap, Warm: hitrate.New(), Record: func(*core.Record) { served++ }}, func() (kernel.Kernel, error) { return p, nil })
	if err != nil {
		b.Fatal(err)
	}
	ln := &listener{engine: e, source: unownedSocket{}, tlsConfig: noTLS, socketsClosed: make(chan struct{}), empty: make(chan struct{})}
	ln.refs.Store(1)
	e.register(ln)
	l := e.loops[0]
	l.addSocket(ln, 0)
	for served < int(clients) { // until each client has a connection to a node
		l.turn()
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	b.ReportAllocs()
	b.ResetTimer()
	began := threadTime(b)
	served = 0
	for due := l.now; served < b.N; {
		if l.turn(); l.now >= due {
			due = l.now.Add(e.opts.Warm.Collect(snap.Load(), l.now))
		}
	}
	b.ReportMetric(float64(threadTime(b)-began)/float64(served), "cpu-ns/op")
}

func threadTime(t testing.TB) int64 {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &now); err != nil {
		t.Fatal(err)
	}
	return now.Nano()
}
