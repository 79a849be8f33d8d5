package enginetest

import (
	"errors"
	"io"
	"net"
	"os"
	"time"

	"roost/internal/testkit/waittest"
)

// LongTimeout is a timeout that no test reaches: a test that hangs fails long before it.
const LongTimeout = 10 * waittest.HangTimeout

// Conn is a TCP connection whose reads and writes fail after waittest.HangTimeout without progress.
// They replace any other deadline; use the embedded TCPConn to set one.
type Conn struct{ *net.TCPConn }

// Guard returns c, which must be a TCP connection, as a Conn.
func Guard(c net.Conn) *Conn { return &Conn{c.(*net.TCPConn)} }

// renew extends both directions, so that a long upload keeps the wait for its response alive.
func (c *Conn) renew() { c.SetDeadline(time.Now().Add(waittest.HangTimeout)) }

func (c *Conn) Read(b []byte) (int, error) {
	c.renew()
	return c.TCPConn.Read(b)
}

func (c *Conn) Write(b []byte) (written int, _ error) {
	for {
		c.renew()
		n, err := c.TCPConn.Write(b[written:])
		written += n
		if n == 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return written, err
		}
	}
}

// ReadFrom keeps io.Copy from bypassing Write.
func (c *Conn) ReadFrom(r io.Reader) (int64, error) { return io.Copy(struct{ io.Writer }{c}, r) }

// WriteTo keeps io.Copy from bypassing Read.
func (c *Conn) WriteTo(w io.Writer) (int64, error) { return io.Copy(w, struct{ io.Reader }{c}) }
