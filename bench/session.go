package main

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"slices"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

// session is the load generator's or the upstream's end of an HTTP/2 connection. It shares no code
// with Roost. For efficiency, it uses one goroutine for all streams and writes only when there is
// nothing more to read.
type session struct {
	conn    io.ReadWriter
	server  bool
	out     bytes.Buffer
	framer  *http2.Framer
	block   bytes.Buffer
	encoder *hpack.Encoder
	decoder *hpack.Decoder

	streams map[uint32]*stream // streams with an incomplete incoming message
	sending []*stream          // streams blocked by flow control
	last    uint32             // highest stream ID so far
	into    *fields            // destination of the header block being decoded
	window  int                // connection send window
	initial int                // initial send window of a stream
	taken   uint32             // bytes received since the last WINDOW_UPDATE
}

// message is a request or a response.
type message struct {
	head     fields
	body     []byte
	trailers fields
}

type fields []hpack.HeaderField

// with appends fields, given as pairs of name and value.
func (fs fields) with(pairs ...string) fields {
	for p := range slices.Chunk(pairs, 2) {
		fs = append(fs, hpack.HeaderField{Name: p[0], Value: p[1]})
	}
	return fs
}

func (fs fields) get(name string) string {
	for _, f := range fs {
		if f.Name == name {
			return f.Value
		}
	}
	return ""
}

type stream struct {
	id     uint32
	window int     // send window, relative to the session's initial window
	out    message // unsent part of the message
	in     message
	want   []byte // if not nil, the incoming body is compared with this instead of stored
	got    int
	wrong  bool
	ended  bool
	reset  bool
}

const (
	streamWindow  = 4 * maxBody // large enough that no stream needs a WINDOW_UPDATE
	sessionWindow = 16 << 20

	// Defaults of RFC 9113, 6.5.2.
	firstWindow = 65535
	frameSize   = 16 << 10
	tableSize   = 4096
)

// newSession starts a connection. A server must already have read the preface.
func newSession(conn io.ReadWriter, server bool) *session {
	s := &session{conn: conn, server: server, streams: map[uint32]*stream{}, window: firstWindow, initial: firstWindow}
	s.framer = http2.NewFramer(&s.out, bufio.NewReaderSize(s, 80<<10)) // its writes go to memory, and cannot fail
	s.framer.SetReuseFrames()
	s.framer.SetMaxReadFrameSize(frameSize)
	s.encoder = hpack.NewEncoder(&s.block)
	s.decoder = hpack.NewDecoder(tableSize, func(f hpack.HeaderField) { *s.into = append(*s.into, f) })
	if !server {
		s.out.WriteString(http2.ClientPreface)
	}
	s.framer.WriteSettings(http2.Setting{ID: http2.SettingInitialWindowSize, Val: streamWindow},
		http2.Setting{ID: http2.SettingMaxConcurrentStreams, Val: 100})
	s.framer.WriteWindowUpdate(0, sessionWindow-firstWindow)
	return s
}

// Read flushes as much output as flow control allows, and then reads from the connection.
func (s *session) Read(p []byte) (int, error) {
	s.sending = slices.DeleteFunc(s.sending, s.push)
	if _, err := s.out.WriteTo(s.conn); err != nil {
		return 0, err
	}
	return s.conn.Read(p)
}

// ask sends a request on a new stream, reusing the memory of st.
func (s *session) ask(st *stream, request message, want []byte) {
	s.last = (s.last + 1) | 1
	*st = stream{id: s.last, want: want, in: message{head: st.in.head[:0], trailers: st.in.trailers[:0]}}
	s.streams[st.id] = st
	s.send(st, request)
}

// send starts sending a message. Trailers require a body.
func (s *session) send(st *stream, m message) {
	st.out = m
	s.writeFields(st.id, m.head, len(m.body) == 0)
	if !s.push(st) {
		s.sending = append(s.sending, st)
	}
}

