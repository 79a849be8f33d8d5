package engine_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"roost/internal/core"
	. "roost/internal/traffic/engine/enginetest"
)

// connectAs returns an MQTT 3.1.1 CONNECT packet with a user name and a password.
func connectAs(user, password string) string {
	text := func(s string) string { return string([]byte{byte(len(s) >> 8), byte(len(s))}) + s }
	body := text("MQTT") + "\x04\xc2\x00\x3c" + text("sensor") + text(user) + text(password)
	head := []byte{0x10}
	n := len(body)
	for ; n > 127; n >>= 7 {
		head = append(head, byte(n)|0x80)
	}
	return string(append(head, byte(n))) + body
}

// startForAcme starts a proxy that sends the key acme to node, and all other keys to an address that refuses connections.
func (engine subject) startForAcme(t *testing.T, key string, change func(*Setup), node string) *proxy {
	p := engine.start(t, func(s *Setup) {
		s.Routes = []*core.Route{RouteBy(t, key)}
		if change != nil {
			change(s)
		}
	}, refusing(t), node)
	p.SetOwner(1, "acme")
	return p
}

// wantAcme checks that the nth record has the key acme, and reached its owner on the first try.
func (p *proxy) wantAcme(n int) {
	p.T.Helper()
	p.wantAcmeAfter(n, 1)
}

func (p *proxy) wantAcmeAfter(n int, tries uint8) {
	p.T.Helper()
	if r := p.Wait(n); string(r.Key) != "acme" || r.Node != "n2" || r.Tries != tries {
		p.T.Errorf("record %d has key %q: %+v; want key acme, node n2 and %d tries", n, r.Key, r, tries)
	}
}

func mirrorsBytes(t *testing.T) string { return RawNode(t, func(c net.Conn, _ int) { io.Copy(c, c) }) }

func mirrorsBodies(t *testing.T) string {
	return Node(t, func(w http.ResponseWriter, r *http.Request) {
		b, _ := io.ReadAll(r.Body)
		w.Write(b)
	})
}

func wantMirrored(t *testing.T, c *Conn, sent string) {
	t.Helper()
	c.CloseWrite()
	if b, err := io.ReadAll(c); string(b) != sent || err != nil {
		t.Errorf("got %d bytes back, error %v; want the %d bytes that were sent", len(b), err, len(sent))
	}
}

func postOf(body string) string {
	return CRLF("POST / HTTP/1.1", "Host: h", fmt.Sprint("Content-Length: ", len(body))) + body
}

func (engine subject) TestKeysInTheFirstMessageOfARawConnection(t *testing.T) {
	for _, c := range [][2]string{
		{"mqtt:username", connectAs("acme", "") + "\xc0\x00"},
		{"mqtt:username", connectAs("acme", strings.Repeat("p", 65535))},
		{"json:params.org", `{"id":1,"params":{"org":"acme"}}` + "\n"},
	} {
		p := engine.startForAcme(t, c[0], func(s *Setup) { s.Listener.Protocol = core.ServesTCP }, mirrorsBytes(t))
		conn := p.Dial()
		p.drip(conn, c[1][:20])
		io.WriteString(conn, c[1][20:])
		wantMirrored(t, conn, c[1])
		p.wantAcme(1)
		if p.wantRejected("hello", false); p.Wait(2).Reason != "key_missing" {
			t.Errorf("record = %+v, want reason key_missing", p.Wait(2))
		}
	}
}

