//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/engine/enginetest"
)

func TestBytesReadAheadOfATunnelAreNotLost(t *testing.T) {
	p := startProxy(t, nil, upgradingNode(t, "early", func(c *net.TCPConn, br *bufio.Reader) { io.Copy(c, br) }))
	c, br := p.tunnel("ahead") // in the same segment as the request, before the 101
	if n := p.live().Conns.Load(); n != 1 || p.live().InFlight.Load() != 0 {
		t.Errorf("the node counts %d connections and %d requests in flight, want 1 and 0", n, p.live().InFlight.Load())
	}
	io.WriteString(c, " and behind")
	c.CloseWrite()
	if b, err := io.ReadAll(br); err != nil || string(b) != "earlyahead and behind" {
		t.Errorf("the client read %q, error %v; want \"earlyahead and behind\"", b, err)
	}
	if r := p.wait(1); !r.Upgraded || r.Status != 101 || r.Aborted || r.BytesIn != 16 || r.BytesOut != 21 || r.Target != "/" || r.Host != "h" || r.Cause != "" {
		t.Errorf("record = %+v, want a clean upgrade (101) of / on host h, with BytesIn 16 and BytesOut 21", r)
	}
}

func TestTunnelSidesCloseIndependently(t *testing.T) {
	p := startProxy(t, nil, upgradingNode(t, "", func(c *net.TCPConn, br *bufio.Reader) {
		b, _ := io.ReadAll(br) // until the client has ended its side
		io.WriteString(c, "you said "+string(b))
	}))
	c, br := p.tunnel("")
	io.WriteString(c, "all")
	c.CloseWrite()
	if b, err := io.ReadAll(br); err != nil || string(b) != "you said all" {
		t.Errorf("after its half-close the client read %q, error %v; want \"you said all\"", b, err)
	}
	p.wait(1)

	received := make(chan string, 1)
	q := startProxy(t, nil, upgradingNode(t, "bye", func(c *net.TCPConn, br *bufio.Reader) {
		c.CloseWrite()
		b, _ := io.ReadAll(br)
		received <- string(b)
	}))
	c, br = q.tunnel("")
	if b, err := io.ReadAll(br); err != nil || string(b) != "bye" {
		t.Errorf("the client read %q, error %v; want \"bye\"", b, err)
	}
	io.WriteString(c, "still here")
	c.Close()
	if s := <-received; s != "still here" {
		t.Errorf("after its half-close the node read %q, want \"still here\"", s)
	}
	if r := q.wait(1); r.Aborted {
		t.Errorf("record = %+v, want no abort", r)
	}
}

func TestBrokenTunnelSideResetsTheOther(t *testing.T) {
	p := startProxy(t, nil, upgradingNode(t, "half of it", func(c *net.TCPConn, br *bufio.Reader) { c.SetLinger(0) }))
	_, br := p.tunnel("")
	if b, err := io.ReadAll(br); !errors.Is(err, syscall.ECONNRESET) || string(b) != "half of it" {
		t.Errorf("after the node's reset the client read %q, error %v; want \"half of it\" and ECONNRESET", b, err)
	}
	if r := p.wait(1); !r.Aborted || !strings.HasPrefix(r.Cause, "node connection failed: ") {
		t.Errorf("record = %+v, want Aborted with cause \"node connection failed\"", r)
	}

	broke := make(chan error, 1)
	q := startProxy(t, nil, upgradingNode(t, "", func(c *net.TCPConn, br *bufio.Reader) {
		_, err := io.Copy(io.Discard, br)
		broke <- err
	}))
	c, _ := q.tunnel("")
	c.SetLinger(0)
	c.Close()
	if err := <-broke; !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("after the client's reset the node's read returned %v, want ECONNRESET", err)
	}
	if r := q.wait(1); !r.Aborted || !strings.HasPrefix(r.Cause, "client connection failed: ") {
		t.Errorf("record = %+v, want Aborted with cause \"client connection failed\"", r)
	}
}

func TestResetAfterHalfCloseIsDetected(t *testing.T) {
	p := startProxy(t, nil, upgradingNode(t, "", func(c *net.TCPConn, br *bufio.Reader) {
		br.ReadByte()
		io.ReadAll(br) // until the client's FIN
		io.Copy(io.Discard, c)
	}))
	c, _ := p.tunnel("x")
	c.CloseWrite()
	c.SetLinger(0)
	c.Close()
	p.wait(1)
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) { clear(b); return len(b), nil }

func TestTunnelEndsWhenItsNodeIsCut(t *testing.T) {
	t.Parallel()
	for _, polite := range []bool{true, false} {
		p := startProxy(t, nil, upgradingNode(t, "", func(c *net.TCPConn, br *bufio.Reader) {
			io.Copy(io.Discard, br)
			if !polite {
				io.Copy(c, zeros{})
			}
		}))
		_, br := p.tunnel("")
		s := *p.snap.Load()
		s.Pools = append([]core.PoolView(nil), s.Pools...)
		s.Pools[0].Nodes = append([]core.NodeView(nil), s.Pools[0].Nodes...)
		s.Pools[0].Nodes[0].Cut = true
		p.snap.Store(&s)
		if b, err := io.ReadAll(br); len(b) != 0 || err != nil {
			t.Errorf("after the node was cut the client read %q, error %v; want a clean close without data", b, err)
		}
		if r := p.wait(1); !r.Aborted || r.Cause != causeCut {
			t.Errorf("record = %+v, want Aborted with cause %q", r, causeCut)
		}
	}
}

