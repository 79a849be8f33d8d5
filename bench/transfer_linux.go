package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

// measureTransfers runs a Transfer case. No time is measured, so the nodes and clients run in this process. Each
// round starts the contestants anew, because they keep their memory.
func (h *harness) measureTransfers(ctx context.Context, c Case, rounds int) (Result, error) {
	res := Result{Case: c}
	entrants := h.entrants(c)
	for _, f := range entrants {
		res.Rows = append(res.Rows, f.emptyRow())
	}
	for n := range rounds {
		for i, f := range entrants {
			s, err := h.sampleTransfers(ctx, c, f)
			if ctx.Err() != nil {
				return res, ctx.Err()
			}
			if err != nil {
				res.Rows[i].Invalid = firstLine(err.Error())
			}
			res.Rows[i].Rounds = append(res.Rows[i].Rounds, s)
		}
		h.note("%s: round %d of %d", c.Name, n+1, rounds)
	}
	res.settle()
	return res, nil
}

func (h *harness) sampleTransfers(ctx context.Context, c Case, f found) (s Sample, err error) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return s, err
	}
	node := &transferNode{done: ctx.Done()}
	server := &http.Server{Handler: node, ConnState: func(conn net.Conn, _ http.ConnState) { limitSendBuffer(conn) }}
	running.Go(func() { server.Serve(ln) })
	defer server.Close()

	r, err := h.start(ctx, f, c, []int{ln.Addr().(*net.TCPAddr).Port}, -1)
	if err != nil {
		return s, err
	}
	defer r.process.stop()
	defer cancel() // first, or the proxy would wait for its clients
	var ended, received atomic.Int64
	for i := range c.Conns {
		running.Go(func() {
			r.transfer(ctx, i, &received)
			ended.Add(1)
		})
		time.Sleep(2 * time.Millisecond)
	}
	time.Sleep(transferSeconds * time.Second)

	// No baseline is subtracted, because a proxy may have released garbage from its start since then.
	inProcess, err := memory(r.pids)
	if err != nil {
		return s, err
	}
	inKernel, err := kernelMemory(r.pids)
	conns := float64(c.Conns)
	s = Sample{Requests: node.begun.Load(), Errors: ended.Load(), Memory: float64(inProcess) / conns, Kernel: float64(inKernel) / conns}
	switch {
	case err != nil:
	case s.Errors > 0 || s.Requests != int64(c.Conns):
		err = fmt.Errorf("%d transfers have reached the node, and %d have ended", s.Requests, s.Errors)
	case c.Path != pathDeaf && float64(received.Load()) < 0.8*slowRate*transferSeconds*conns:
		err = fmt.Errorf("the clients have received only %d bytes", received.Load())
	}
	return s, err
}

// withMemory returns a command line for a program that finds only mib MiB in /proc/meminfo. Unlike a cgroup, that needs
// no root, and does not limit the program's sockets before it does so itself.
func withMemory(dir string, mib int, path string, args []string) (string, []string, error) {
	meminfo := filepath.Join(dir, "meminfo")
	err := os.WriteFile(meminfo, fmt.Appendf(nil, "MemTotal: %d kB\n", mib<<10), 0o644)
	wrapper := []string{"--map-root-user", "--mount", "sh", "-ec", `mount --bind "$0" /proc/meminfo; exec "$@"`, meminfo, path}
	return "unshare", append(wrapper, args...), err
}

// limitSendBuffer keeps the sockets of the bench from using up the kernel's memory for TCP, which would shrink
// those of the proxy too.
func limitSendBuffer(conn net.Conn) {
	if wrapper, ok := conn.(interface{ NetConn() net.Conn }); ok {
		conn = wrapper.NetConn()
	}
	conn.(*net.TCPConn).SetWriteBuffer(200 << 10)
}

// transfer runs client i until its transfer fails or ctx is done.
func (r *runner) transfer(ctx context.Context, i int, received *atomic.Int64) {
	conn, err := r.target.connect(ctx, i)
	if err != nil {
		return
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	limitSendBuffer(conn)

	// The limit applies below HTTP, as on a slow link. conn has its TLS already.
	c := r.setup.c
	slow := &slowConn{Conn: conn, began: time.Now()}
	client := http.Transport{Protocols: new(http.Protocols), DialContext: func(context.Context, string, string) (net.Conn, error) { return slow, nil }}
	client.Protocols.SetHTTP1(c.Streams == 0)
	client.Protocols.SetUnencryptedHTTP2(c.Streams > 0)
	req, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+c.Path, nil)
	req.Header.Set("X-Key", userKey(i))
	if c.Path == pathDeaf {
		req.Method = http.MethodPut
		req.Body = io.NopCloser(zeros{})
		req.ContentLength = endlessSize
	}
	if c.Upgrade {
		req.Header.Set("Connection", "upgrade")
		req.Header.Set("Upgrade", "websocket")
		req.Header.Set("Sec-WebSocket-Key", wsKey)
	}
	resp, err := client.RoundTrip(req)
	if err != nil {
		return
	}
	defer resp.Body.Close()
	for buf, n := make([]byte, 16<<10), 0; err == nil; received.Add(int64(n)) {
		n, err = resp.Body.Read(buf)
	}
}

// slowConn is read at slowRate.
type slowConn struct {
	net.Conn
	began time.Time
	bytes int
}

func (c *slowConn) Read(b []byte) (int, error) {
	time.Sleep(time.Until(c.began.Add(time.Duration(c.bytes) * time.Second / slowRate)))
	n, err := c.Conn.Read(b[:min(len(b), 16<<10)])
	c.bytes += n
	return n, err
}

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

// transferNode serves the paths of the Transfer cases.
type transferNode struct {
	done  <-chan struct{}
	begun atomic.Int64
}

func (n *transferNode) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == pathSmall {
		return
	}
	n.begun.Add(1)
	switch {
	case r.URL.Path == pathDeaf:
		<-n.done
	case r.URL.Path == pathFile:
		w.Header().Set("Content-Length", strconv.Itoa(fileSize))
		io.CopyN(w, zeros{}, fileSize)
	case r.Header.Get("Upgrade") == "":
		w.Header().Set("Content-Length", strconv.Itoa(endlessSize))
		io.CopyN(w, zeros{}, endlessSize)
	default:
		conn, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer conn.Close()
		const frameHead = "\x82\x7f\x00\x00\x00\x00\x40\x00\x00\x00" // binary, with endlessSize
		io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: "+wsAccept+"\r\n\r\n"+frameHead)
		io.CopyN(conn, zeros{}, endlessSize)
	}
}
