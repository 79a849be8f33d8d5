//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"roost/internal/traffic/protocol/h2"
)

var sessionSeeds = flag.Int("session-seeds", 40, "how many seeds TestRandomSessions runs")

// The seed determines sizes, windows, priorities, and where bytes are split. With an even seed nothing fails, and every request must be
// served. With an odd seed, streams are reset and connections break, and a body must be either exact or visibly incomplete. All timeouts
// are an hour, so that none can hide a lost wake-up.
func TestRandomSessions(t *testing.T) {
	t.Parallel()
	skipIfRaced(t)
	text := numbered(1 << 19)
	for seed := range *sessionSeeds {
		t.Run(strconv.Itoa(seed), func(t *testing.T) { newRandomSessions(t, seed, text).run() })
	}
}

type randomSessions struct {
	*sessionLoop
	rnd     *rand.Rand
	text    []byte
	breaks  bool
	h1Nodes bool
	clients []*framePeer
	calls   []*randomCall // a request's path is its index here
	input   map[*fakeFD][]byte
	leaving map[*framePeer]uint32 // the last stream of a node's GOAWAY
}

type randomCall struct {
	*peerStream
	up, down []byte
	trailers []string // of the response
	started  bool     // by a node
}

func newRandomSessions(t *testing.T, seed int, text []byte) *randomSessions {
	r := &randomSessions{rnd: rand.New(rand.NewPCG(uint64(seed), 2)), text: text, breaks: seed%2 == 1, h1Nodes: seed%3 == 0,
		input: map[*fakeFD][]byte{}, leaving: map[*framePeer]uint32{}}
	r.sessionLoop = newSessionLoop(t, func(set *setup) {
		l := &set.listener
		p := &set.pool
		for _, d := range []*time.Duration{&l.HeadTimeout, &l.IdleTimeout, &l.BodyTimeout, &l.SendTimeout, &p.ConnectTimeout, &p.HeadTimeout, &p.BodyTimeout, &p.IdleTimeout} {
			*d = time.Hour
		}
		if !r.h1Nodes {
			h2Nodes(set)
		}
		if seed%5 == 0 {
			p.MaxInFlight = 2
			p.QueueLen = 100
			p.QueueTimeout = time.Hour
		}
	}, "192.0.2.12:80")
	r.nodeWindow = 500 + r.size()
	r.nodeSettings = []http2.Setting{windowOf(1000 + r.size()), {ID: http2.SettingMaxConcurrentStreams, Val: 1 + r.rnd.Uint32N(10)}, {ID: http2.SettingHeaderTableSize}}
	for range 3 {
		c := r.connect(windowOf(1000 + r.size()))
		c.fd.window = 500 + r.size()
		r.clients = append(r.clients, c)
	}
	r.kernel.deterministic = false
	r.kernel.dialsSucceed = !r.breaks
	r.kernel.rnd = r.rnd
	return r
}

// size returns a random size, with small and large ones equally likely.
func (r *randomSessions) size() int { return r.rnd.IntN(400_000) >> (r.rnd.IntN(5) * r.rnd.IntN(6)) }

func (r *randomSessions) oneIn(n int) bool { return r.rnd.IntN(n) == 0 }

func (r *randomSessions) run() {
	const calls = 16
	waits := func(c *randomCall) bool { return !c.ended && c.reset == "" && !c.closedWithoutData && !c.peer.stopped }
	for turn := 0; len(r.calls) < calls || slices.ContainsFunc(r.calls, waits); turn++ {
		if turn == 50_000 {
			r.t.Fatalf("a call has not ended after %d turns: %v", turn, r.calls[slices.IndexFunc(r.calls, waits)])
		}
		for len(r.calls) < calls && r.oneIn(3) {
			r.sendCall()
		}
		if r.breaks && r.oneIn(15+turn/4) {
			r.breakOne()
		}
		if r.act(); turn%100 == 0 {
			r.kernel.now = r.kernel.now.Add(queueCheckEvery)
		}
		r.turn()
	}
	r.kernel.deterministic = true
	r.settle()
	r.check()
}

func (r *randomSessions) sendCall() {
	n := len(r.calls)
	call := &randomCall{up: r.text[n:][:r.size()], down: r.text[100+n:][:r.size()]}
	fields := []string{"priority", fmt.Sprintf("u=%d, i=?%d", r.rnd.IntN(3), r.rnd.IntN(2))}
	var trailers []string
	if r.oneIn(2) {
		fields = append(fields, "content-length", strconv.Itoa(len(call.up)))
	} else if r.oneIn(2) {
		trailers = []string{"sum", "up"}
	}
	call.peerStream = r.clients[r.rnd.IntN(len(r.clients))].request("POST", fmt.Sprint("/", n), fields...).finish(call.up, trailers...)
	r.calls = append(r.calls, call)
}

func (r *randomSessions) callOf(path string) *randomCall {
	n, err := strconv.Atoi(path[1:])
	if err != nil {
		r.t.Fatal(err)
	}
	return r.calls[n]
}

func (r *randomSessions) start(path string) *randomCall {
	call := r.callOf(path)
	if call.started {
		r.t.Fatalf("nodes processed the request %s twice", path)
	}
	call.started = true
	return call
}

