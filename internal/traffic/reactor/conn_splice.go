package reactor

import (
	"syscall"
	"time"

	"roost"
	"roost/internal/traffic/h1"
	"roost/internal/traffic/proxy"
)

// Long bodies go from socket to socket through a pipe (splice(2)), without a copy to our memory.

const (
	// minSplice is the shortest body that goes through a pipe. Below it a copy is as cheap.
	minSplice = 128 << 10
	// bulkFrom is how much a tunnel must read at a time to use a pipe, and bulkUntil how little makes it stop.
	bulkFrom, bulkUntil = 32 << 10, 8 << 10
	// maxPipes bounds a loop's pipes, each of which is two descriptors. Without a pipe bytes are copied.
	maxPipes = 64
	// minPipeSize is what a pipe should take. When a user's pipe pages are used up, Linux makes small pipes, which cost
	// more than copying.
	minPipeSize = 64 << 10
	// pipePause is how long no pipe is made after one could not be had.
	pipePause = time.Second
)

// pipeSize is what a pipe should take. Bodies of 1 MiB cost 1.2 to 2 times as much through pipes of half or twice this
// size. Without privileges a user may have 256 such pipes (pipe-user-pages-soft); further ones stay small.
const pipeSize = 256 << 10

// pipes are a loop's pool of pipes. A pipe that comes back with bytes in it is closed: they would end up in somebody
// else's response.
type pipes struct {
	free    []*pipe
	open    int
	retryAt int64 // no pipe is made until then
}

// get returns an empty pipe, or nil.
func (p *pipes) get(l *loop) *pipe {
	if n := len(p.free); n > 0 {
		q := p.free[n-1]
		p.free = p.free[:n-1]
		return q
	}
	if p.open >= maxPipes || l.mono < p.retryAt || l.engine.descriptors.scarce() {
		return nil
	}
	made, errno := l.kernel.pipe()
	if errno != 0 {
		p.retryAt = l.mono + int64(pipePause)
		return nil
	}
	p.open++
	l.engine.descriptors.open.Add(2)
	if made.size < minPipeSize {
		p.closePipe(l, &made)
		p.retryAt = l.mono + int64(pipePause)
		return nil
	}
	return &made
}

func (p *pipes) put(l *loop, q *pipe) {
	if q.n > 0 {
		p.closePipe(l, q)
		return
	}
	p.free = append(p.free, q)
}

func (p *pipes) closePipe(l *loop, q *pipe) {
	l.kernel.close(q.r)
	l.kernel.close(q.w)
	p.open--
	l.engine.descriptors.open.Add(-2)
}

// close closes the pipes that are not in use.
func (p *pipes) close(l *loop) {
	for _, q := range p.free {
		p.closePipe(l, q)
	}
	p.free = nil
}

// spliceOnce moves up to limit bytes, and no more than a pipe takes, to a socket that is not blocked. What that doesn't
// take stays in the pipe, as unsent output. It returns how much was read, and the errno of each side, as recv and write
// do; errEnd is the end. Without a pipe ok is false, and nothing happened.
func (l *loop) spliceOnce(from, to *conn, limit int64) (n int, readErrno, writeErrno syscall.Errno, ok bool) {
	p := l.pipes.get(l)
	if p == nil {
		return 0, 0, 0, false
	}
	n, readErrno = l.kernel.splice(from.fd, p.w, int(min(limit, int64(p.size))))
	for readErrno == syscall.EINTR {
		n, readErrno = l.kernel.splice(from.fd, p.w, int(min(limit, int64(p.size))))
	}
	switch {
	case n > 0:
		to.pipe, p.n = p, n
		l.bytesRead += n
		return n, 0, l.flushPipe(to), true
	case readErrno == 0:
		readErrno = errEnd
	case readErrno == syscall.EAGAIN:
		from.canRead = false // the pipe has room, so it is the socket that is empty
	}
	l.pipes.put(l, p)
	return 0, readErrno, 0, true
}

