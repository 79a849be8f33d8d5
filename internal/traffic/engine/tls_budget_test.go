//go:build linux

package engine

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
)

// crypto/tls keeps a buffer for the largest record so far. The rest is its state, two ciphers and the engine's own state.
func TestAnIdleTLSConnectionIsSmall(t *testing.T) {
	if testing.Short() {
		t.Skip("slow; run make long")
	}
	if budgettest.Delegate(t) {
		return
	}
	for _, x := range []struct{ body, most int }{{100, 8 << 10}, {32 << 10, 26 << 10}} {
		d := openTLS(t, func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			w.Write(make([]byte, x.body))
		}, func(d *tlsProxy, _ *core.Snapshot) { d.conf.MinVersion = tls.VersionTLS13 })
		conf := d.client()
		conf.DynamicRecordSizingDisabled = true
		// Two buffers keep the size of the ClientHello, and the budget is for one of about 1,500 bytes. Go's default is larger.
		conf.MinVersion = tls.VersionTLS13
		conf.CurvePreferences = []tls.CurveID{tls.X25519MLKEM768}
		connect := func() {
			s := d.handshake(d.dial(), conf)
			fmt.Fprintf(s, "POST / HTTP/1.1\r\nHost: h\r\nContent-Length: %d\r\n\r\n", x.body)
			s.Write(make([]byte, x.body))
			readOKBody(t, bufio.NewReader(s))
		}
		connect() // excludes one-time allocations
		const n = 300
		before := heapInUse()
		for range n {
			connect()
		}
		each := (heapInUse() - before) / n
		t.Logf("after records of %d bytes: %d bytes each", min(x.body, maxRecord), each)
		if each > x.most {
			t.Errorf("after records of %d bytes, an idle connection and its client's socket hold %d bytes, want at most %d", min(x.body, maxRecord), each, x.most)
		}
	}
}

func TestClosedLongLivedTLSConnectionsAreReportedAsFreed(t *testing.T) {
	d := openTLS(t, func(http.ResponseWriter, *http.Request) {}, func(*tlsProxy, *core.Snapshot) {})
	s := d.handshake(d.dial(), d.client())
	send(t, s, getRequest)
	readOKBody(t, bufio.NewReader(s))
	freed := 0
	onLoops(d.e, func(l *loop) {
		l.slab.all(func(c *conn) {
			c.created = c.created.Add(-time.Minute)
			l.forceAbort(c)
		})
		freed = l.freedTLS
	})
	if freed != minTLSState {
		t.Errorf("freedTLS after closing one connection = %d bytes, want %d", freed, minTLSState)
	}
}

// heapInUse returns the number of live bytes on the heap.
// heapInUse returns the least of several readings. The sync.Pools are empty only after the second collection, and a
// reading includes the garbage of any periodic job that a loop has just run.
func heapInUse() int {
	least := math.MaxInt
	for range 5 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		least = min(least, int(m.HeapAlloc))
	}
	return least
}

func TestStalledHandshakesFitTheirEstimate(t *testing.T) {
	if budgettest.Delegate(t) {
		return
	}
	d := openTLS(t, echo, nil)
	server, client := net.Pipe()
	go tls.Client(client, d.client()).Handshake()
	hello := make([]byte, 4096) // has a post-quantum key share
	size, _ := server.Read(hello)
	client.Close()
	stall := func(n int) (memory int) {
		for range n {
			c := d.dial()
			send(t, c, string(hello[:size]))
			if _, err := c.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
		}
		var m runtime.MemStats
		runtime.ReadMemStats(&m) // before a collection shrinks the stacks
		return int(m.StackInuse) + heapInUse()
	}
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	const n = 200
	before := stall(1)
	each := (stall(n) - before) / n
	t.Logf("%d bytes each", each)
	if each > startedHandshakeMemory {
		t.Errorf("a stalled handshake holds %d bytes, want at most %d", each, startedHandshakeMemory)
	}
}