func TestTunnelSurvivesRetireUntilShutdownAbortsIt(t *testing.T) {
	p := startProxy(t, nil, upgradingNode(t, "", func(c *net.TCPConn, br *bufio.Reader) { io.Copy(c, br) }))
	c, br := p.tunnel("")
	p.engine.Retire(0)
	io.WriteString(c, "x")
	if b, err := br.ReadByte(); b != 'x' || err != nil {
		t.Fatalf("after Retire the client read %q, error %v; want the echo 'x'", b, err)
	}
	p.stop()
	if _, err := br.ReadByte(); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read after the engine stopped = %v, want ECONNRESET", err)
	}
	if r := p.wait(1); !r.Aborted || r.BytesIn != 1 || r.BytesOut != 1 {
		t.Errorf("record = %+v, want Aborted with BytesIn 1 and BytesOut 1", r)
	}
}

// Both directions carry data at the same time, with random sizes of writes and reads.
func TestTunnelForwardsBytesUnchanged(t *testing.T) {
	for seed := range uint64(8) {
		rnd := rand.New(rand.NewPCG(seed, 1))
		size := 1 << (10 + rnd.IntN(13))
		up := random(rnd, size)
		down := random(rnd, size)
		received := make(chan []byte, 1)
		p := startProxy(t, nil, upgradingNode(t, "", func(c *net.TCPConn, br *bufio.Reader) {
			var all sync.WaitGroup
			all.Go(func() { writeInPieces(c, down, seed); c.CloseWrite() })
			received <- readInPieces(br, seed)
			all.Wait()
		}))
		c, br := p.tunnel("")
		var all sync.WaitGroup
		all.Go(func() { writeInPieces(c, up, seed); c.CloseWrite() })
		if got := readInPieces(br, seed); !bytes.Equal(got, down) {
			t.Errorf("seed %d: the client received %d bytes, want the node's %d bytes unchanged", seed, len(got), len(down))
		}
		all.Wait()
		if got := <-received; !bytes.Equal(got, up) {
			t.Errorf("seed %d: the node received %d bytes, want the client's %d bytes unchanged", seed, len(got), len(up))
		}
		if r := p.wait(1); r.Aborted || r.BytesIn != int64(size) || r.BytesOut != int64(size) {
			t.Errorf("seed %d: record = %+v, want %d bytes each way and no abort", seed, r, size)
		}
		p.stop()
	}
}

func TestATunnelAllocatesNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	p := startProxy(t, serveTCP, echoes(t, ""))
	c, br := p.dial("")
	b := make([]byte, 100)
	roundTrip := func() {
		if _, err := c.Write(b); err != nil {
			t.Fatal(err)
		}
		if _, err := io.ReadFull(br, b); err != nil {
			t.Fatal(err)
		}
	}
	for _, size := range []int{100, 256 << 10} { // copied, then spliced
		b = make([]byte, size)
		if n := enginetest.Allocations(20, roundTrip); n > 0 {
			t.Errorf("echoing %d bytes through a tunnel makes %v allocations, want 0", size, n)
		}
	}
}

// Either side ends the tunnels, with a close or a reset.
func TestTenThousandTunnelsLeakNothing(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	echoes(t, "") // lets the runtime open its own descriptors first
	before := descriptors(t)
	t.Run("10000", churnTunnels)
	if n := descriptors(t); n > before {
		t.Errorf("%d descriptors are open after the tunnels ended, want at most %d as before", n, before)
	}
}

func churnTunnels(t *testing.T) {
	const waves, each = 20, 500
	p := startProxy(t, serveTCP, node(t, func(c *net.TCPConn, n int) {
		var b [1]byte
		c.Read(b[:])
		switch n % 3 {
		case 0:
			c.SetLinger(0)
		case 1:
			io.Copy(struct{ io.Writer }{c}, struct{ io.Reader }{c}) // avoids splice, whose pipes the runtime would keep open
		}
	}))
	p.mu.Lock()
	p.records = make([]core.Record, 0, waves*each) // preallocated, so that the records do not count as growth
	p.mu.Unlock()
	var heap [waves]uint64
	for wave := range waves {
		conns := make([]net.Conn, each)
		var all sync.WaitGroup
		for i := range 4 {
			all.Go(func() {
				for j := i; j < each; j += 4 {
					c, err := net.Dial("tcp", p.addr)
					if err != nil {
						t.Error(err)
						return
					}
					conns[j] = c
				}
			})
		}
		all.Wait()
		if t.Failed() {
			return
		}
		for i, c := range conns {
			io.WriteString(c, "x")
			if i%2 == 0 {
				c.(*net.TCPConn).CloseWrite()
				io.Copy(io.Discard, c)
			}
			c.Close()
		}
		p.wait((wave + 1) * each)
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		heap[wave] = m.HeapAlloc
	}
	if first, last := heap[1], heap[waves-1]; last > first+first/4+1<<20 {
		t.Errorf("heap bytes after each wave = %d, want growth of at most a quarter plus 1 MiB after the second", heap)
	}
}

func descriptors(t *testing.T) int {
	all, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip(err)
	}
	return len(all)
}

func random(rnd *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rnd.Uint32())
	}
	return b
}

// writeInPieces writes b in pieces of random sizes.
func writeInPieces(w io.Writer, b []byte, seed uint64) {
	rnd := rand.New(rand.NewPCG(seed, 2))
	for len(b) > 0 {
		n := min(len(b), 1+rnd.IntN(1<<rnd.IntN(20)))
		w.Write(b[:n])
		b = b[n:]
	}
}

// readInPieces reads r to its end with buffers of random sizes.
func readInPieces(r io.Reader, seed uint64) (all []byte) {
	rnd := rand.New(rand.NewPCG(seed, 3))
	b := make([]byte, 1<<20)
	for {
		n, err := r.Read(b[:1+rnd.IntN(1<<rnd.IntN(21))])
		all = append(all, b[:n]...)
		if err != nil {
			return all
		}
	}
}