// flushPipe sends what is in the connection's pipe. An empty pipe is free for others.
func (l *loop) flushPipe(c *conn) syscall.Errno {
	for p := c.pipe; p.n > 0; {
		n, errno := l.kernel.splice(p.r, c.fd, p.n)
		switch {
		case errno == syscall.EAGAIN:
			return 0
		case errno == syscall.EINTR:
			continue
		case errno == 0 && n == 0:
			return syscall.EIO // the pipe is not empty
		case errno != 0:
			return errno
		}
		p.n -= n
	}
	l.pipes.put(l, c.pipe)
	c.pipe = nil
	return 0
}

// worthSplicing reports whether the rest of a body should go through a pipe: it is long, or has been long and has no
// known length. It must be forwarded as it is, between sockets without TLS, and nothing of it may be in our memory.
func worthSplicing(body *proxy.Flow, from, to *conn) bool {
	raw := body.Raw()
	return (raw >= minSplice || raw < 0 && body.Bytes >= minSplice) && from.input == nil && from.splices() && to.splices()
}

// splices reports whether the bytes of the socket are those of the connection, and its end is that of the other side.
func (c *conn) splices() bool { return c.tls == nil && c.stream == nil && !c.bridged }

// spliceLimit returns how many bytes of a body may be moved unread.
func spliceLimit(body *proxy.Flow) int64 {
	if n := body.Raw(); n >= 0 {
		return n
	}
	return pipeSize
}

// spliceResponse forwards a response's body through a pipe. It reports false if the body has to be read.
func (l *loop) spliceResponse(ex *exchange) bool {
	client, node, body := ex.client, ex.node, &ex.ResBody
	if !worthSplicing(body, node, client) {
		return false
	}
	for range readBudget {
		n, readErrno, writeErrno, ok := l.spliceOnce(node, client, spliceLimit(body))
		body.Skip(int64(n))
		switch {
		case !ok:
			return false
		case readErrno == syscall.EAGAIN:
			return true
		case readErrno == errEnd:
			l.forwardResponse(ex, l.writeBuf[:0], nil, true)
			return true
		case readErrno != 0:
			l.failAttempt(ex, roost.StageBody, roost.FaultReset, readErrno)
			return true
		case writeErrno != 0:
			l.failAttempt(ex, roost.StageBody, roost.FaultClientGone, writeErrno)
			return true
		case body.Body.Done():
			l.endAttempt(ex, roost.StageDone, roost.NoFault, nil, l.reusable(ex))
			return true
		}
		l.setResponseTimeouts(ex, ex.Settings().BodyTimeout)
		if client.writeBlocked() {
			return true // continues in flushed
		}
		if body.Raw() == 0 {
			return false // the next bytes are framing
		}
	}
	l.requeue(node)
	return true
}

// spliceRequest does the same for a request's body, once that is too long to be replayed.
func (l *loop) spliceRequest(ex *exchange) bool {
	client, node, body, u := ex.client, ex.node, &ex.ReqBody, &ex.upload
	if u.replayable || !worthSplicing(body, client, node) {
		return false
	}
	for range readBudget {
		n, readErrno, writeErrno, ok := l.spliceOnce(client, node, spliceLimit(body))
		body.Skip(int64(n))
		u.complete = body.Body.Done()
		if n > 0 && l.uploadTooSlow(ex, n) {
			return true
		}
		switch {
		case !ok:
			return false
		case readErrno == syscall.EAGAIN:
			return true
		case readErrno == errEnd:
			l.failAttempt(ex, roost.StageSend, roost.FaultClientFrames, h1.ErrTruncated)
			return true
		case readErrno != 0:
			l.failAttempt(ex, roost.StageSend, roost.FaultClientGone, readErrno)
			return true
		case writeErrno != 0:
			l.stopUpload(ex)
			return true
		}
		l.setRequestTimeouts(ex)
		if node.writeBlocked() || u.complete {
			return true // continues in flushed, or readResponse
		}
		if body.Raw() == 0 {
			return false
		}
	}
	l.requeue(client)
	return true
}
