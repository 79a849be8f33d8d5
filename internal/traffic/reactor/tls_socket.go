package reactor

import (
	"io"
	"net"
	"net/netip"
	"syscall"
	"time"
)

// tlsSocket is the net.Conn that crypto/tls reads and writes. During the handshake a goroutine uses it, and the loop
// moves the bytes. Then the loop uses it, and it never waits.
type tlsSocket struct {
	loop      *loop
	conn      *conn
	handshake *handshake // nil when it is done

	input      []byte // records to be read before those in the socket
	header     [recordHeaderSize]byte
	headerLen  int8 // bytes of the current record's header, until it is complete
	recordLeft int  // bytes that are left of the record then
	want       int  // bytes of plaintext that the loop asks for
	drained    bool // the socket is empty until the next event
}

// wouldBlock is the error of a read that finds nothing. Because it is Temporary, crypto/tls can go on after it.
type wouldBlock struct{}

func (wouldBlock) Error() string   { return "nothing to read for now" }
func (wouldBlock) Timeout() bool   { return false }
func (wouldBlock) Temporary() bool { return true }

var errWouldBlock error = wouldBlock{}

// Read returns no more than the rest of a record. When crypto/tls gets the start of the next one with it, its buffer
// grows, and stays so.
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
	if s.recordLeft == 0 { // in a header
		s.recordLeft = copy(s.header[s.headerLen:], s.input)
		if s.headerLen += int8(s.recordLeft); s.headerLen == recordHeaderSize {
			s.recordLeft += int(s.header[3])<<8 + int(s.header[4])
			s.headerLen = 0
		}
	}
	n := copy(b, s.input[:min(s.recordLeft, len(s.input))])
	s.recordLeft -= n
	if s.input = s.input[n:]; len(s.input) == 0 {
		s.input = nil
	}
	return n, nil
}

// readSocket reads into the loop's buffer. All of that is used before loop.recv returns: at the start of a record it
// reads no more than the plaintext that is asked for, and else no more than the record.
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

// empty reports whether crypto/tls has all that came, and no part of a record. If a read has left room then, there is
// no more plaintext.
func (s *tlsSocket) empty() bool {
	return s.drained && len(s.input) == 0 && s.recordLeft == 0 && s.headerLen == 0
}

// maxGathered is how many bytes of records are gathered before they are sent: two full ones, which are still in the
// processor's caches. For responses of 1 MiB, gathering all that was read cost a fifth more.
const maxGathered = 2 * maxRecord

// Write takes everything. The caller of crypto/tls sends what is left with sendRecords.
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

// crypto/tls and callbacks of a tls.Config call the rest. The loop closes the socket, and has the deadlines.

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
