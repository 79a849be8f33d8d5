//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strings"
	"testing"
	"time"

	"roost/internal/core"
	"roost/internal/testkit/budgettest"
	"roost/internal/traffic/buffer"
	"roost/internal/traffic/engine/enginetest"
)

const (
	bufferLimit = 400_000
	postHead    = "POST /k HTTP/1.1\r\nHost: h\r\n"
	chunkedPost = postHead + "Transfer-Encoding: chunked\r\n\r\n"
)

func newBufferingLoop(t *testing.T) *sessionLoop {
	s := newSessionLoop(t, func(s *setup) {
		s.pool.BufferBody = bufferLimit
		s.listener.BodyTimeout = 30 * time.Second
	})
	s.nodeWindow = 4 * bufferLimit
	return s
}

func postOfLength(n int) string { return fmt.Sprintf("%sContent-Length: %d\r\n\r\n", postHead, n) }
func chunkOf(n int) string      { return fmt.Sprintf("%x\r\n%s\r\n", n, strings.Repeat("~", n)) }

// requestAt parses what a node has received.
func requestAt(t *testing.T, node *fakeFD) (r *http.Request, body []byte) {
	t.Helper()
	r, err := http.ReadRequest(bufio.NewReader(bytes.NewReader(node.out)))
	if err == nil {
		body, err = io.ReadAll(r.Body)
	}
	if err != nil {
		t.Fatalf("the node received %d bytes that begin with %.200q: %v", len(node.out), node.out, err)
	}
	return r, body
}

func TestBufferBodyWaitsOnlyForBodiesThatFit(t *testing.T) {
	for _, c := range []struct {
		name, first, rest string
		size              int
		wantWait          bool
		wantLength        int64
	}{
		{"small", postOfLength(2) + "~", "~", 2, true, 2},
		{"at the limit", postOfLength(bufferLimit) + strings.Repeat("~", bufferLimit-1), "~", bufferLimit, true, bufferLimit},
		{"over the limit", postOfLength(bufferLimit + 1), strings.Repeat("~", bufferLimit+1), bufferLimit + 1, false, bufferLimit + 1},
		{"chunked", chunkedPost + chunkOf(5000) + chunkOf(bufferLimit-5000), "0\r\n\r\n", bufferLimit, true, bufferLimit},
		{"chunked and empty", chunkedPost, "0\r\n\r\n", 0, true, 0},
		{"chunked with a trailer", chunkedPost + chunkOf(10), "0\r\nDigest: x\r\n\r\n", 10, true, -1},
		{"chunked over the limit", chunkedPost + chunkOf(bufferLimit+1), chunkOf(9) + "0\r\n\r\n", bufferLimit + 10, false, -1},
		{"gRPC", postHead + "Content-Type: application/grpc\r\nTE: trailers\r\nContent-Length: 2\r\n\r\n~", "", 0, false, 0},
	} {
		s := newBufferingLoop(t)
		client := s.send(1<<20, c.first)
		if waits := len(s.dialled) == 0; waits != c.wantWait {
			t.Errorf("%s: the request waits for its body: %v, want %v", c.name, waits, c.wantWait)
		}
		if c.rest == "" {
			continue
		}
		client.receive([]byte(c.rest))
		s.settle()
		if r, body := requestAt(t, s.node(0)); len(body) != c.size || r.ContentLength != c.wantLength {
			t.Errorf("%s: the node received %d bytes with the length %d, want %d and %d", c.name, len(body), r.ContentLength, c.size, c.wantLength)
		}
		if held := s.loop.engine.heldBodies.Load(); held != 0 {
			t.Errorf("%s: %d bytes are still held, want 0", c.name, held)
		}
	}
}

func TestBufferedBodyArrivesUnchangedHoweverItIsSplit(t *testing.T) {
	for seed := range uint64(40) {
		random := rand.New(rand.NewPCG(seed, 0))
		want := make([]byte, random.IntN(bufferLimit*3/2))
		for i := range want {
			want[i] = byte(random.Uint32())
		}
		var text []byte
		for rest := want; len(rest) > 0; {
			n := min(len(rest), 1+random.IntN(1<<random.IntN(19)))
			text = fmt.Appendf(text, "%x\r\n%s\r\n", n, rest[:n])
			rest = rest[n:]
		}
		text = append(text, "0\r\n\r\nGET /k HTTP/1.1\r\nHost: h\r\n\r\n"...)

		s := newBufferingLoop(t)
		client := s.send(1<<20, chunkedPost)
		for len(text) > 0 {
			n := min(len(text), 1+random.IntN(1<<random.IntN(19)))
			client.receive(text[:n])
			text = text[n:]
			s.settle()
		}
		node := s.node(0)
		if _, body := requestAt(t, node); !bytes.Equal(body, want) {
			t.Fatalf("seed %d: the node received %d bytes that differ from the %d sent", seed, len(body), len(want))
		}
		node.out = nil
		node.receive([]byte("HTTP/1.1 204 No Content\r\n\r\n"))
		if s.settle(); !bytes.HasPrefix(node.out, []byte("GET /k ")) {
			t.Fatalf("seed %d: the node then received %.40q, want the next request", seed, node.out)
		}
	}
}