func (r *randomSessions) act() {
	for _, fd := range r.dialled {
		if fd.connecting && r.oneIn(3) {
			fd.connecting = false
			fd.changed = true
		}
		if r.h1Nodes && !fd.eof && len(fd.out) > 0 {
			r.serveHTTP1(fd)
		}
	}
	for _, n := range r.nodes {
		for _, st := range n.streams {
			if last, leaves := r.leaving[n]; st.heads != nil && !st.began && !st.closedWithoutData && !n.stopped && (!leaves || st.id <= last) && (st.ended || r.oneIn(100)) {
				r.serveStream(st)
			}
		}
	}
	for _, p := range r.peers {
		if p.stopped || r.oneIn(3) {
			continue
		}
		p.frameSize = min(300+r.size(), h2.MaxFrame)
		p.padding = nil
		if r.oneIn(5) {
			p.padding = make([]byte, r.rnd.IntN(256))
		}
		if len(p.streams) == 1 && r.oneIn(10) {
			p.allow(1 + r.size()/8)
		}
		p.step(r.size(), 1+r.size())
	}
}

func (r *randomSessions) serveStream(st *peerStream) {
	call := r.start(st.field(":path"))
	fields := []string{":status", "200"}
	if r.oneIn(4) {
		st.head(false, ":status", "103")
	}
	if r.oneIn(2) {
		fields = append(fields, "content-length", strconv.Itoa(len(call.down)))
	} else if r.oneIn(2) {
		call.trailers = []string{"sum", "down"}
	}
	st.head(false, fields...).finish(call.down, call.trailers...)
}

func (r *randomSessions) serveHTTP1(fd *fakeFD) {
	r.input[fd] = append(r.input[fd], fd.takeOutput(r.size())...)
	in := bufio.NewReader(bytes.NewReader(r.input[fd]))
	req, err := http.ReadRequest(in)
	if err != nil || len(r.input[fd]) < len(r.callOf(req.URL.Path).up) {
		return
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return
	}
	call := r.start(req.URL.Path)
	if _, err := in.ReadByte(); err != io.EOF || !bytes.Equal(body, call.up) {
		r.t.Fatalf("the node received %s with %d bytes, and the next read returned %v; want the %d bytes sent, then EOF", req.URL, len(body), err, len(call.up))
	}
	out := withLength(call.down)
	if r.oneIn(2) {
		out = []byte("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
		call.trailers = []string{"sum", "down"}
		for chunk := range slices.Chunk(call.down, 100+r.size()) {
			out = fmt.Appendf(out, "%x\r\n%s\r\n", len(chunk), chunk)
		}
		out = append(out, "0\r\nSum: down\r\n\r\n"...)
	}
	r.input[fd] = nil
	if r.breaks && r.oneIn(5) {
		out = out[:max(0, len(out)-1-r.size())]
		fd.eof = true
	}
	fd.receive(out)
}

func (r *randomSessions) breakOne() {
	p := r.peers[r.rnd.IntN(len(r.peers))]
	_, leaves := r.leaving[p]
	switch {
	case r.oneIn(12):
		p.stopped = true
		p.fd.receiveReset()
	case r.oneIn(12):
		p.stopped = true
		p.fd.receiveEOF()
	case r.oneIn(3) && !leaves && slices.Contains(r.nodes, p):
		r.leaving[p] = 0
		for _, st := range p.streams {
			if st.began {
				r.leaving[p] = st.id
			}
		}
		p.WriteGoAway(r.leaving[p], http2.ErrCodeNo, nil)
	case len(p.streams) > 0:
		if st := p.streams[r.rnd.IntN(len(p.streams))]; st.began {
			st.sendReset(http2.ErrCode(r.rnd.IntN(10)))
		} else {
			st.sendReset(http2.ErrCodeRefusedStream)
		}
	}
}

func (r *randomSessions) check() {
	exact := func(st *peerStream, want []byte) {
		if !bytes.HasPrefix(want, st.body) || (st.ended && len(st.body) != len(want)) {
			r.t.Errorf("the peer has %v; want a prefix of the %d bytes sent, and all of them if the stream ended", st, len(want))
		}
	}
	for _, call := range r.calls {
		ok := call.field(":status") == "200"
		if ok {
			exact(call.peerStream, call.down)
		}
		if served := ok && call.ended; (!served && !r.breaks) || (served && (call.trailers != nil) != (call.field("sum") == "down")) {
			r.t.Errorf("the client has %v; want a complete 200 with trailers %q (failures allowed: %v)", call, call.trailers, r.breaks)
		}
	}
	for _, n := range r.nodes {
		for _, st := range n.streams {
			exact(st, r.callOf(st.field(":path")).up)
		}
	}
	for _, p := range r.peers {
		if p.goAways != nil {
			r.t.Errorf("a peer received the GOAWAYs %v, want none", p.goAways)
		}
	}
	r.loop.slab.all(func(c *conn) {
		if c.isStream() || c.exchange != nil || (c.state == multiplexing && c.stream.session.grown != 0) {
			r.t.Errorf("a stream, exchange or grown window leaked: connection %+v, stream %+v", c, c.stream)
		}
	})
}