func (s *session) push(st *stream) (done bool) {
	m := &st.out
	for len(m.body) > 0 {
		n := min(len(m.body), frameSize, s.window, s.initial+st.window)
		if n <= 0 {
			return false
		}
		s.framer.WriteData(st.id, n == len(m.body) && m.trailers == nil, m.body[:n])
		m.body = m.body[n:]
		s.window = s.window - n
		st.window = st.window - n
	}
	if m.trailers != nil {
		s.writeFields(st.id, m.trailers, true)
	}
	return true
}

func (s *session) writeFields(id uint32, fs fields, end bool) {
	s.block.Reset()
	for _, f := range fs {
		s.encoder.WriteField(f)
	}
	s.framer.WriteHeaders(http2.HeadersFrameParam{StreamID: id, BlockFragment: s.block.Bytes(), EndStream: end, EndHeaders: true})
}

// next returns the next stream that has received a complete message or was reset.
func (s *session) next() (*stream, error) {
	for {
		f, err := s.framer.ReadFrame()
		if err != nil {
			return nil, err
		}
		st := s.stream(f.Header().StreamID)
		if err := s.take(f, st); err != nil {
			return nil, err
		}
		if st.reset || (st.ended && s.streams[st.id] == st) {
			delete(s.streams, st.id)
			s.sending = slices.DeleteFunc(s.sending, func(o *stream) bool { return o == st })
			return st, nil
		}
	}
}

// stream returns the stream for a frame. For connection-level frames and closed streams, it returns
// a dummy stream with ID 0.
func (s *session) stream(id uint32) *stream {
	if s.server && id > s.last {
		s.last = id
		s.streams[id] = &stream{id: id, in: message{head: make(fields, 0, 16)}}
	}
	if st := s.streams[id]; st != nil {
		return st
	}
	if i := slices.IndexFunc(s.sending, func(st *stream) bool { return st.id == id }); i >= 0 {
		return s.sending[i]
	}
	return &stream{}
}

func (s *session) take(f http2.Frame, st *stream) error {
	switch f := f.(type) {
	case *http2.HeadersFrame:
		s.into = &st.in.head
		if len(st.in.head) > 0 {
			s.into = &st.in.trailers
		}
		st.ended = f.StreamEnded()
		if _, err := s.decoder.Write(f.HeaderBlockFragment()); err != nil {
			return err
		}
		return s.decoder.Close()
	case *http2.DataFrame:
		st.ended = f.StreamEnded()
		st.take(f.Data())
		s.taken += f.Length
		if s.taken > sessionWindow/2 {
			s.framer.WriteWindowUpdate(0, s.taken)
			s.taken = 0
		}
	case *http2.RSTStreamFrame:
		st.reset = st.id != 0
	case *http2.WindowUpdateFrame:
		if f.StreamID == 0 {
			s.window += int(f.Increment)
		} else {
			st.window += int(f.Increment)
		}
	case *http2.SettingsFrame:
		if v, ok := f.Value(http2.SettingInitialWindowSize); ok {
			s.initial = int(v)
		}
		if v, ok := f.Value(http2.SettingHeaderTableSize); ok {
			s.encoder.SetMaxDynamicTableSize(v)
		}
		if !f.IsAck() {
			s.framer.WriteSettingsAck()
		}
	case *http2.PingFrame:
		if !f.IsAck() {
			s.framer.WritePing(true, f.Data)
		}
	case *http2.GoAwayFrame:
		return fmt.Errorf("GOAWAY with %v %q", f.ErrCode, f.DebugData())
	case *http2.ContinuationFrame, *http2.PushPromiseFrame:
		return fmt.Errorf("a %v frame, which nothing here calls for", f.Header().Type)
	}
	return nil
}

func (st *stream) take(b []byte) {
	if st.want == nil {
		st.in.body = append(st.in.body, b...)
	} else if bytes.HasPrefix(st.want[st.got:], b) {
		st.got += len(b)
	} else {
		st.wrong = true
	}
}
