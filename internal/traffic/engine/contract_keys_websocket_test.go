package engine_test

import (
	"bufio"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"roost/internal/core"
	"roost/internal/format/pki/pkitest"
	"roost/internal/testkit/waittest"
	. "roost/internal/traffic/engine/enginetest"
)

const acmeMessage = `{"org":"acme"}`

// mirrorsMessages returns a handler that echoes WebSocket messages. It accepts compression if that is offered.
func mirrorsMessages(subprotocols ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		c, err := websocket.Accept(w, r, &websocket.AcceptOptions{Subprotocols: subprotocols, CompressionMode: websocket.CompressionContextTakeover})
		if err != nil {
			return
		}
		defer c.CloseNow()
		c.SetReadLimit(-1)
		for {
			if kind, b, err := c.Read(r.Context()); err != nil || c.Write(r.Context(), kind, b) != nil {
				return
			}
		}
	}
}

// shortFrame returns a masked client frame. The payload may have at most 125 bytes.
func shortFrame(first byte, payload string) string {
	b := []byte{first, 0x80 | byte(len(payload)), 1, 2, 3, 4}
	for i := range len(payload) {
		b = append(b, payload[i]^b[2+i%4])
	}
	return string(b)
}

// openForKey opens a WebSocket, and returns when the engine has accepted the upgrade.
func (p *proxy) openForKey() (*Conn, *bufio.Reader) {
	p.T.Helper()
	c, br := p.Send(CRLF("GET / HTTP/1.1", "Host: h", "Connection: Upgrade", "Upgrade: websocket", "Sec-WebSocket-Version: 13",
		"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", "Sec-WebSocket-Protocol: v2, v1"))
	if res, err := http.ReadResponse(br, nil); err != nil || res.Header.Get("Sec-WebSocket-Accept") != "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" {
		p.T.Fatalf("upgrade response = %+v, %v; want the Sec-WebSocket-Accept of RFC 6455's sample key", res, err)
	}
	return c, br
}

// wantMessagesBack checks that messages from a real client are echoed. The client offers compression, and the subprotocols v1 and mqtt.
func wantMessagesBack(t *testing.T, url, subprotocol string, messages ...string) {
	t.Helper()
	ctx := Deadline(t, time.Minute)
	hc := Client(t)
	hc.Transport.(*http.Transport).TLSClientConfig = &tls.Config{InsecureSkipVerify: true}
	c, _, err := websocket.Dial(ctx, url, &websocket.DialOptions{HTTPClient: hc, Subprotocols: []string{"v1", "mqtt"}, CompressionMode: websocket.CompressionContextTakeover})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(websocket.StatusNormalClosure, "")
	c.SetReadLimit(-1)
	for _, m := range messages {
		c.Write(ctx, websocket.MessageBinary, []byte(m))
	}
	for _, m := range messages {
		if _, b, err := c.Read(ctx); string(b) != m || c.Subprotocol() != subprotocol {
			t.Fatalf("read %d bytes with subprotocol %q, error %v; want the %d bytes sent and subprotocol %q", len(b), c.Subprotocol(), err, len(m), subprotocol)
		}
	}
}

func (engine subject) TestKeysInTheFirstMessagesOfAWebSocket(t *testing.T) {
	long := `{"a":"` + strings.Repeat("x", 60_000) + `","org":"acme","b":"` + strings.Repeat("x", 200_000) + `"}`
	for _, c := range []struct {
		key, subprotocol string
		messages         []string
		tries            uint8
	}{
		{"json:org", "v1", []string{acmeMessage, "next"}, 1},
		{"json:org", "v1", []string{long}, 1},
		{"mqtt:username", "mqtt", strings.Split(connectAs("acme", "secret"), ""), 2}, // the node prefers v1, so it gets a second upgrade request
	} {
		p := engine.startForAcme(t, c.key, nil, Node(t, mirrorsMessages("v1", "mqtt")))
		wantMessagesBack(t, "ws://"+p.Addr, c.subprotocol, c.messages...)
		p.wantAcmeAfter(1, c.tries)
	}
}

func (engine subject) TestKeysInWebSocketsUnderTLSWithALookupAndARelay(t *testing.T) {
	ca := pkitest.New(t, "ca")
	d := newDirectory(t)
	close(d.open)
	node := secureNode(t, serverTLS(ca.Issue(t, nil, "127.0.0.1")), mirrorsMessages("v1"))
	p := engine.startForAcme(t, "json:id", func(s *Setup) {
		d.use(s)
		s.TLS, s.Pool.TLS = &tls.Config{Certificates: []tls.Certificate{Cert(t)}}, trust(ca, 1)
		s.Relay = func(ctx context.Context, _ *core.RelayPath) (net.Conn, error) {
			return (&net.Dialer{}).DialContext(ctx, "tcp", node)
		}
	}, refusing(t))
	p.turn(func(v *core.PoolView) { v.Nodes[1].Via = through("lb2", "n2") })
	wantMessagesBack(t, "wss://"+p.Addr, "v1", `{"id":"m1"}`, "next")
	p.wantAcme(1)
}

