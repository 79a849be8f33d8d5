//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"math"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"roost/internal/core"
	"roost/internal/traffic/engine/enginetest"
	"roost/internal/traffic/protocol/h2"
)

// sessionLoop is a testLoop with HTTP/2 clients and nodes.
type sessionLoop struct {
	*testLoop
	peers        []*framePeer
	nodes        []*framePeer
	nodeSettings []http2.Setting
}

func h2Nodes(set *setup) { set.pool.Protocol = core.ProtocolH2C }

func newSessionLoop(t *testing.T, change func(*setup), nodes ...string) *sessionLoop {
	return &sessionLoop{testLoop: newTestLoop(t, func(set *setup) {
		set.listener.HTTP2 = true
		if change != nil {
			change(set)
		}
	}, append(nodes, oneNode)...)}
}

// connect returns a client that has exchanged settings.
func (s *sessionLoop) connect(settings ...http2.Setting) *framePeer {
	fd := &fakeFD{window: 1 << 20, in: []byte(h2.Preface)}
	s.socket.queue = append(s.socket.queue, fd)
	p := s.newPeer(fd, settings)
	s.settle()
	return p
}

// turn runs one turn of the loop. The clock does not advance if there are no events.
func (s *sessionLoop) turn() {
	s.loop.wakeAt = 0
	s.loop.turn()
	for _, fd := range s.dialled {
		if fd.owner == nil && bytes.HasPrefix(fd.out, []byte(h2.Preface)) {
			fd.takeOutput(len(h2.Preface))
			s.nodes = append(s.nodes, s.newPeer(fd, s.nodeSettings))
		}
	}
}

// settle runs the loop and its peers until all are idle.
func (s *sessionLoop) settle() {
	for quiet := 0; quiet < 3; quiet++ {
		for _, p := range s.peers {
			if !p.stopped && p.step(math.MaxInt, math.MaxInt) {
				quiet = 0
			}
		}
		if s.turn(); len(s.loop.runQueue) > 0 || s.loop.waitersDue {
			quiet = 0
		}
	}
}

func (s *sessionLoop) pass(d time.Duration) {
	for s.settle(); d > 0; d -= time.Second / 4 {
		s.kernel.now = s.kernel.now.Add(min(d, time.Second/4))
		s.settle()
	}
}

// atNode returns the last stream on which a node received a request for path.
func (s *sessionLoop) atNode(path string) (last *peerStream) {
	s.t.Helper()
	s.settle()
	for _, n := range s.nodes {
		for _, st := range n.streams {
			if st.field(":path") == path {
				last = st
			}
		}
	}
	if last == nil {
		s.t.Fatalf("no node received a request for %s; records: %+v", path, s.records)
	}
	return last
}

// expect checks that st has received a complete response. A nil body matches any body.
func (s *sessionLoop) expect(st *peerStream, status string, body []byte) {
	s.t.Helper()
	if s.settle(); st.field(":status") != status || !st.ended || (body != nil && !bytes.Equal(st.body, body)) {
		s.t.Fatalf("the client has %v; want a complete response with status %s and body %.30q (%d bytes)", st, status, body, len(body))
	}
}

// framePeer is an HTTP/2 client or node built on x/net's framer and HPACK. It respects the loop's
// flow-control windows, and fails the test if the loop violates the protocol.
type framePeer struct {
	*http2.Framer
	peerWindows
	t           *testing.T
	fd          *fakeFD
	in, out     bytes.Buffer
	block       bytes.Buffer
	encoder     *hpack.Encoder
	decoder     *hpack.Decoder
	blockIn     []byte
	blockEnds   bool
	streams     []*peerStream
	byID        map[uint32]*peerStream
	lastID      uint32
	settings    map[http2.SettingID]uint32 // received from the loop
	window      int                        // initial receive window of its streams
	acked       bool                       // the loop has acknowledged its settings
	stopped     bool                       // it neither reads nor writes
	frameSize   int
	padding     []byte
	pings       int
	goAways     []h2.Error
	goAwayAfter uint32
}

// peerWindows is the flow-control state of a stream or a connection.
type peerWindows struct {
	maySend, mayGet int
	unread          int
	paused          bool // no WINDOW_UPDATE is sent
}

type peerStream struct {
	peerWindows
	peer  *framePeer
	id    uint32
	heads [][]hpack.HeaderField // including trailers
	body  []byte
	ended bool
	reset string // the code, if the loop has reset it

	unsent            []byte
	ends              bool // end the stream after unsent
	trailers          []string
	began             bool
	closedWithoutData bool
}

