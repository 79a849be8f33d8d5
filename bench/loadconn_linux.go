package main

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// loadConn is one of the load generator's connections.
type loadConn struct {
	fd     int
	gen    int32
	up     bool // established
	req    []byte
	toSend []byte // unsent part of the request
	busy   bool
	since  time.Duration // when the request was due, relative to the start
	answer answer
}

// dial starts a connection.
func (l *loader) dial(i int) error {
	c := &l.conns[i]
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("make a socket: %w", err)
	}
	c.fd = fd
	c.gen = c.gen + 1
	if err := noDelay(fd); err != nil {
		return err
	}
	if err := unix.SetsockoptInt(fd, unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1); err != nil {
		return fmt.Errorf("set IP_BIND_ADDRESS_NO_PORT: %w", err)
	}
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: source(i)}); err != nil {
		return fmt.Errorf("bind to a source address: %w", err)
	}
	if err := unix.Connect(fd, &unix.SockaddrInet4{Addr: loopback, Port: l.load.Port}); err != nil && err != unix.EINPROGRESS {
		return fmt.Errorf("connect: %w", err)
	}
	return l.poll.add(fd, i, c.gen)
}

// send begins a connection's next request.
func (l *loader) send(i int, due time.Duration) {
	c := &l.conns[i]
	if c.fd < 0 {
		if err := l.dial(i); err != nil {
			l.err = err // a local failure invalidates the measurement
			return
		}
	}
	if l.sessions != nil {
		c.req = l.sessions[l.sent%len(l.sessions)]
		l.sent++
	}
	c.busy = true
	c.since = due
	c.toSend = c.req
	c.answer.begin()
	l.push(c)
}

// push writes as much as the socket accepts. The next read detects any error.
func (l *loader) push(c *loadConn) {
	for len(c.toSend) > 0 {
		n, e := write(c.fd, c.toSend)
		if e != 0 {
			return
		}
		c.toSend = c.toSend[n:]
	}
}

// ready writes to and reads from a connection until it would block.
func (l *loader) ready(i int) {
	c := &l.conns[i]
	l.push(c)
	for {
		n, e := read(c.fd, l.buf[:])
		if e == unix.EAGAIN {
			return
		}
		if e != 0 || n == 0 {
			l.broken(i)
			return
		}
		done, ok := l.take(c, l.buf[:n])
		if !ok {
			l.broken(i)
			return
		}
		if done {
			l.finish(i)
			return // the next response will trigger a new edge
		}
		if n < len(l.buf) {
			return
		}
	}
}

// take consumes part of a response. If ok is false, the response is wrong and the connection must
// be closed.
func (l *loader) take(c *loadConn, b []byte) (done, ok bool) {
	err := errWrong // unsolicited bytes
	if c.busy {
		done, err = c.answer.take(b, l.body)
	}
	if err == errWrong {
		l.wrong++
	}
	return done, err == nil
}

// finish records a completed request and frees its connection.
func (l *loader) finish(i int) {
	c := &l.conns[i]
	now := time.Since(l.start)
	l.done++
	if c.since >= l.from {
		l.hist.Add(int64(now - c.since))
	}
	if c.answer.close || l.load.Case.PerRequest {
		l.hangUp(c)
	}
	l.free(i, now)
}

// free sends a connection's next request or, in an open loop, adds the connection to the idle list.
func (l *loader) free(i int, now time.Duration) {
	l.conns[i].busy = false
	if l.load.Case.Rate > 0 {
		l.idle = append(l.idle, i)
		return
	}
	l.send(i, now)
}

// broken closes a failed connection and counts its request, if any, as an error.
func (l *loader) broken(i int) {
	c := &l.conns[i]
	l.hangUp(c)
	if c.busy {
		l.errors++
		l.free(i, time.Since(l.start))
	}
}

func (l *loader) hangUp(c *loadConn) {
	unix.Close(c.fd) // close errors are irrelevant
	c.fd = -1
}