func (engine subject) TestKeysInFragmentsWaitForSuspectOwner(t *testing.T) {
	p := engine.startForAcme(t, "json:org", func(s *Setup) { useOwners(s, 0) }, Node(t, mirrorsMessages("v2")))
	p.SetOwner(0, "acme")
	c, br := p.openForKey()
	want := func(frames string) {
		t.Helper()
		b := make([]byte, len(frames))
		if _, err := io.ReadFull(br, b); string(b) != frames {
			t.Fatalf("read the frames %q, error %v; want %q", b, err, frames)
		}
	}
	io.WriteString(c, shortFrame(0x01, acmeMessage[:9])+shortFrame(0x89, "hi"))
	want("\x8a\x02hi")
	io.WriteString(c, shortFrame(0x80, acmeMessage[9:]))
	waittest.For(t, "the dial to the owner fails", func() bool { return p.First.Pools[0].Nodes[0].Live.BackoffUntil.Load() != 0 })
	io.WriteString(c, shortFrame(0x81, "next"))
	p.AgreeDead(0)
	want("\x8a\x02hi\x81\x0e" + acmeMessage + "\x81\x04next")
}

func (engine subject) TestKeysInWebSocketsReportErrorsInCloseFrames(t *testing.T) {
	good := shortFrame(0x81, acmeMessage)
	nobody := refusing(t)
	answers := func(lines ...string) string { return record(t, CRLF(lines...)).addr }
	for _, c := range []struct {
		send, node string
		code       uint16
		reason     string
	}{
		{shortFrame(0x81, `{"org":`), nobody, 1008, "400 key_missing"},
		{strings.Repeat(shortFrame(0x8a, strings.Repeat("x", 125)), 1100), nobody, 1008, "400 key_missing"},
		{"\x81\x02{}", nobody, 1002, "400 websocket_invalid"},
		{shortFrame(0x88, ""), nobody, 1000, ""},
		{"", nobody, 1008, "408 peek_timeout"},
		{good, nobody, 1011, "502 node_refused"},
		{good, answers("HTTP/1.1 103 Early Hints", "", "HTTP/1.1 401 No", "Content-Length: 0"), 1008, "401 upgrade_refused"},
		{good, answers("HTTP/1.1 503 Later"), 1013, "503 upgrade_refused"},
		{good, answers("HTTP/1.1 200 OK"), 1011, "502 upgrade_refused"},
		{good, answers("HTTP/1.1 101 OK", "Connection: upgrade", "Upgrade: websocket", "Sec-WebSocket-Extensions: x"), 1011, "502 upgrade_refused"},
		{good, Node(t, mirrorsMessages("v1")), 1011, "502 upgrade_refused"},
	} {
		t.Run(c.reason, func(t *testing.T) {
			t.Parallel()
			p := engine.startForAcme(t, "json:org", nil, c.node)
			conn, br := p.openForKey()
			io.WriteString(conn, c.send)
			if c.send == "" {
				p.Engine.Advance(LongTimeout + time.Second)
			}
			b, err := io.ReadAll(br)
			if err != nil || len(b) < 4 || b[0] != 0x88 || int(b[1]) != len(b)-2 || binary.BigEndian.Uint16(b[2:]) != c.code || !strings.HasPrefix(string(b[4:]), c.reason) {
				t.Errorf("read %q, error %v; want a close frame with code %d and reason %q", b, err, c.code, c.reason)
			}
		})
	}
}

func (engine subject) TestKeysInWebSocketsOverHTTP2(t *testing.T) {
	p := engine.startForAcme(t, "json:org", nil, Node(t, mirrorsMessages()))
	for message, want := range map[string]string{acmeMessage: "\x81\x0e" + acmeMessage, "{}": "\x88"} {
		c, _ := p.Send(http2.ClientPreface)
		f := http2.NewFramer(c, c)
		f.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
		f.WriteSettings()
		writeFields(f, []string{":method", "CONNECT", ":protocol", "websocket", ":scheme", "http", ":authority", "h", ":path", "/", "sec-websocket-version", "13"}, false)
		got := ""
		for len(got) < len(want) {
			frame, err := f.ReadFrame()
			if err != nil {
				t.Fatal(err)
			}
			switch frame := frame.(type) {
			case *http2.MetaHeadersFrame:
				if frame.PseudoValue("status") != "200" {
					t.Fatalf("response to the extended CONNECT = %v, want status 200", frame.Fields)
				}
				f.WriteData(1, false, []byte(shortFrame(0x81, message)))
			case *http2.DataFrame:
				got += string(frame.Data())
			}
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("frames after the message %q = %q, want the prefix %q", message, got, want)
		}
	}
}
