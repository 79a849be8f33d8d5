package e2e

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/porttest"
	"roost/internal/testkit/waittest"
)

var memoryCgroup = flag.String("memory.cgroup", "", "`path` of a cgroup of version 2 with a memory.max of 128 MiB, for TestSlowTransfersIn128MiB")

// Without -memory.cgroup, which make hosts passes, the balancer has the same limits, but the kernel does not enforce them.
func TestSlowTransfersIn128MiB(t *testing.T) {
	node := listenOn(t, "127.0.0.1:0")
	// This server has no timeouts. On an emulated CPU, the balancer can take a minute from a connect to its request.
	serveWith(t, smallBuffers{node}, &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/file":
			w.Header().Set("Content-Length", strconv.Itoa(endless))
			writeEndlessly(w)
		case "/stream":
			writeEndlessly(w)
		case "/upload":
			<-t.Context().Done()
		}
	})})
	admin := porttest.Free(t)
	file := files(t.TempDir()).write(t, "roost.yaml", fmt.Appendf(nil, `
admin: { listen: %q }
listeners: { web: { address: "127.0.0.1:0", limits: { head_timeout: 5m, send_timeout: 5m } } }
routes: [ { key: none } ]
pools: { app: { nodes: [ %q ], health: { probe: none }, limits: { connect_timeout: 1m, body_timeout: 5m } } }
`, admin, node.Addr()))
	b := launchCommand(t, in128MiB(t, roostBinary(t), "serve", "-c", file), shortDir(t), admin)
	b.serving(t, 1)

	for _, load := range []struct {
		path            string
		clients, served int64
	}{{"/file", 200, 200}, {"/file", 2000, 100}, {"/stream", 2000, 100}, {"/upload", 2000, 100}, {"/file", 200, 200}} {
		crowd := slowCrowd{piece: 20 << 10, laterPause: 500 * time.Millisecond}
		if load.clients > 200 { // at the full rate, an emulated CPU would be slower than its clients
			crowd.piece = 6 << 10
			crowd.dialer.Control = receive32KiB
			crowd.laterPause = 5 * time.Second
		}
		stop := crowd.start(t, b.addr, load.path, load.clients)
		waittest.Within(t, 10*time.Minute, func() string {
			served := crowd.served.Load()
			failed := crowd.failed.Load()
			if served+failed < load.clients {
				return fmt.Sprintf("of %d clients of %s, %d are served and %d have failed", load.clients, load.path, served, failed)
			}
			return ""
		})
		served := crowd.served.Load()
		t.Logf("%d of %d clients of %s are served%s", served, load.clients, load.path, describeCgroup())
		if served < load.served {
			t.Errorf("want at least %d", load.served)
		}
		if load.path == "/upload" { // status lists a refusal only for a minute
			b.awaitInStatus(t, "out_of_resources")
		}
		client := newClient(t, false)
		began := time.Now()
		get(t, client, b.url("/small"))
		t.Logf("a small request took %v", time.Since(began).Round(time.Millisecond))
		client.CloseIdleConnections()
		stop()
		b.awaitConnections(t, 0)
	}
}

func in128MiB(t *testing.T, args ...string) *exec.Cmd {
	if *memoryCgroup != "" {
		return exec.Command("sh", append([]string{"-ec", `echo $$ >"$0/cgroup.procs"; exec "$@"`, *memoryCgroup}, args...)...)
	}
	if os.Geteuid() != 0 {
		missing(t, "a mount namespace needs root")
	}
	meminfo := files(t.TempDir()).write(t, "meminfo", []byte("MemTotal: 131072 kB\n"))
	return exec.Command("unshare", append([]string{"--mount", "sh", "-ec", `mount --bind "$0" /proc/meminfo; exec "$@"`, meminfo}, args...)...)
}

func describeCgroup() string {
	peak, _ := os.ReadFile(filepath.Join(*memoryCgroup, "memory.peak")) // since Linux 5.19
	if bytes, err := strconv.Atoi(strings.TrimSpace(string(peak))); err == nil {
		return fmt.Sprintf("; the peak so far is %d MiB", bytes>>20)
	}
	return ""
}

// endless is more bytes than any test transfers.
const endless = 1 << 36

func writeEndlessly(w io.Writer) {
	for piece, err := make([]byte, 16<<10), error(nil); err == nil; {
		_, err = w.Write(piece)
	}
}

// smallBuffers keeps the test's own sockets from using up the kernel's memory for TCP.
type smallBuffers struct{ net.Listener }

func (l smallBuffers) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err == nil {
		c.(*net.TCPConn).SetWriteBuffer(64 << 10)
	}
	return c, err
}

// slowCrowd counts clients that download two pieces a second, or upload to a node that reads nothing.
type slowCrowd struct {
	piece          int64
	laterPause     time.Duration // between the pieces of a download that counts as served
	dialer         net.Dialer
	served, failed atomic.Int64
}

func receive32KiB(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) { syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 16<<10) })
}

func (c *slowCrowd) start(t *testing.T, addr, path string, clients int64) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	pacer := newClient(t, false)
	for i := range clients {
		// Nothing limits the data that clients send before the balancer gets to read. On loopback, unlike on a
		// network, all of them could fill their sockets first.
		if path == "/upload" && i%50 == 0 {
			statusOf(t, pacer, "http://"+addr+"/small")
			pacer.CloseIdleConnections()
		}
		running.Go(func() {
			defer c.failed.Add(1)
			conn, err := c.dialer.DialContext(ctx, "tcp", addr)
			if err != nil {
				return
			}
			defer conn.Close()
			defer context.AfterFunc(ctx, func() { conn.Close() })()
			conn.(*net.TCPConn).SetLinger(0)
			conn.(*net.TCPConn).SetWriteBuffer(64 << 10)
			if path == "/upload" {
				c.upload(conn)
			} else {
				c.download(conn, path)
			}
		})
	}
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// download counts as served once it has read more than its own receive buffer holds.
func (c *slowCrowd) download(conn net.Conn, path string) {
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || resp.StatusCode != http.StatusOK {
		return
	}
	tick := time.Tick(500 * time.Millisecond)
	read := func(pieces int) bool {
		for ; pieces > 0 && err == nil; pieces-- {
			<-tick
			_, err = io.CopyN(io.Discard, resp.Body, c.piece)
		}
		return err == nil
	}
	if read(12) {
		c.served.Add(1)
		tick = time.Tick(c.laterPause)
		read(endless)
		c.served.Add(-1)
	}
}

// upload counts as served once it has been stalled for some seconds.
func (c *slowCrowd) upload(conn net.Conn) {
	fmt.Fprintf(conn, "PUT /upload HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", endless)
	conn.SetWriteDeadline(time.Now().Add(3 * time.Second))
	writeEndlessly(conn)
	conn.SetReadDeadline(time.Now().Add(time.Second))
	if _, err := conn.Read(make([]byte, 1)); os.IsTimeout(err) {
		c.served.Add(1)
		conn.SetReadDeadline(time.Time{})
		conn.Read(make([]byte, 1))
		c.served.Add(-1)
	}
}
