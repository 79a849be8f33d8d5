//go:build linux

package engine

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/testkit/waittest"
	"roost/internal/traffic/engine/enginetest"
)

// Clients disconnect with a close or a reset, some in the middle of a request.
func TestTenThousandClientsLeakNothing(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	if budgettest.Delegate(t) {
		return
	}
	for name, secure := range map[string]bool{"clear text": false, "TLS": true} {
		echoes(t, "") // lets the runtime open its own descriptors first
		before := descriptors(t)
		t.Run(name, func(t *testing.T) {
			d := openTLS(t, echo, func(d *tlsProxy, _ *core.Snapshot) {
				d.loops = loopsOfTests
				if !secure {
					d.conf = nil
				}
			})
			visitAll(t, d, func(i int) error {
				c, err := net.Dial("tcp", d.addr)
				if err != nil {
					return err
				}
				defer c.Close()
				if i%4 == 0 {
					c.(*net.TCPConn).SetLinger(0)
				}
				var s net.Conn = enginetest.Guard(c)
				if secure {
					s = tls.Client(s, d.client())
				}
				if i%4 == 1 {
					_, err = io.WriteString(s, get[:len(get)/2])
					return err
				}
				if _, err = io.WriteString(s, get); err != nil || i%4 == 2 {
					return err
				}
				res, err := http.ReadResponse(bufio.NewReader(s), nil)
				if err == nil {
					_, err = io.Copy(io.Discard, res.Body)
				}
				return err
			})
		})
		if n := descriptors(t); n > before {
			t.Errorf("%s: %d descriptors are open after the clients left, want at most %d as before", name, n, before)
		}
	}
}

// visitAll runs 10,000 clients, 16 at a time. It fails the test if the heap grows after the first waves.
func visitAll(t *testing.T, d *tlsProxy, visit func(i int) error) {
	const waves, each, atOnce = 10, 1000, 16
	var sizes [waves]int
	for wave := range waves {
		var all sync.WaitGroup
		for k := range atOnce {
			all.Go(func() {
				for i := k; i < each; i += atOnce {
					if err := visit(i / atOnce); err != nil {
						t.Error(err)
						return
					}
				}
			})
		}
		all.Wait()
		waittest.Until(t, func() string {
			if n := d.e.Connections(0); n > 0 {
				return fmt.Sprintf("%d client connections are still open, want 0", n)
			}
			return ""
		})
		sizes[wave] = heapInUse()
	}
	t.Logf("bytes of heap after each thousand: %d", sizes)
	if first, last := sizes[1], sizes[waves-1]; last > first+1<<20 {
		t.Errorf("heap bytes after each wave = %d, want at most 1 MiB of growth after the second", sizes)
	}
}

// An idle tunnel costs two conn records and their shared state, and an idle keep-alive connection costs one record. The
// clients and the node are bare descriptors, so they use no heap.
func TestAnIdleConnectionIsSmall(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	b := &rawSockets{t: t}
	t.Cleanup(b.close)
	relays := startProxy(t, serveTCP, b.listen())
	b.checkHeap("an idle tunnel", 614+slabSlack, func() {
		c := b.dial(relays.addr)
		n := b.accept()
		b.write(c, "x")
		b.expect(n, "x")
		b.write(n, "x")
		b.expect(c, "x")
	})

	const ok = "HTTP/1.1 200 OK\r\n"
	requests := startProxy(t, nil, node(t, func(c *net.TCPConn, _ int) {
		for br := bufio.NewReader(c); ; {
			if _, err := http.ReadRequest(br); err != nil {
				return
			}
			io.WriteString(c, ok+"Content-Length: 0\r\n\r\n")
		}
	}))
	b.checkHeap("a connection between requests", 307+slabSlack, func() {
		c := b.dial(requests.addr)
		b.write(c, get)
		b.expect(c, ok)
		onLoops(requests.engine, func(*loop) {}) // the record may be written after the response
		requests.mu.Lock()
		requests.records = requests.records[:0] // the test's records do not count
		requests.mu.Unlock()
	})
}

const (
	idlers = 2000 // connections to measure; each tunnel needs four descriptors
	// slabSlack is the most that unused slab records add per connection: one chunk for each loop.
	slabSlack = loopsOfTests * slabChunk * int(unsafe.Sizeof(conn{})) / idlers
)

// rawSockets holds clients and a node that are bare descriptors.
type rawSockets struct {
	t        *testing.T
	listenFD int
	fds      []int
}

// checkHeap fails the test if each connection that open leaves behind costs more than most bytes of heap.
func (b *rawSockets) checkHeap(name string, most int, open func()) {
	b.t.Helper()
	open() // excludes one-time allocations
	b.fds = slices.Grow(b.fds, 2*idlers)
	before := heapInUse()
	for range idlers {
		open()
	}
	each := (heapInUse() - before) / idlers
	b.t.Logf("%s: %d bytes", name, each)
	if each > most {
		b.t.Errorf("%s holds %d bytes of heap, want at most %d", name, each, most)
	}
}

// socket returns a blocking socket with a receive timeout.
func (b *rawSockets) socket() int {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		b.t.Fatal(err)
	}
	b.fds = append(b.fds, fd)
	if err := unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, new(unix.NsecToTimeval(int64(waittest.HangTimeout)))); err != nil {
		b.t.Fatal(err)
	}
	return fd
}

func (b *rawSockets) listen() (addr string) {
	b.listenFD = b.socket()
	if err := errors.Join(unix.Bind(b.listenFD, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}), unix.Listen(b.listenFD, 64)); err != nil {
		b.t.Fatal(err)
	}
	name, err := unix.Getsockname(b.listenFD)
	if err != nil {
		b.t.Fatal(err)
	}
	return fmt.Sprintf("127.0.0.1:%d", name.(*unix.SockaddrInet4).Port)
}

func (b *rawSockets) accept() int {
	fd, err := retryEINTR(func() (fd int, err error) {
		fd, _, err = unix.Accept4(b.listenFD, unix.SOCK_CLOEXEC)
		return fd, err
	})
	if err != nil {
		b.t.Fatalf("accept: %v", err)
	}
	b.fds = append(b.fds, fd)
	return fd
}

func (b *rawSockets) dial(addr string) int {
	to := netip.MustParseAddrPort(addr)
	fd := b.socket()
	if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: to.Addr().As4(), Port: int(to.Port())}); err != nil {
		b.t.Fatal(err)
	}
	return fd
}

func (b *rawSockets) write(fd int, s string) {
	if _, err := unix.Write(fd, []byte(s)); err != nil {
		b.t.Fatal(err)
	}
}

// expect reads once from fd, and fails the test unless the data starts with s.
func (b *rawSockets) expect(fd int, s string) {
	var got [1024]byte
	n, err := retryEINTR(func() (int, error) { return unix.Read(fd, got[:]) })
	if err != nil || !strings.HasPrefix(string(got[:n]), s) {
		b.t.Fatalf("read %q, error %v; want the prefix %q", got[:max(n, 0)], err, s)
	}
}

// retryEINTR repeats a call that a signal of Go's scheduler interrupts. The kernel does not restart calls that have a timeout.
func retryEINTR(call func() (int, error)) (n int, err error) {
	for {
		if n, err = call(); err != unix.EINTR {
			return n, err
		}
	}
}

func (b *rawSockets) close() {
	for _, fd := range b.fds {
		unix.Close(fd)
	}
}
