//go:build linux

package reactor

import (
	"net/netip"
	"runtime"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/traffic/enginetest"
	"roost/internal/traffic/warm"
)

// cannedKernel is a kernel that costs nothing: a client sends the next request as soon as it has its response, and
// nodes respond at once. What is left is our own cost.
type cannedKernel struct {
	kernel
	names       []token // by descriptor; the first ones are the clients'
	clients     int32
	calling     int32 // clients that are to be accepted
	spoke       []int32
	ask, answer []byte
}

func (p *cannedKernel) wait(events []event, _ time.Duration, _ bool) (n int, _ syscall.Errno) {
	if p.calling > 0 {
		events[0] = event{Events: evIn, Fd: tokenListen}
		return 1, 0
	}
	for i, fd := range p.spoke {
		events[i] = event{Events: evIn | evOut, Fd: p.names[fd].index, Pad: p.names[fd].gen}
	}
	n = len(p.spoke)
	p.spoke = p.spoke[:0]
	return n, 0
}

func (p *cannedKernel) setOptions(int32) {}

func (p *cannedKernel) listen(int32, token) syscall.Errno { return 0 }

func (p *cannedKernel) watch(fd int32, t token) syscall.Errno {
	p.names[fd] = t
	return 0
}

func (p *cannedKernel) accept(int32) (int32, netip.AddrPort, syscall.Errno) {
	if p.calling == 0 {
		return 0, netip.AddrPort{}, syscall.EAGAIN
	}
	p.calling--
	return p.calling, netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), 4711), 0
}

func (p *cannedKernel) dial(*target) (int32, syscall.Errno) {
	p.names = append(p.names, token{})
	return int32(len(p.names) - 1), 0
}

func (p *cannedKernel) recv(fd int32, b []byte) (int, syscall.Errno) {
	if fd < p.clients {
		return copy(b, p.ask), 0
	}
	return copy(b, p.answer), 0
}

func (p *cannedKernel) send(fd int32, b []byte) (int, syscall.Errno) {
	p.spoke = append(p.spoke, fd)
	return len(b), 0
}

func (p *cannedKernel) sendAll(all []ioOp) {
	for i := range all {
		all[i].n, all[i].errno = p.send(all[i].fd, all[i].b)
	}
}

func (p *cannedKernel) recvAll(all []ioOp) {
	for i := range all {
		all[i].n, all[i].errno = p.recv(all[i].fd, all[i].b)
	}
}

// What an exchange costs without the system's calls. cpu-ns/op counts the thread's own time only, for machines that are
// busy.
func BenchmarkExchange(b *testing.B) {
	b.Run("64 clients", func(b *testing.B) { benchmarkExchange(b, 64) })
	b.Run("1 client", func(b *testing.B) { benchmarkExchange(b, 1) })
}

// benchmarkExchange has so many clients, all of which speak in each turn.
func benchmarkExchange(b *testing.B, clients int32) {
	p := &cannedKernel{names: make([]token, clients), clients: clients, calling: clients,
		ask: []byte("GET /r/shop/cart?item=17 HTTP/1.1\r\nHost: shop.example\r\nUser-Agent: lean/1.0\r\nAccept: */*\r\nAccept-Encoding: gzip\r\n" +
			"Cookie: session=0123456789abcdef\r\nX-Key: tenant-17\r\nX-Request-Id: 7f3c9a\r\n\r\n"),
		answer: []byte("HTTP/1.1 200 OK\r\nDate: Tue, 14 Nov 2023 22:13:20 GMT\r\nServer: node\r\nContent-Type: text/plain\r\nContent-Length: 5\r\n\r\nhello")}
	var set enginetest.Setup
	set.Listener, set.Pool = enginetest.Settings()
	set.Pool.IdleConns = int(2 * clients)
	var snap atomic.Pointer[core.Snapshot]
	snap.Store(enginetest.Snapshot(&set, "192.0.2.11:80", "192.0.2.12:80", "192.0.2.13:80", "192.0.2.14:80"))
	served := 0
	e, err := newEngine(Options{Snapshot: &snap, Warm: warm.New(), Record: func(*core.Record) { served++ }}, func() (kernel, error) { return p, nil })
	if err != nil {
		b.Fatal(err)
	}
	ln := &listener{engine: e, source: unownedSocket{}, tlsConfig: noTLS, socketsClosed: make(chan struct{}), empty: make(chan struct{})}
	ln.refs.Store(1)
	e.register(ln)
	l := e.loops[0]
	l.addSocket(ln, 0)
	for served < int(clients) { // each has its connection to a node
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
			due = l.now + int64(e.opts.Warm.Collect(snap.Load(), l.now))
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
