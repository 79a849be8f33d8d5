package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// upstream runs four HTTP servers in one epoll loop. It is cheap enough never to be the bottleneck.
type upstream struct {
	poll      *poller
	listeners [nodes]int
	conns     []upConn // by file descriptor
	answers   [nodes]map[string][]byte
	body      []byte            // expected request body
	agents    map[string][]byte // expected request bodies for pathAgent, by key
	checks    map[string]int    // number of health checks, by the proxy's port
	grants    grants
	ports     [nodes]int
	accepted  atomic.Int64
	buf       [256 << 10]byte
}

// upConn is one connection from a proxy.
type upConn struct {
	fd     int
	gen    int32 // number of connections that have used this fd
	node   int
	in     []byte // an incomplete head, or input that follows a request whose response is pending
	out    []byte // unsent part of the response
	answer []byte // response to send once the request body is complete
	body   []byte // expected request body
	need   int64  // request body bytes remaining
	off    int64  // offset in the request body
	seq    int    // requests so far
	close  bool
	echo   bool // the connection is a tunnel that echoes its input
	broken bool // the request body is wrong
}

func newUpstream() *upstream {
	u := &upstream{body: body(maxBody), agents: map[string][]byte{}, checks: map[string]int{}}
	for i := range nodes {
		u.answers[i] = map[string][]byte{}
		for _, path := range bodyPaths {
			u.answers[i][path] = response(i, u.body[:bodySize(path)])
		}
	}
	return u
}

// upstreamWide is the argument that makes the upstream listen on all loopback addresses.
const upstreamWide = "wide"

// runUpstream serves until it is killed. It prints the ports it listens on, as JSON.
func runUpstream(wide bool, out io.Writer) error {
	p, err := newPoller()
	if err != nil {
		return err
	}
	u := newUpstream()
	u.poll = p
	u.poll.wide = wide
	for i := range nodes {
		if err := u.listen(i); err != nil {
			return err
		}
	}
	if err := json.NewEncoder(out).Encode(u.ports); err != nil {
		return fmt.Errorf("report the ports: %w", err)
	}
	for {
		events, err := p.wait(-1)
		if err != nil {
			return err
		}
		for _, ev := range events {
			if ev.Fd < 0 {
				err = u.accept(int(-ev.Fd) - 1)
			} else if c := &u.conns[ev.Fd]; c.fd >= 0 && c.gen == ev.Pad {
				u.serve(c)
			}
			if err != nil {
				return err
			}
		}
	}
}

// listen opens server i on a free port, and registers it with a negative id.
func (u *upstream) listen(i int) (err error) {
	u.listeners[i], u.ports[i], err = u.poll.listen(0, -i-1)
	return err
}

var loopback = netip.AddrFrom4([4]byte{127, 0, 0, 1}).As4()

func (u *upstream) accept(node int) error {
	for {
		fd, _, err := unix.Accept4(u.listeners[node], unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC)
		if err == unix.EAGAIN {
			return nil
		}
		if err == unix.ECONNABORTED || err == unix.EINTR {
			continue
		}
		if err != nil {
			return fmt.Errorf("accept: %w", err)
		}
		u.accepted.Add(1)
		if err := noDelay(fd); err != nil {
			return err
		}
		for len(u.conns) <= fd {
			u.conns = append(u.conns, upConn{fd: -1})
		}
		c := &u.conns[fd]
		*c = upConn{fd: fd, gen: c.gen + 1, node: node, in: c.in[:0]}
		if err := u.poll.add(fd, fd, c.gen); err != nil {
			return err
		}
	}
}

func (u *upstream) drop(c *upConn) {
	unix.Close(c.fd) // close errors are irrelevant
	c.fd = -1
}

// serve writes to and reads from a connection until it would block.
func (u *upstream) serve(c *upConn) {
	for {
		if len(c.out) > 0 {
			if !u.flush(c) {
				return
			}
		}
		// Process leftover input first.
		left := copy(u.buf[:], c.in)
		c.in = c.in[:0]
		n, e := read(c.fd, u.buf[left:])
		if (e != 0 && e != unix.EAGAIN) || (e == 0 && n == 0) {
			u.drop(c)
			return
		}
		rest, ok := u.parse(c, u.buf[:left+n])
		if !ok {
			u.drop(c)
			return
		}
		c.in = append(c.in, rest...)
		if len(c.out) == 0 && (e == unix.EAGAIN || n < len(u.buf)-left) {
			return // drained; new input will trigger an edge
		}
	}
}

