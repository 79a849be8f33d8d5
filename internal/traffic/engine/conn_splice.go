package engine

import (
	"syscall"
	"time"

	"roost/internal/core"
	"roost/internal/core/mono"
	"roost/internal/traffic/engine/kernel"
	"roost/internal/traffic/protocol/h1"
	"roost/internal/traffic/proxy"
)

// Large bodies are moved between sockets through a pipe with splice(2), which avoids copying them
// to user space.

const (
	// minSplice is the minimum size of a spliced body. Smaller bodies are just as cheap to copy.
	minSplice = 128 << 10
	// A tunnel starts splicing when a single read reaches bulkFrom bytes, and stops when a read
	// falls below bulkUntil.
	bulkFrom, bulkUntil = 32 << 10, 8 << 10
	// maxPipes is the maximum number of pipes per loop. Each uses two descriptors. If no pipe is
	// available, bytes are copied.
	maxPipes = 64
	// minPipeSize is the minimum useful pipe capacity. Once a user's pipe pages are exhausted,
	// Linux creates small pipes, which are slower than copying.
	minPipeSize = 64 << 10
	// pipePause is the backoff after a failure to create a usable pipe.
	pipePause = time.Second
)

// pipes is a loop's pool of pipes. A pipe that is not empty when it is returned is closed, because
// its bytes would leak into another client's response.
type pipes struct {
	free    []*kernel.Pipe
	open    int
	retryAt mono.Time // no pipe is created before this time
}

// get returns an empty pipe, or nil.
func (p *pipes) get(l *loop) *kernel.Pipe {
	if n := len(p.free); n > 0 {
		q := p.free[n-1]
		p.free = p.free[:n-1]
		return q
	}
	if p.open >= maxPipes || l.now < p.retryAt || l.engine.descriptors.scarce() {
		return nil
	}
	made, errno := l.kernel.Pipe()
	if errno != 0 {
		p.retryAt = l.now.Add(pipePause)
		return nil
	}
	p.open++
	l.engine.descriptors.open.Add(2)
	if made.Size < minPipeSize {
		p.closePipe(l, &made)
		p.retryAt = l.now.Add(pipePause)
		return nil
	}
	return &made
}

func (p *pipes) put(l *loop, q *kernel.Pipe) {
	if q.N > 0 {
		p.closePipe(l, q)
		return
	}
	p.free = append(p.free, q)
}

func (p *pipes) closePipe(l *loop, q *kernel.Pipe) {
	l.kernel.Close(q.R)
	l.kernel.Close(q.W)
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

// spliceOnce moves up to limit bytes, and at most one pipe's capacity, from one connection to
// another that must not be write-blocked. Bytes that the destination does not accept stay in the
// pipe as unsent output. It returns the number of bytes read and an errno for each side, as recv
// and write do; readErrno is errEnd at EOF. If no pipe is available, it does nothing and ok is
// false.
func (l *loop) spliceOnce(from, to *conn, limit int64) (n int, readErrno, writeErrno syscall.Errno, ok bool) {
	p := l.pipes.get(l)
	if p == nil {
		return 0, 0, 0, false
	}
	l.beforeRead(from)
	size := int(min(limit, int64(p.Size), int64(from.readLimit())))
	n, readErrno = l.kernel.Splice(from.fd, p.W, size)
	for readErrno == syscall.EINTR {
		n, readErrno = l.kernel.Splice(from.fd, p.W, size)
	}
	switch {
	case n > 0:
		to.pipe = p
		p.N = n
		l.noteRead(from, n, n < size)
		l.beforeWrite(to, n)
		writeErrno = l.flushPipe(to)
		l.creditDownload(to, n-to.unsent())
		return n, 0, writeErrno, true
	case readErrno == 0:
		readErrno = errEnd
	case readErrno == syscall.EAGAIN:
		from.canRead = false // the pipe has room, so the socket must be empty
	}
	l.pipes.put(l, p)
	return 0, readErrno, 0, true
}

// flushPipe sends the contents of the connection's pipe. Once empty, the pipe is returned to the
// pool.
func (l *loop) flushPipe(c *conn) syscall.Errno {
	for p := c.pipe; p.N > 0; {
		n, errno := l.kernel.Splice(p.R, c.fd, p.N)
		switch {
		case errno == syscall.EAGAIN:
			l.watchMemory(c)
			return 0
		case errno == syscall.EINTR:
			continue
		case errno == 0 && n == 0:
			return syscall.EIO // the pipe is not empty
		case errno != 0:
			return errno
		}
		p.N -= n
	}
	l.pipes.put(l, c.pipe)
	c.pipe = nil
	return 0
}

// worthSplicing reports whether the rest of a body should be spliced. The remainder must be large
// or, if its length is unknown, the part forwarded so far must be large. The body must also be
// forwarded unmodified between plain sockets, with no input buffered.
func worthSplicing(body *proxy.Flow, from, to *conn) bool {
	raw := body.Raw()
	return (raw >= minSplice || (raw < 0 && body.Bytes >= minSplice)) && from.input == nil && from.splices() && to.splices()
}

// splices reports whether c can be spliced: its socket carries the payload unmodified, and EOF on
// the socket means that the peer has closed.
func (c *conn) splices() bool { return c.tls == nil && c.stream == nil && !c.bridged }

// spliceLimit returns how many bytes of a body can be forwarded without parsing them.
func spliceLimit(body *proxy.Flow) int64 {
	if n := body.Raw(); n >= 0 {
		return n
	}
	return kernel.PipeSize
}

// spliceResponse forwards a response body through a pipe. It returns false if the caller must read
// and copy the body instead.
func (l *loop) spliceResponse(ex *exchange) bool {
	client := ex.client
	node := ex.node
	body := &ex.ResBody
	if !worthSplicing(body, node, client) || ex.withholdsEnd() {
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
			l.failAttempt(ex, core.StageBody, core.FaultReset, readErrno)
			return true
		case writeErrno != 0:
			l.failAttempt(ex, core.StageBody, core.FaultClientGone, writeErrno)
			return true
		case body.Body.Done():
			l.endResponse(ex, l.reusable(ex))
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

// spliceRequest is like spliceResponse for a request body. It applies only once the body is too
// large to be replayed.
func (l *loop) spliceRequest(ex *exchange) bool {
	client := ex.client
	node := ex.node
	body := &ex.ReqBody
	u := &ex.upload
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
			l.failAttempt(ex, core.StageSend, core.FaultClientFrames, h1.ErrTruncated)
			return true
		case readErrno != 0:
			l.failAttempt(ex, core.StageSend, core.FaultClientGone, readErrno)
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
