package engine

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"roost/internal/testkit/waittest"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/compress"
	"roost/internal/traffic/compress/workers"
	"roost/internal/traffic/engine/enginetest"
)

// jsonNode serves body. For /endless it repeats the body until the client disconnects. For /idle it
// sends the body once and keeps the response open.
func jsonNode(t *testing.T, body []byte) string {
	return enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		switch r.URL.Path {
		case "/endless":
			for {
				if _, err := w.Write(body); err != nil {
					return
				}
			}
		case "/idle":
			w.Write(body)
			http.NewResponseController(w).Flush()
			<-r.Context().Done()
		default:
			w.Header().Set("Content-Length", strconv.Itoa(len(body)))
			w.Write(body)
		}
	})
}

func (p *compressing) mustGet(c *http.Client, path, coding string) *http.Response {
	p.T.Helper()
	res, err := p.get(p.Ctx, c, path, coding)
	if err != nil {
		p.T.Fatal(err)
	}
	p.T.Cleanup(func() { res.Body.Close() })
	return res
}

// wantBody reads a response, and returns the number of bytes that were sent.
func wantBody(t *testing.T, res *http.Response, coding string, want []byte) int {
	t.Helper()
	var sent bytes.Buffer
	got, err := readDecoded(coding, io.TeeReader(res.Body, &sent))
	if encoding := res.Header.Get("Content-Encoding"); encoding != coding || err != nil || !bytes.Equal(got, want) {
		t.Fatalf("response has %d bytes with encoding %q, error %v; want the node's %d bytes with encoding %q", len(got), encoding, err, len(want), coding)
	}
	return sent.Len()
}

// holdWorkers sets the backlog, and keeps the workers from starting until the returned function is called.
func (p *compressing) holdWorkers(backlog int64) (release func()) {
	pool := &p.engine.compressors
	pool.Backlog = backlog
	held, release := context.WithCancel(p.engine.ctx)
	pool.Go = func(work func()) {
		p.engine.background.Go(func() {
			<-held.Done()
			work()
		})
	}
	onLoops(p.engine.Engine, func(*loop) {})
	return release
}

// held returns the memory of all responses, the number that are blocked by their client, and the
// number that wait for a worker.
func (p *compressing) held() (memory, blocked, working int64) {
	var m, b, w atomic.Int64
	onLoops(p.engine.Engine, func(l *loop) {
		for _, ex := range l.exchanges {
			m.Add(int64(ex.compression.memory() + ex.client.buffered() + ex.node.buffered()))
			if ex.awaitsWorker() {
				w.Add(1)
			} else if ex.client.writeBlocked() {
				b.Add(1)
			}
		}
	})
	return m.Load(), b.Load(), w.Load()
}

func TestResponsesAreNotCompressedWhileWorkersAreBusy(t *testing.T) {
	t.Parallel()
	body := records(1, 3000)
	proceed := make(chan struct{})
	p := startCompressing(t, nil, enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if r.URL.Path == "/late" {
			http.NewResponseController(w).Flush()
			<-proceed
		}
		w.Write(body)
	}))
	release := p.holdWorkers(workers.MinQueuedPiece)
	client := rawClient(t, false)
	var late [3]*http.Response
	for i := range late {
		late[i] = p.mustGet(client, "/late", "gzip")
	}
	close(proceed)
	waittest.For(t, "two pieces are queued, and the third is sent uncompressed", func() bool {
		_, _, working := p.held()
		return working == 2 && p.engine.Compression().StoredPieces == 1
	})

	wantBody(t, p.mustGet(client, "/", "gzip"), "", body)
	if stats := p.engine.Compression(); stats.Busy != 1 || stats.Gzip != 3 {
		t.Errorf("Compression() = %+v, want Busy 1 and Gzip 3", stats)
	}

	release()
	for _, res := range late {
		wantBody(t, res, "gzip", body)
	}
	wantBody(t, p.mustGet(client, "/", "zstd"), "zstd", body)
}

func TestClientMayLeaveWhileAWorkerHasItsPiece(t *testing.T) {
	t.Parallel()
	body := records(1, 60<<10)
	p := startCompressing(t, nil, jsonNode(t, body))
	release := p.holdWorkers(workers.BacklogPerWorker)
	client := rawClient(t, true)
	for i, path := range []string{"/", "/endless"} {
		ctx, leave := context.WithCancel(p.Ctx)
		var request sync.WaitGroup
		request.Go(func() { // the head of a body that has arrived whole waits for the worker too
			if res, err := p.get(ctx, client, path, "gzip"); err == nil {
				<-ctx.Done()
				res.Body.Close()
			}
		})
		waittest.For(t, "the piece is queued for a worker", func() bool {
			_, _, working := p.held()
			return working == 1
		})
		leave()
		request.Wait()
		if r := p.Wait(i + 1); !r.Aborted {
			t.Errorf("%s is not recorded as aborted", path)
		}
	}
	release()
	wantBody(t, p.mustGet(client, "/", "gzip"), "gzip", body)
	if n := p.engine.compressors.Queued.Load(); n != 0 {
		t.Errorf("%d bytes count as queued after all responses have ended, want 0", n)
	}
}