func (engine subject) TestKeysInBodies(t *testing.T) {
	p := engine.startForAcme(t, "json:org", nil, mirrorsBodies(t))
	pad := strings.Repeat("x", 60_000)
	n := 0
	for _, client := range []*http.Client{Client(t), h2client(t)} {
		client.Transport.(*http.Transport).ExpectContinueTimeout = time.Hour
		for _, body := range []string{`{"org":"acme"}`, `{"a":"` + pad + `","org":"acme","b":"` + strings.Repeat(pad, 5) + `"}`,
			`{"a":"` + strings.Repeat(pad, 7) + `","org":"acme","b":"` + strings.Repeat(pad, 5) + `"}`, `{"a":"` + strings.Repeat(pad, 50) + `","org":"acme"}`} {
			for _, how := range []string{"length", "chunks", "expect"} {
				req, _ := http.NewRequestWithContext(Deadline(t, time.Minute), "POST", "http://"+p.Addr, strings.NewReader(body))
				switch how {
				case "chunks":
					req.ContentLength = -1
				case "expect":
					req.Header.Set("Expect", "100-continue")
				}
				res, err := client.Do(req)
				if err != nil {
					t.Fatal(err)
				}
				if b, err := io.ReadAll(res.Body); string(b) != body {
					t.Errorf("POST over %s with %s: got %d bytes, error %v; want the same %d bytes back", res.Proto, how, len(b), err, len(body))
				}
				res.Body.Close()
				n++
				p.wantAcme(n)
			}
		}
	}
}

func (engine subject) TestKeysInPipelinedBodiesAreNotMixedUp(t *testing.T) {
	p := engine.startForAcme(t, "json:org", nil, mirrorsBodies(t))
	c, br := p.Send(CRLF("POST / HTTP/1.1", "Host: h", "Transfer-Encoding: chunked"))
	p.drip(c, "9\r\n{\"org\":\"a\r\n5\r\ncme\"}\r\n")
	io.WriteString(c, "0\r\n\r\n"+postOf(`{"org":"ac`)+postOf(`{"org":"acme"}`)+postOf(""))
	for _, want := range []string{`{"org":"acme"}`, "key_missing", `{"org":"acme"}`, "key_missing"} {
		if _, got := ReadAnswer(t, br, "POST"); !strings.Contains(got, want) {
			t.Errorf("pipelined response = %q, want it to contain %q", got, want)
		}
	}
}

func (engine subject) TestKeysInInvalidBodiesAreRejected(t *testing.T) {
	chunked := CRLF("POST / HTTP/1.1", "Host: h", "Transfer-Encoding: chunked")
	for name, c := range map[string]struct {
		send   string
		change func(*Setup)
		status int
	}{
		"absent":                 {postOf(`{"a":"` + strings.Repeat("x", 400_000) + `"}`), nil, 400},
		"bad chunk after 400 KB": {chunked + "61a86\r\n" + `{"a":"` + strings.Repeat("x", 400_000) + "\r\nz\r\n", nil, 400},
		"bad chunk":              {chunked + "1\r\n{\r\nz\r\n", nil, 400},
		"truncated":              {chunked + "1\r\n{", nil, 400},
		"too large":              {chunked + "5\r\n{    \r\n", func(s *Setup) { s.Listener.MaxBody = 4 }, 413},
	} {
		p := engine.startForAcme(t, "json:org", c.change, refusing(t))
		conn, br := p.Send(c.send)
		if name == "truncated" {
			conn.CloseWrite()
		}
		if res, body := ReadAnswer(t, br, "POST"); res.StatusCode != c.status || p.Wait(1).Tries != 0 {
			t.Errorf("%s: got %d %s, want %d without trying a node", name, res.StatusCode, body, c.status)
		}
	}
}

// directory is a lookup service. It maps m1 to acme and fails for "broken". It responds only after open is closed.
type directory struct {
	core.Lookup
	calls       atomic.Int32
	asked, open chan struct{}
}

func newDirectory(t *testing.T) *directory {
	d := &directory{asked: make(chan struct{}), open: make(chan struct{})}
	addr := Node(t, func(w http.ResponseWriter, r *http.Request) {
		if d.calls.Add(1) == 1 {
			close(d.asked)
		}
		select {
		case <-d.open:
		case <-r.Context().Done():
		}
		switch r.FormValue("key") {
		case "m1":
			io.WriteString(w, "acme\n")
		case "broken":
			w.WriteHeader(500)
		default:
			w.WriteHeader(404)
		}
	})
	d.Lookup = core.Lookup{URL: "http://" + addr, Timeout: time.Minute, Cache: time.Hour}
	return d
}

