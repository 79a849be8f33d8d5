//go:build linux

package engine

import (
	"bytes"
	"fmt"
	"strings"
)

// fakeEnd is one side of a tunnel. It sends its output in pieces and then closes. Its input must be a prefix of the
// other side's output, and all of it if the connection closes cleanly.
type fakeEnd struct {
	world       *world
	conn        *fakeFD
	id          string
	peer        *fakeEnd // nil until the node has identified the tunnel
	output      []byte
	sent        int
	ended       bool
	got         []byte
	neverReads  bool
	unconfirmed bool // the client has not seen the 101 yet
	done        bool // the connection was closed or reset
}

// streamHead starts a raw TCP connection, and identifies the client to the node.
const streamHead = "#%05d|"

func (w *world) newEnd(id string, first string) *fakeEnd {
	e := &fakeEnd{world: w, id: id, output: append([]byte(first), pattern(id, w.size())...), neverReads: w.oneIn(15)}
	w.ends = append(w.ends, e)
	return e
}

// nodeEnd makes the node's side of a client's tunnel.
func (w *world) nodeEnd(id string, f *fakeFD) *fakeEnd {
	for _, e := range w.ends {
		if e.id == id && (e.peer == nil || e.peer.unconfirmed) { // an upgrade is a request, and may be tried again
			n := w.newEnd(id+"'s", "")
			n.conn = f
			n.peer = e
			e.peer = n
			return n
		}
	}
	w.t.Errorf("a node received a tunnel for %q, which is unknown or already connected", id)
	return w.newEnd(id, "")
}

func (e *fakeEnd) act() {
	w := e.world
	if e.conn.closed || e.conn.reset != 0 {
		return
	}
	if w.oneIn(400) {
		w.logf("%s resets", e.id)
		e.conn.receiveReset()
		return
	}
	e.read()
	switch {
	case e.ended:
	case e.sent < len(e.output):
		if w.oneIn(200) {
			e.output = e.output[:e.sent]
		} else if len(e.conn.in) < 64<<10 {
			p := w.piece(e.output[e.sent:])
			e.sent += len(p)
			e.conn.receive(p)
			if e.sent == len(e.output) && w.rnd.IntN(3) == 0 { // in one event
				e.ended = true
				e.conn.receiveEOF()
			}
		}
	case w.rnd.IntN(10) == 0:
		e.ended = true
		e.conn.receiveEOF()
	}
}

// read consumes and checks the loop's output.
func (e *fakeEnd) read() {
	w := e.world
	f := e.conn
	if e.neverReads && !f.closed {
		return
	}
	n := 1 + w.rnd.IntN(200_000)
	if f.closed {
		n = len(f.out)
	}
	e.got = append(e.got, f.takeOutput(n)...)
	var all []byte
	whole := false
	if e.peer != nil {
		all = e.peer.output
		whole = e.peer.ended
	}
	if !bytes.HasPrefix(all, e.got) {
		w.t.Errorf("tunnel end %s received %d bytes (%.60q), want a prefix of its peer's output", e.id, len(e.got), e.got)
	}
	if e.done || len(f.out) > 0 || (!f.writeClosed && !f.closed) {
		return
	}
	e.done = true
	w.logf("%s ends after %d of %d bytes; aborted %v", e.id, len(e.got), len(all), f.aborted)
	if !f.aborted && f.reset == 0 && !w.wasCut && !e.unconfirmed && e.peer != nil && (!whole || len(e.got) < len(all)) {
		w.t.Errorf("tunnel end %s got a clean close after %d of %d bytes (peer finished: %v), want all data or a reset", e.id, len(e.got), len(all), whole)
	}
	if !f.aborted && whole && len(e.got) == len(all) {
		w.tunneled++
	}
}

// upgraded reports whether the client has received a 101, and if so switches it to tunnel mode.
func (c *fakeClient) upgraded() bool {
	head, rest, ok := bytes.Cut(c.got, []byte("\r\n\r\n"))
	for ok && strings.HasPrefix(string(head), "HTTP/1.1 103 ") {
		head, rest, ok = bytes.Cut(rest, []byte("\r\n\r\n"))
	}
	if !ok || !strings.HasPrefix(string(head), "HTTP/1.1 101 ") {
		return false
	}
	c.next, c.got, c.tunneled, c.end.got = len(c.requests), nil, true, bytes.Clone(rest)
	if c.end.peer != nil {
		c.end.peer.unconfirmed = false
	}
	return true
}

// tunnel accepts an upgrade.
func (n *fakeNode) tunnel(id string) {
	n.end = n.world.nodeEnd(id, n.conn)
	n.end.got = n.got
	n.got = nil
	n.end.unconfirmed = true
	n.output = fmt.Appendf(nil, "HTTP/1.1 101 Switching Protocols\r\nX-Id: %s\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n", id)
}

// readTCP identifies the client of a raw TCP connection by its streamHead.
func (n *fakeNode) readTCP() {
	if size := len(fmt.Sprintf(streamHead, 0)); len(n.got) >= size {
		n.end = n.world.nodeEnd(string(n.got[:size]), n.conn)
		n.end.got = n.got
		n.got = nil
	}
}
