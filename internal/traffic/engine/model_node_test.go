//go:build linux

package engine

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// fakeNode is one connection to a node.
type fakeNode struct {
	world           *world
	conn            *fakeFD
	got             []byte
	seen            int    // how much of got has been parsed
	output          []byte // still to be sent
	endsAfterOutput bool   // it closes after output
	stalled         bool   // it does nothing after output
	done            bool
	refusedEarly    bool     // it rejected a request before the body was complete
	earlyID         string   // the request that it responded to before the body was complete
	end             *fakeEnd // its side of a tunnel
}

func (w *world) dialled(to string) *fakeFD {
	if w.oneIn(12) {
		return nil
	}
	n := &fakeNode{world: w, conn: &fakeFD{window: w.window()}}
	n.conn.owner = n
	w.nodes = append(w.nodes, n)
	return n.conn
}

func (n *fakeNode) act() {
	w := n.world
	if n.done || n.conn.connecting {
		return
	}
	if w.oneIn(500) {
		n.conn.receiveReset()
		n.done = true
		return
	}
	if n.end == nil {
		n.readRequests()
	}
	switch {
	case len(n.output) > 0:
		if len(n.conn.in) < 256<<10 {
			p := w.piece(n.output)
			n.output = n.output[len(p):]
			n.conn.receive(p)
		}
	case n.end != nil:
		n.end.act()
	case n.stalled:
	case n.endsAfterOutput && !n.conn.eof:
		n.conn.receiveEOF()
	case len(n.got) == 0 && w.oneIn(60):
		n.endsAfterOutput = true // while it is idle
	}
}

// readRequests reads the loop's output, and responds to complete requests.
func (n *fakeNode) readRequests() {
	w := n.world
	n.got = append(n.got, n.conn.takeOutput(1+w.rnd.IntN(200_000))...)
	if n.refusedEarly || n.endsAfterOutput || len(n.output) > 0 || (len(n.got) == n.seen && !n.conn.closed) {
		return
	}
	n.seen = len(n.got)
	if len(n.got) > 0 && n.got[0] == streamHead[0] {
		n.readTCP()
		return
	}
	if !bytes.Contains(n.got, []byte("\r\n\r\n")) {
		return
	}
	src := bytes.NewReader(n.got)
	r := bufio.NewReaderSize(src, 16)
	req, err := http.ReadRequest(r)
	if err != nil {
		w.t.Errorf("a node received the invalid request %q: %v", n.got[:min(len(n.got), 300)], err)
		return
	}
	id := req.Header.Get("X-Id")
	part := strings.Split(req.URL.Path, "/")
	want, err := strconv.Atoi(part[1])
	if err != nil || len(part) != 3 || part[2] != id {
		w.t.Errorf("a node received the path %s with X-Id %q, want /SIZE/%[2]s", req.URL.Path, id)
		return
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		if n.earlyID == "" && w.oneIn(30) {
			n.earlyID = id
			n.respond(id, req.Method, want)
		} else if n.earlyID == "" && w.oneIn(30) {
			w.logf("a node responds to %s early", id)
			n.refusedEarly = true
			n.endsAfterOutput = true
			n.output = fmt.Appendf(nil, "HTTP/1.1 413 No\r\nX-Id: %s\r\nContent-Length: 2\r\nConnection: close\r\n\r\nno", id)
		}
		return
	}
	if !bytes.Equal(body, pattern(id, len(body))) {
		at := 0
		right := pattern(id, len(body))
		for body[at] == right[at] {
			at++
		}
		w.t.Errorf("a node received request %s with a body of %d bytes that differs from the client's at offset %d: %q in %q",
			id, len(body), at, body[at:min(at+40, len(body))], n.got[:min(300, len(n.got))])
	}
	n.got = n.got[len(n.got)-src.Len()-r.Buffered():]
	n.seen = len(n.got)
	if len(n.got) > 0 && n.earlyID != id {
		w.t.Errorf("a node received %q after a request, want nothing before it has responded", n.got[:min(len(n.got), 100)])
	}
	switch {
	case n.earlyID == id: // already responded
		n.earlyID, n.seen = "", 0 // any further bytes were sent after the response
	case req.Header.Get("Upgrade") != "" && w.rnd.IntN(6) > 0:
		n.tunnel(id)
	default:
		n.respond(id, req.Method, want)
	}
}

// respond chooses the response to a request.
func (n *fakeNode) respond(id, method string, want int) {
	w := n.world
	b := pattern(id, want)
	head := "HTTP/1.1 200 OK\r\nX-Id: " + id + "\r\n"
	framing := w.rnd.IntN(5)
	if w.noFaults { // a close-delimited response would drop the client's remaining requests
		framing = 1 + framing%4
	}
	switch {
	case framing == 0:
		n.endsAfterOutput = true
		n.output = append([]byte(head+"\r\n"), b...)
	case framing == 1:
		n.output = append([]byte(head+"Transfer-Encoding: chunked\r\n\r\n"), w.body(b, true)...)
	default:
		n.output = append(fmt.Appendf(nil, "%sContent-Length: %d\r\n\r\n", head, want), b...)
	}
	if method == "HEAD" {
		n.output = n.output[:bytes.Index(n.output, []byte("\r\n\r\n"))+4]
	}
	whole := len(n.output)
	defer func() {
		w.logf("node at %d responds to %s %s: %d bytes, %.60q", n.conn.fd, method, id, len(n.output), n.output)
	}()
	switch {
	case w.oneIn(10):
		hint := "HTTP/1.1 103 Early Hints\r\nLink: " + strings.Repeat("x", w.rnd.IntN(5000)) + "\r\n\r\n"
		n.output = append([]byte(strings.Repeat(hint, 1+w.rnd.IntN(8))), n.output...)
	case w.oneIn(15):
		n.output = fmt.Appendf(nil, "HTTP/1.1 503 Busy\r\nX-Id: %s\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n", id)
	case w.oneIn(20) && !n.endsAfterOutput:
		w.logf("a node responds to %s twice", id)
		n.output = append(n.output, n.output...)
	case w.oneIn(15):
		n.output, n.stalled = n.output[:w.rnd.IntN(whole)], true // never sends the rest
		w.logf("a node stalls at %d of %d of %s", len(n.output), whole, id)
	case w.oneIn(15) && !n.endsAfterOutput:
		n.output, n.endsAfterOutput = n.output[:w.rnd.IntN(whole)], true // cut short
		w.logf("a node cuts %s short at %d of %d", id, len(n.output), whole)
	}
}