// withSmallSendBuffer keeps the kernel from buffering megabytes for each client of ln.
func withSmallSendBuffer(ln net.Listener) net.Listener {
	if raw, err := ln.(*net.TCPListener).SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_SNDBUF, 64<<10) })
	}
	return ln
}

func TestSlowReadersHoldOnePieceAndNoWorker(t *testing.T) {
	t.Parallel()
	body := records(1, 256<<10)
	for name, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		t.Run(name, func(t *testing.T) {
			const readers = 6
			p := startCompressing(t, func(s *enginetest.Setup) { s.Wrap = withSmallSendBuffer }, jsonNode(t, body))
			slow := rawClient(t, http2)
			slow.Transport.(*http.Transport).HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}
			for i := range readers {
				p.mustGet(slow, "/endless", []string{"gzip", "zstd"}[i%2])
			}
			var memory, blocked int64
			waittest.For(t, "writes to all slow readers are blocked", func() bool {
				memory, blocked, _ = p.held()
				return blocked == readers
			})
			if limit := int64(buffer.BlockSize + 64<<10); memory/readers > limit { // output and history
				t.Errorf("a slow reader holds %d bytes, want at most %d", memory/readers, limit)
			}
			if sent := wantBody(t, p.mustGet(rawClient(t, http2), "/", "gzip"), "gzip", body); sent > len(body)/2 {
				t.Errorf("beside the slow readers, a body of %d bytes was compressed to %d, want at most half", len(body), sent)
			}
		})
	}
}

func TestIdleStreamsHoldNoBuffers(t *testing.T) {
	t.Parallel()
	body := records(1, 20<<10)
	p := startCompressing(t, nil, jsonNode(t, body))
	client := rawClient(t, true)
	for i := range 50 {
		coding := []string{"gzip", "zstd"}[i%2]
		r, err := decoder(coding, p.mustGet(client, "/idle", coding).Body)
		if err == nil {
			_, err = io.ReadFull(r, make([]byte, len(body)))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	p.engine.Advance(sweepEvery)
	p.engine.Housekeeping()
	if memory, _, working := p.held(); memory != 0 || working != 0 {
		t.Errorf("idle streams hold %d bytes, and %d wait for a worker; want 0 and 0", memory, working)
	}
}

func TestTinyMessagesDoNotWaitForAWorker(t *testing.T) {
	t.Parallel()
	testTinyMessages(t, "gzip")
	testTinyMessages(t, "zstd")
}

func testTinyMessages(t *testing.T, coding string) {
	next := make(chan string, 1)
	defer close(next)
	p := startCompressing(t, nil, enginetest.Node(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/plain")
		http.NewResponseController(w).Flush()
		for message := range next {
			io.WriteString(w, message)
			http.NewResponseController(w).Flush()
		}
	}))
	p.holdWorkers(workers.BacklogPerWorker)
	next <- "token 0\n"
	r, err := decoder(coding, p.mustGet(rawClient(t, false), "/", coding).Body)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 5 {
		want := fmt.Sprintf("token %d\n", i)
		got := make([]byte, len(want))
		if _, err := io.ReadFull(r, got); err != nil || string(got) != want {
			t.Fatalf("%s: read message %q, error %v; want %q", coding, got, err, want)
		}
		next <- fmt.Sprintf("token %d\n", i+1)
	}
}

func TestBusyLoopEncodesShortPiecesOnlyIfItIsTheOnlyLoop(t *testing.T) {
	c := &compression{Job: workers.Job{Stream: compress.Stream{Coding: compress.Zstd}, Piece: &buffer.Buffer{B: make([]byte, 3<<10)}, Last: true}}
	for loops, want := range map[int]bool{1: true, 2: false} {
		l := &loop{engine: &Engine{opts: Options{Loops: loops}}, manyEvents: true}
		if got := l.mayEncodeHere(c); got != want {
			t.Errorf("with %d loops, mayEncodeHere = %t, want %t", loops, got, want)
		}
	}
}

func TestLoopEncodesLongerPiecesOnlyRarelyAndWhileIdle(t *testing.T) {
	l := &loop{}
	for i, step := range []struct {
		after      time.Duration
		size       int
		last, busy bool
		want       bool
	}{
		{0, 3 << 10, true, false, true},
		{0, 3 << 10, false, false, false},
		{0, 30 << 10, true, true, false},
		{0, 100 << 10, true, false, false},
		{0, 30 << 10, true, false, true},
		{idleEncodeGap / 2, 30 << 10, true, false, false},
		{0, 3 << 10, true, false, true},
		{idleEncodeGap / 2, 30 << 10, true, false, true},
	} {
		l.now = l.now.Add(step.after)
		l.manyEvents = step.busy
		c := &compression{Job: workers.Job{Stream: compress.Stream{Coding: compress.Zstd}, Piece: &buffer.Buffer{B: make([]byte, step.size)}, Last: step.last}}
		if got := l.mayEncodeHere(c); got != step.want {
			t.Errorf("step %d, %+v: mayEncodeHere = %t", i, step, got)
		}
	}
}
