package engine_test

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

// message is an HTTP/2 request, which may be malformed. fields alternates names and values.
type message struct {
	fields   []string
	body     string
	trailers []string
}

// asMessage translates an HTTP/1.1 request to HTTP/2, keeping its errors. It reports false for errors in line syntax, which HTTP/2 lacks.
func asMessage(text string) (message, bool) {
	head, body, _ := strings.Cut(text, "\r\n\r\n")
	lines := strings.Split(head, "\r\n")
	start, ok := strings.CutSuffix(lines[0], " HTTP/1.1")
	method, target, _ := strings.Cut(start, " ")
	m := message{fields: []string{":method", method, ":scheme", "http", ":path", target}, body: body}
	for _, line := range lines[1:] {
		name, value, isField := strings.Cut(line, ":")
		m.fields = append(m.fields, strings.ToLower(name), strings.Trim(value, " \t"))
		ok = ok && isField
	}
	return m, ok
}

// onlyHTTP1 reports whether the request has a field that HTTP/2 forbids (RFC 9113, 8.2.2 and 8.3.1).
func (m message) onlyHTTP1() bool {
	return slices.ContainsFunc(m.fields, func(s string) bool {
		return s == "connection" || s == "upgrade" || s == "transfer-encoding" || strings.HasPrefix(s, "http://")
	})
}

// sendMessage returns the status of the response, or 0 if the stream is reset as malformed.
func (p *proxy) sendMessage(m message) (status int, body string) {
	p.T.Helper()
	out := bytes.NewBufferString(http2.ClientPreface)
	c := p.Dial()
	defer c.Close()
	f := http2.NewFramer(out, c)
	f.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	f.WriteSettings()
	writeFields(f, m.fields, m.body == "" && m.trailers == nil)
	if m.body != "" {
		f.WriteData(1, m.trailers == nil, []byte(m.body))
	}
	if m.trailers != nil {
		writeFields(f, m.trailers, true)
	}
	out.WriteTo(c)
	for ended := false; !ended; {
		frame, err := f.ReadFrame()
		if err != nil {
			p.T.Fatalf("reading the response to %.200q failed: %v", m, err)
		}
		switch frame := frame.(type) {
		case *http2.MetaHeadersFrame:
			status, _ = strconv.Atoi(frame.PseudoValue("status"))
			ended = frame.StreamEnded()
		case *http2.DataFrame:
			body = body + string(frame.Data())
			ended = frame.StreamEnded()
		case *http2.RSTStreamFrame:
			if frame.ErrCode != http2.ErrCodeProtocol {
				p.T.Errorf("%.200q: the stream was reset with %v, want PROTOCOL_ERROR", m, frame.ErrCode)
			}
			return 0, ""
		}
	}
	return status, body
}

func writeFields(f *http2.Framer, fields []string, end bool) {
	const frameSize = 16 << 10
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for field := range slices.Chunk(fields, 2) {
		encoder.WriteField(hpack.HeaderField{Name: field[0], Value: field[1]})
	}
	f.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, EndHeaders: block.Len() <= frameSize, BlockFragment: block.Next(frameSize), EndStream: end})
	for block.Len() > 0 {
		f.WriteContinuation(1, block.Len() <= frameSize, block.Next(frameSize))
	}
}

// witness starts a node. took returns the complete requests that the node has received since the last call.
func witness(t testing.TB) (addr string, took func() []string) {
	got := make(chan string, 100)
	addr = Node(t, func(_ http.ResponseWriter, r *http.Request) {
		if body, err := io.ReadAll(r.Body); err == nil {
			r.Header.Del("Content-Length")
			got <- fmt.Sprintf("%s %s %s %v %s", r.Method, r.Host, r.RequestURI, r.Header, body)
		}
	})
	return addr, func() (all []string) {
		for len(got) > 0 {
			all = append(all, <-got)
		}
		return all
	}
}

func (engine subject) startPlain(t testing.TB, protocol core.NodeProtocol, node string) *proxy {
	return engine.start(t, func(s *Setup) {
		s.Listener.Via = ""
		s.Listener.Forwarded = core.ForwardOff
		s.Pool.Protocol = protocol
	}, node)
}