func windowOf(n int) http2.Setting {
	return http2.Setting{ID: http2.SettingInitialWindowSize, Val: uint32(n)}
}

func (s *sessionLoop) newPeer(fd *fakeFD, settings []http2.Setting) *framePeer {
	p := &framePeer{t: s.t, fd: fd, byID: map[uint32]*peerStream{}, decoder: hpack.NewDecoder(4096, nil), frameSize: h2.MaxFrame, window: h2.DefaultWindow,
		settings: map[http2.SettingID]uint32{http2.SettingInitialWindowSize: h2.DefaultWindow}}
	p.Framer, p.encoder, p.maySend, p.mayGet = http2.NewFramer(&p.out, &p.in), hpack.NewEncoder(&p.block), h2.DefaultWindow, h2.DefaultWindow
	p.SetMaxReadFrameSize(h2.MaxFrame)
	p.WriteSettings(settings...)
	for _, setting := range settings {
		if setting.ID == http2.SettingInitialWindowSize {
			p.window = int(setting.Val)
		}
	}
	fd.owner = p
	s.peers = append(s.peers, p)
	return p
}

func (p *framePeer) open(id uint32) *peerStream {
	if id <= p.lastID {
		p.t.Fatalf("stream %d was opened after stream %d, want increasing IDs", id, p.lastID)
	}
	st := &peerStream{peer: p, id: id, peerWindows: peerWindows{maySend: int(p.settings[http2.SettingInitialWindowSize]), mayGet: p.window}}
	p.streams = append(p.streams, st)
	p.byID[id] = st
	p.lastID = id
	return st
}

// request opens a stream and sends a request head. For a GET, the head ends the stream.
func (p *framePeer) request(method, path string, fields ...string) *peerStream {
	return p.open((p.lastID+1)|1).head(method == "GET", append([]string{":method", method, ":scheme", "http", ":authority", "h", ":path", path}, fields...)...)
}

// head sends a field block of names and values.
func (st *peerStream) head(ends bool, fields ...string) *peerStream {
	p := st.peer
	for i := 0; i < len(fields); i += 2 {
		p.encoder.WriteField(hpack.HeaderField{Name: fields[i], Value: fields[i+1]})
	}
	first := p.block.Next(p.frameSize)
	p.WriteHeaders(http2.HeadersFrameParam{StreamID: st.id, BlockFragment: first, EndStream: ends, EndHeaders: p.block.Len() == 0})
	for p.block.Len() > 0 {
		next := p.block.Next(p.frameSize)
		p.WriteContinuation(st.id, p.block.Len() == 0, next)
	}
	st.began = true
	return st
}

// finish sends the rest of a message, as windows allow.
func (st *peerStream) finish(body []byte, trailers ...string) *peerStream {
	st.unsent = body
	st.ends = true
	st.trailers = trailers
	return st
}

func (st *peerStream) respond(body []byte) *peerStream {
	return st.head(false, ":status", "200").finish(body)
}

func (st *peerStream) sendReset(code http2.ErrCode) {
	st.closedWithoutData = true
	st.peer.WriteRSTStream(st.id, code)
}

// field returns the last value received for a field name.
func (st *peerStream) field(name string) (value string) {
	for _, head := range st.heads {
		for _, f := range head {
			if f.Name == name {
				value = f.Value
			}
		}
	}
	return value
}

func (st *peerStream) String() string {
	return fmt.Sprintf("stream %d: %v, %d bytes (%.30q), ended %v, reset %q, %d unsent, %+v, GOAWAY %v", st.id, st.heads, len(st.body), st.body, st.ended, st.reset,
		len(st.unsent), st.peerWindows, st.peer.goAways)
}

// step reads and writes at most the given numbers of bytes, and reports whether it moved any.
func (p *framePeer) step(read, write int) bool {
	got, _ := p.in.Write(p.fd.takeOutput(read))
	for b := p.in.Bytes(); len(b) >= h2.HeaderSize && len(b) >= h2.HeaderSize+int(b[1])<<8+int(b[2]); b = p.in.Bytes() {
		f, err := p.ReadFrame()
		if err != nil {
			p.t.Fatalf("the loop sent an invalid frame: %v", err)
		}
		p.handle(f)
	}
	p.giveBack(0, &p.peerWindows)
	for _, st := range p.streams {
		if st.reset == "" && !st.closedWithoutData {
			p.giveBack(st.id, &st.peerWindows)
			st.sendBody()
		}
	}
	if p.out.Len() == 0 || p.fd.eof {
		return got > 0
	}
	p.fd.receive(p.out.Next(write))
	return true
}