func (d *directory) use(s *Setup) { s.Routes[0].Keys[0].Lookup = &d.Lookup }

func (engine subject) TestKeysOfRawConnectionsAreLookedUpOnce(t *testing.T) {
	d := newDirectory(t)
	p := engine.startForAcme(t, `bytes_until:\n`, func(s *Setup) { d.use(s); s.Listener.Protocol = core.ServesTCP }, mirrorsBytes(t))
	var conns []*Conn
	for range 20 {
		c, _ := p.Send("m1\r\n")
		conns = append(conns, c)
	}
	<-d.asked
	for _, c := range conns {
		io.WriteString(c, "more")
	}
	close(d.open)
	for i, c := range conns {
		wantMirrored(t, c, "m1\r\nmore")
		p.wantAcme(i + 1)
	}
	for i, first := range []string{"m1\n", "acme\n"} {
		c, _ := p.Send(first)
		wantMirrored(t, c, first)
		p.wantAcme(21 + i)
	}
	p.wantRejected("broken\n", false)
	if r := p.Wait(23); r.Reason != "lookup_failed" || r.Tries != 0 || d.calls.Load() != 3 {
		t.Errorf("the lookup service got %d calls, record %+v; want 3 calls, lookup_failed and 0 tries", d.calls.Load(), r)
	}
}

func (engine subject) TestKeysOfRequestsAreLookedUp(t *testing.T) {
	d := newDirectory(t)
	p := engine.startForAcme(t, "json:id", d.use, mirrorsBodies(t))
	leaves, _ := p.Send(postOf(`{"id":"m1"}`))
	<-d.asked
	_, br := p.Send(postOf(`{"id":"m1"}`) + postOf(`{"id":"acme"}`) + postOf(`{"id":"broken"}`) + postOf(`{"id":"m1"}`))
	leaves.SetLinger(0)
	if leaves.Close(); p.Wait(1).Reason != "client_gone" {
		t.Errorf("record = %+v, want reason client_gone", p.Wait(1))
	}
	close(d.open)
	for i, want := range []string{"m1", "acme", "lookup_failed", "m1"} {
		if res, got := ReadAnswer(t, br, "POST"); !strings.Contains(got, want) {
			t.Errorf("response %d = %q, want it to contain %q", i, got, want)
		} else if res.StatusCode != 503 {
			p.wantAcme(i + 2)
		}
	}
}

func (engine subject) TestKeysUseTheLatestTableAfterALookup(t *testing.T) {
	d := newDirectory(t)
	p := engine.startForAcme(t, "json:id", d.use, mirrorsBodies(t))
	p.SetOwner(0, "acme")
	p.Send(postOf(`{"id":"m1"}`))
	<-d.asked // with a single client, this proves that its request is waiting
	p.SetOwner(1, "acme")
	close(d.open)
	p.wantAcme(1)
}

func (engine subject) TestKeysStillPendingDoNotDelayShutdown(t *testing.T) {
	for _, raw := range []bool{false, true} {
		d := newDirectory(t)
		d.Timeout = time.Hour
		p := engine.startForAcme(t, "json:id", func(s *Setup) {
			if d.use(s); raw {
				s.Listener.Protocol = core.ServesTCP
			}
		}, refusing(t))
		var br *bufio.Reader
		if raw {
			_, br = p.Send(`{"id":1}`)
		} else {
			p.openForKey()
			_, br = p.Send(postOf(`{"id":1}`))
		}
		<-d.asked
		p.Close()
		if b, _ := io.ReadAll(br); len(b) > 0 {
			t.Errorf("a client with a pending lookup got %q at shutdown, want nothing", b)
		}
	}
}