func (engine subject) TestHTTP1AndHTTP2RejectTheSameRequests(t *testing.T) {
	for wire, protocol := range toNodes() {
		node, took := witness(t)
		p := engine.startPlain(t, protocol, node)
		for _, c := range oddRequests() {
			conn, br := p.Send(c.send)
			res, _ := ReadAnswer(t, br, "GET")
			conn.Close()
			want := took()
			if res.StatusCode != c.status || len(want) > min(1, len(c.node)) {
				t.Errorf("%s, to %s: status %d, and the node got %q; want %d and at most %d requests", c.name, wire, res.StatusCode, want, c.status, min(1, len(c.node)))
			}
			m, ok := asMessage(c.send)
			if !ok {
				continue
			}
			status, body := p.sendMessage(m)
			switch got := took(); {
			case status == 0 && got == nil && (c.status == 400 || c.code == "method_connect" || m.onlyHTTP1()):
			case status != c.status || !strings.Contains(body, c.code) || !slices.Equal(got, want) || m.onlyHTTP1():
				t.Errorf("%s, from HTTP/2 to %s: %d %q, the node got %q; want %d %s, %q", c.name, wire, status, body, got, c.status, c.code, want)
			}
		}
	}
}

// HTTP/2 fields can contain the delimiters of HTTP/1.1, and both the frames and content-length give a body's length.
func (engine subject) TestHTTP2RequestCannotSmuggleASecondRequest(t *testing.T) {
	second := CRLF("GET /second HTTP/1.1", "Host: h")
	head := func(more ...string) []string {
		return append([]string{":method", "POST", ":scheme", "http", ":authority", "h", ":path", "/"}, more...)
	}
	refused := []message{
		{fields: head("content-length", "0"), body: second},
		{fields: head("content-length", "1"), body: "x" + second},
		{fields: head("content-length", "100"), body: "x"},
		{fields: head("content-length", "100"), body: "x", trailers: []string{"x", "y"}},
		{fields: head("content-length", "100")},
		{fields: head("transfer-encoding", "chunked"), body: "0\r\n\r\n" + second},
		{fields: head("Transfer-Encoding", "chunked"), body: "0\r\n\r\n" + second},
		{fields: head("content-length: 0", ""), body: second},
		{fields: head("host", "other")},
		{fields: head(":path", "/second")},
		{fields: head(), body: "x", trailers: []string{":path", "/second"}},
		{fields: head(), body: "x", trailers: []string{"x", "y\r\n\r\n" + second}},
		{fields: head(), body: "x", trailers: []string{"\r\n" + second + "x", "y"}},
	}
	for _, tail := range []string{"\r\n\r\n" + second, "\nx: y", "\rx: y", "\x00"} {
		whole := head("x", "y", "cookie", "a=b")
		for i := range whole {
			fields := slices.Clone(whole)
			fields[i] += tail
			refused = append(refused, message{fields: fields})
		}
	}
	for wire, protocol := range toNodes() {
		node, took := witness(t)
		p := engine.startPlain(t, protocol, node)
		for _, m := range refused {
			status, _ := p.sendMessage(m)
			if got := took(); cmp.Or(status, 400) != 400 || got != nil {
				t.Errorf("%q to %s: status %d, and the node got %q; want 400 or a reset, and no request", m, wire, status, got)
			}
		}
		for _, method := range []string{"POST", "GET", "HEAD", "OPTIONS"} {
			for _, m := range []message{
				{fields: head(), body: second},
				{fields: head(), body: "\r\n0\r\n\r\n" + second},
				{fields: head("content-length", strconv.Itoa(len(second))), body: second, trailers: []string{"x", "y"}},
				{fields: head(), body: second, trailers: []string{"content-length", "0"}},
			} {
				m.fields[1] = method
				status, _ := p.sendMessage(m)
				if got := took(); status != 200 || !slices.Equal(got, []string{method + " h / map[] " + m.body}) {
					t.Errorf("%q to %s: status %d, and the node got %q; want 200 and one request with the whole body", m, wire, status, got)
				}
			}
		}
	}
}
