package engine

import (
	"io"
	"net"
	"net/netip"
	"syscall"
	"time"
)

// tlsSocket is the net.Conn underneath crypto/tls. During the handshake, a coroutine uses it and
// the loop does the I/O. Afterwards the loop uses it directly, and it never blocks.
type tlsSocket struct {
	loop      *loop
	conn      *conn
	handshake *handshake // nil once the handshake is complete

	input      []byte // records to return before reading from the socket
	header     [recordHeaderSize]byte
	headerLen  int8 // bytes received of an incomplete record header
	recordLeft int  // bytes remaining in the current record
	want       int  // bytes of plaintext that the loop has requested
	drained    bool // the socket is empty until the next event
}

// wouldBlock is the error for a read that finds no data. It is Temporary, so crypto/tls can resume
// after it.
type wouldBlock struct{}

func (wouldBlock) Error() string   { return "read would block" }
func (wouldBlock) Timeout() bool   { return false }
func (wouldBlock) Temporary() bool { return true }

var errWouldBlock error = wouldBlock{}

// Read returns at most the rest of the current record. If crypto/tls also received the start of the
// next record, its buffer would grow permanently.
func (s *tlsSocket) Read(b []byte) (int, error) {
	for len(s.input) == 0 {
		var err error
		switch {
		case s.handshake != nil:
			err = s.handshake.awaitInput()
		default:
			err = s.readSocket()
		}
		if err != nil {
			return 0, err
		}
	}
	if s.recordLeft == 0 { // at a record header
		s.recordLeft = copy(s.header[s.headerLen:], s.input)
		s.headerLen += int8(s.recordLeft)
		if s.headerLen == recordHeaderSize {
			s.recordLeft += int(s.header[3])<<8 + int(s.header[4])
			s.headerLen = 0
		}
	}
	n := copy(b, s.input[:min(s.recordLeft, len(s.input))])
	s.recordLeft -= n
	s.input = s.input[n:]
	if len(s.input) == 0 {
		s.input = nil
	}
	return n, nil
}

// readSocket reads into the loop's shared buffer, which must be fully consumed before loop.recv
// returns. So at the start of a record it reads at most the requested plaintext size, and otherwise
// at most the rest of the record.
func (s *tlsSocket) readSocket() error {
	l := s.loop
	b := l.tlsReadBuf[:min(len(l.tlsReadBuf), max(s.want, recordHeaderSize))]
	if s.recordLeft > 0 {
		b = l.tlsReadBuf[:min(len(l.tlsReadBuf), s.recordLeft)]
	}
	for !s.drained {
		n, errno := l.recvKernel(s.conn, b)
		switch {
		case errno == syscall.EINTR:
			continue
		case errno == syscall.EAGAIN:
			s.drained = true
			return errWouldBlock
		case errno != 0:
			return errno
		case n == 0:
			return io.EOF
		}
		s.drained = n < len(b) && !s.conn.hup
		s.input = b[:n]
		return nil
	}
	return errWouldBlock
}

// empty reports whether all received data has been passed to crypto/tls and ends at a record
// boundary. In that case, a short read means that no more plaintext is available.
func (s *tlsSocket) empty() bool {
	return s.drained && len(s.input) == 0 && s.recordLeft == 0 && s.headerLen == 0
}

// maxGathered is the number of record bytes that are buffered before they are sent: two full
// records, which are still in the CPU caches. For 1 MiB responses, buffering everything that was
// read was measured to cost 20% more.
const maxGathered = 2 * maxRecord

// Write always accepts all of b. The caller of crypto/tls must flush the remainder with
// sendRecords.
func (s *tlsSocket) Write(b []byte) (int, error) {
	switch {
	case s.handshake != nil:
		s.handshake.output = append(s.handshake.output, b...)
	default:
		s.loop.tlsOutput = append(s.loop.tlsOutput, b...)
		if len(s.loop.tlsOutput) < maxGathered {
			break
		}
		if errno := s.loop.sendRecords(s.conn); errno != 0 {
			return 0, errno
		}
	}
	return len(b), nil
}

// The remaining methods exist for crypto/tls and the callbacks of a tls.Config. The loop is
// responsible for closing the socket and for deadlines.

func (s *tlsSocket) Close() error                     { return nil }
func (s *tlsSocket) SetDeadline(time.Time) error      { return nil }
func (s *tlsSocket) SetReadDeadline(time.Time) error  { return nil }
func (s *tlsSocket) SetWriteDeadline(time.Time) error { return nil }
func (s *tlsSocket) LocalAddr() net.Addr              { return &net.TCPAddr{} }

func (s *tlsSocket) RemoteAddr() net.Addr {
	if s.handshake != nil {
		return net.TCPAddrFromAddrPort(netip.AddrPortFrom(s.handshake.client.Addr(), 0))
	}
	return &net.TCPAddr{}
}