func TestBufferBodyAnswersExpectItself(t *testing.T) {
	s := newBufferingLoop(t)
	client := s.send(1<<20, postHead+"Expect: 100-continue\r\nContent-Length: 2\r\n\r\n")
	if !bytes.HasPrefix(client.out, []byte("HTTP/1.1 100 ")) {
		t.Fatalf("the client received %q, want a 100", client.out)
	}
	client.receive([]byte("ok"))
	s.settle()
	if r, body := requestAt(t, s.node(0)); r.Header.Get("Expect") != "" || string(body) != "ok" {
		t.Errorf("the node received the fields %v and the body %q, want no Expect and ok", r.Header, body)
	}
}

func TestBrokenBufferedBodyReachesNoNode(t *testing.T) {
	for status, end := range map[int]func(*sessionLoop, *fakeFD){
		400: func(_ *sessionLoop, client *fakeFD) { client.receive([]byte("no chunk\r\n")) },
		408: func(s *sessionLoop, _ *fakeFD) { s.pass(31 * time.Second) },
	} {
		s := newBufferingLoop(t)
		client := s.send(1<<20, chunkedPost+chunkOf(300_000))
		end(s, client)
		s.settle()
		if got, held := replyOn(client), s.loop.engine.heldBodies.Load(); got.status != status || len(s.dialled) > 0 || held != 0 {
			t.Errorf("status %d after %d dials, with %d bytes held; want %d, 0 and 0", got.status, len(s.dialled), held, status)
		}
	}
}

func TestBodyIsStreamedWhenBodyMemoryIsUsedUp(t *testing.T) {
	s := newBufferingLoop(t)
	s.loop.engine.opts.BodyMemory = 200_000
	client := s.send(1<<20, postOfLength(bufferLimit)+strings.Repeat("~", bufferLimit-1))
	if len(s.dialled) == 0 {
		t.Fatal("the request waits for its body, want it streamed")
	}
	client.receive([]byte("~"))
	s.settle()
	if _, body := requestAt(t, s.node(0)); len(body) != bufferLimit {
		t.Errorf("the node received %d bytes, want %d", len(body), bufferLimit)
	}
}

func TestBufferBodyWithAKeyInTheBody(t *testing.T) {
	for name, setsItLate := range map[string]bool{"from the start": false, "by a reload during the search": true} {
		s := newBufferingLoop(t)
		s.loop.engine.opts.Snapshot.Load().Listeners[0].Routes[0].Keys = []core.KeyProgram{{Ops: []core.KeyOp{{From: core.FromJSON, Name: "key"}}}}
		setLimit := func(n int32) { s.changePool(func(p *core.PoolView) { p.Settings.BufferBody = n }) }
		if setsItLate {
			setLimit(0)
		}
		parts := []string{`{"a":"` + strings.Repeat("x", 200_000), `","key":"k",`, `"b":1}`}
		want := strings.Join(parts, "")
		client := s.send(1<<20, postOfLength(len(want))+parts[0])
		setLimit(bufferLimit)
		client.receive([]byte(parts[1]))
		if s.settle(); (len(s.dialled) > 0) != setsItLate {
			t.Errorf("%s: %d dials once the key has arrived; want one: %v", name, len(s.dialled), setsItLate)
		}
		client.receive([]byte(parts[2]))
		s.settle()
		if _, body := requestAt(t, s.node(0)); string(body) != want {
			t.Errorf("%s: the node received %d bytes, want the body of %d", name, len(body), len(want))
		}
	}
}

func TestBufferedBodyAllocatesNothing(t *testing.T) {
	if !budgettest.Delegate(t) {
		checkLongBodyAllocatesNothing(t, func(s *enginetest.Setup) { s.Pool.BufferBody = 1 << 20 })
	}
}

func TestSlowBufferedBodiesStayWithinTheirMemory(t *testing.T) {
	const clients, limit = 20, 2 << 20
	s := newBufferingLoop(t)
	s.loop.engine.opts.BodyMemory = limit
	var all []*fakeFD
	for range clients {
		client := s.send(1<<20, postOfLength(bufferLimit))
		for range 10 {
			client.receive(make([]byte, 10_000))
			s.settle()
		}
		all = append(all, client)
	}
	if held := (clients - len(s.dialled)) * (ownBodyBytes + buffer.BlockSize); held == 0 || held > limit {
		t.Errorf("the waiting bodies have blocks of %d bytes, want some, and at most %d", held, limit)
	}
	for _, client := range all {
		client.receiveReset()
	}
	if s.settle(); s.loop.engine.heldBodies.Load() != 0 {
		t.Errorf("%d bytes are held after all clients have left, want 0", s.loop.engine.heldBodies.Load())
	}
}

func TestSlowBufferedBodyDoesNotUseUpTheTimeForRetries(t *testing.T) {
	s := newSessionLoop(t, func(s *setup) {
		s.pool.BufferBody = bufferLimit
		s.pool.HeadTimeout = 5 * time.Second
		s.listener.BodyTimeout = 30 * time.Second
	})
	client := s.send(1<<20, postOfLength(2)+"~")
	s.pass(10 * time.Second)
	client.receive([]byte("~"))
	s.settle()
	if waited := s.loop.exchanges[0].Waited(s.loop.now); waited > time.Second {
		t.Errorf("the request has waited %v for a node, want the upload not to count", waited)
	}
}