// flush writes the pending output. It returns false if some output remains or the connection was
// closed.
func (u *upstream) flush(c *upConn) bool {
	for len(c.out) > 0 {
		n, e := write(c.fd, c.out)
		if e == unix.EAGAIN {
			return false
		}
		if e != 0 {
			u.drop(c)
			return false
		}
		c.out = c.out[n:]
	}
	if c.close {
		u.drop(c)
		return false
	}
	return true
}

// parse handles the requests in b until a response cannot be sent immediately, and returns the
// unconsumed input. If ok is false, the connection must be closed.
func (u *upstream) parse(c *upConn, b []byte) (rest []byte, ok bool) {
	for len(b) > 0 {
		if c.echo {
			c.out = bytes.Clone(b) // all connections share the buffer
			u.flush(c)
			return nil, c.fd >= 0
		}
		if c.need > 0 {
			n := min(int64(len(b)), c.need)
			if !bytes.HasPrefix(c.body[min(c.off, int64(len(c.body))):], b[:n]) {
				c.broken = true
			}
			c.need = c.need - n
			c.off = c.off + n
			b = b[n:]
			if c.need > 0 {
				return nil, true
			}
		} else {
			end := bytes.Index(b, headEnd)
			if end < 0 {
				return b, len(b) <= maxHead
			}
			text := b[:end+len(headEnd)]
			b = b[len(text):]
			h, err := parseHead(text)
			if err != nil || h.chunked || h.length > maxBody {
				return nil, false
			}
			c.seq++
			c.close = h.close
			c.need = h.length
			c.off = 0
			c.broken = false
			c.body = u.body
			c.answer = u.answer(c, text)
			if c.need > 0 {
				continue
			}
		}
		c.out = c.answer
		if c.broken {
			c.out = []byte("HTTP/1.1 400 wrong body\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
			c.close = true
		}
		if !u.flush(c) {
			return b, c.fd >= 0
		}
	}
	return nil, true
}

func (u *upstream) answer(c *upConn, text []byte) []byte {
	_, target, _ := bytes.Cut(text, []byte(" "))
	target, _, _ = bytes.Cut(target, []byte(" "))
	if string(target) == pathCounts {
		return response(c.node, fmt.Append(nil, u.accepted.Load()))
	}
	if string(target) == pathEcho {
		c.echo = true
		return []byte(switching)
	}
	if string(target) == pathHead {
		return response(c.node, fmt.Appendf(nil, "%d\r\n%s", c.seq, text))
	}
	if string(target) == pathAgent {
		_, key, _ := bytes.Cut(text, []byte("\r\nX-Key: "))
		key, _, _ = bytes.Cut(key, crlf)
		if u.agents[string(key)] == nil {
			u.agents[string(key)] = agentBody(string(key))
		}
		c.body = u.agents[string(key)]
		return u.answers[c.node][pathSmall]
	}
	if b := u.answers[c.node][string(target)]; b != nil {
		return b
	}
	switch string(target) {
	case pathAuth:
		return u.grants.grant(text)
	case pathPrivate:
		if !u.grants.use(text) {
			return authRefused
		}
		return u.answers[c.node][pathSmall]
	}
	if path := string(target); strings.HasPrefix(path, jsonPrefix) {
		content := jsonBody(path) // built on first use, since few cases need it
		for i := range nodes {
			u.answers[i][path] = jsonResponse(i, content)
		}
		return u.answers[c.node][path]
	}
	if port, ok := bytes.CutPrefix(target, []byte(pathHealth)); ok {
		u.checks[string(port)]++
		return u.answers[c.node][pathSmall]
	}
	if port, ok := bytes.CutPrefix(target, []byte(pathChecks)); ok {
		return response(c.node, fmt.Append(nil, u.checks[string(port)]))
	}
	return []byte("HTTP/1.1 404 no such path\r\nContent-Length: 0\r\n\r\n")
}