func (p *framePeer) giveBack(id uint32, w *peerWindows) {
	if w.unread > 0 && !w.paused {
		p.WriteWindowUpdate(id, uint32(w.unread))
		w.mayGet = w.mayGet + w.unread
		w.unread = 0
	}
}

// allow adds n bytes to the connection's receive window.
func (p *framePeer) allow(n int) {
	p.mayGet += n
	p.WriteWindowUpdate(0, uint32(n))
}

func (st *peerStream) sendBody() {
	p := st.peer
	padding := 0
	if p.padding != nil {
		padding = 1 + len(p.padding)
	}
	for len(st.unsent) > 0 {
		n := min(len(st.unsent), min(st.maySend, p.maySend, p.frameSize)-padding)
		if n <= 0 {
			return
		}
		last := n == len(st.unsent) && st.ends && st.trailers == nil && n%2 == 0 // otherwise a separate frame ends the stream
		p.WriteDataPadded(st.id, last, st.unsent[:n], p.padding)
		st.unsent, st.maySend, p.maySend, st.ends = st.unsent[n:], st.maySend-n-padding, p.maySend-n-padding, st.ends && !last
	}
	if st.ends && st.trailers != nil {
		st.head(true, st.trailers...)
	} else if st.ends {
		p.WriteData(st.id, true, nil)
	}
	st.ends = false
}

func (p *framePeer) handle(f http2.Frame) {
	h := f.Header()
	st := p.byID[h.StreamID]
	if st != nil && (st.ended || st.reset != "") && (h.Type == http2.FrameData || h.Type == http2.FrameHeaders) {
		p.t.Fatalf("the loop sent %v after the end of %v", h, st)
	}
	switch f := f.(type) {
	case *http2.HeadersFrame:
		if st == nil {
			st = p.open(h.StreamID)
		}
		p.blockEnds = f.StreamEnded()
		p.takeBlock(st, f.HeaderBlockFragment(), f.HeadersEnded())
	case *http2.ContinuationFrame:
		p.takeBlock(st, f.HeaderBlockFragment(), f.HeadersEnded())
	case *http2.DataFrame:
		for _, w := range []*peerWindows{&p.peerWindows, &st.peerWindows} {
			w.mayGet = w.mayGet - int(h.Length)
			w.unread = w.unread + int(h.Length)
			if (w.mayGet < 0 && h.Length > 0 && p.acked) || st.heads == nil {
				p.t.Fatalf("the loop sent DATA beyond a window or before the head: %v", st)
			}
		}
		st.body, st.ended = append(st.body, f.Data()...), f.StreamEnded()
	case *http2.RSTStreamFrame:
		st.reset = f.ErrCode.String()
	case *http2.WindowUpdateFrame:
		if st == nil {
			p.maySend += int(f.Increment)
		} else {
			st.maySend += int(f.Increment)
		}
	case *http2.SettingsFrame:
		p.acked = p.acked || f.IsAck()
		if !f.IsAck() {
			f.ForeachSetting(func(s http2.Setting) error { p.settings[s.ID] = s.Val; return nil })
			p.WriteSettingsAck()
		}
	case *http2.PingFrame:
		p.pings++
	case *http2.GoAwayFrame:
		p.goAways = append(p.goAways, h2.Error{Code: h2.Code(f.ErrCode), Text: string(f.DebugData())})
		p.goAwayAfter = f.LastStreamID
	}
}

func (p *framePeer) takeBlock(st *peerStream, part []byte, complete bool) {
	p.blockIn = append(p.blockIn, part...)
	if !complete {
		return
	}
	fields, err := p.decoder.DecodeFull(p.blockIn)
	if err != nil {
		p.t.Fatalf("the loop sent an invalid field block: %v", err)
	}
	st.heads = append(st.heads, fields)
	st.ended = p.blockEnds
	p.blockIn = nil
}

// numbered returns n bytes in which no long part repeats.
func numbered(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i + i>>8*7 + i>>16*13)
	}
	return b
}

func skipIfRaced(t *testing.T) {
	if enginetest.RaceEnabled {
		t.Skip("the test has one goroutine, and is slow with the race detector")
	}
}
