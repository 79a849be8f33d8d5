package play

import (
	"bytes"
	"net/netip"
	"strconv"
	"syscall"
	"time"

	"roost/internal/traffic/engine/kernel"
)

// network is the kernel of one Roost balancer. Descriptor 0 is its listener.
type network struct {
	kernel.Kernel // nil; the engine needs the other methods only for raw connections and large bodies
	*world
	wake    func() // makes the engine turn
	woken   bool
	sockets []*socket // by descriptor
	free    []int32
	ready   []*socket // those with an event
	backlog []*socket // of the listener
	idle    []*socket // connections that clients keep open
}

// socket is a connection to a client or a node.
type socket struct {
	net                    *network
	fd                     int32
	token                  kernel.Token
	watched, ready, closed bool
	connecting, eof        bool
	errno                  syscall.Errno
	in                     []byte // not yet read by the engine
	buffer                 []byte

	try  *try  // of a client
	link *link // likewise, once it is a WebSocket

	process  *process
	job      *job
	upgraded bool
	bodyLeft int     // of the job's request
	lostAt   float64 // when data went to a silent machine
}

func newNetwork(w *world, wake func()) *network {
	n := &network{world: w, wake: wake}
	n.open()
	return n
}

func addressOf(n *node) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(n.number >> 8), byte(n.number)}), 80)
}

func (w *world) nodeAt(addr netip.AddrPort) *node {
	ip := addr.Addr().As4()
	if number := int(ip[2])<<8 + int(ip[3]); number > 0 {
		return w.nodes[number-1]
	}
	return w.spare
}

func (n *network) open() *socket {
	s := &socket{net: n, fd: int32(len(n.sockets))}
	if last := len(n.free) - 1; last >= 0 {
		s.fd = n.free[last]
		n.free = n.free[:last]
		n.sockets[s.fd] = s
	} else {
		n.sockets = append(n.sockets, s)
	}
	return s
}

func (n *network) hasEvents() bool { return len(n.ready) > 0 || n.woken }

// notify gives the socket an event.
func (s *socket) notify() {
	if s.watched && !s.ready && !s.closed && !s.connecting {
		s.ready = true
		s.net.ready = append(s.net.ready, s)
		s.net.wake()
	}
}

func (s *socket) fail(errno syscall.Errno) {
	s.errno = errno
	s.connecting = false
	s.notify()
}

func (s *socket) hangUp() {
	s.eof = true
	s.notify()
}

func (s *socket) reset() {
	if !s.eof {
		s.fail(syscall.ECONNRESET)
	}
}

func (s *socket) closeIdle() {
	if s.job == nil {
		s.hangUp()
	}
}

func (s *socket) events() uint32 {
	switch {
	case s.fd == 0:
		return kernel.EvIn
	case s.errno != 0:
		return kernel.EvOut | kernel.EvIn | kernel.EvErr | kernel.EvHup | kernel.EvRdHup
	case s.eof:
		return kernel.EvOut | kernel.EvIn | kernel.EvRdHup
	case len(s.in) > 0:
		return kernel.EvOut | kernel.EvIn
	}
	return kernel.EvOut
}

// request sends a try on an idle connection, or on a new one.
func (n *network) request(t *try) {
	var s *socket
	for s == nil || s.closed {
		if last := len(n.idle) - 1; last >= 0 {
			s = n.idle[last]
			n.idle = n.idle[:last]
		} else {
			s = n.open()
			n.backlog = append(n.backlog, s)
			n.sockets[0].notify()
		}
	}
	s.buffer = n.appendRequest(s.buffer[:0], t)
	s.in = s.buffer
	s.try = t
	t.leave = s.hangUp
	s.notify()
}

func (n *network) Wait(events []kernel.Event, _ time.Duration, _ bool) (count int, _ syscall.Errno) {
	if n.woken {
		events[0] = kernel.Event{Events: kernel.EvIn, Fd: kernel.TokenWake}
		count++
	}
	taken := min(len(n.ready), len(events)-count)
	for _, s := range n.ready[:taken] {
		s.ready = false
		if !s.closed {
			events[count] = kernel.Event{Events: s.events(), Fd: s.token.Index, Pad: s.token.Gen}
			count++
		}
	}
	n.ready = n.ready[:copy(n.ready, n.ready[taken:])]
	return count, 0
}

func (n *network) Watch(fd int32, t kernel.Token) syscall.Errno {
	s := n.sockets[fd]
	s.token = t
	s.watched = true
	s.notify()
	return 0
}

func (n *network) Accept(int32) (int32, netip.AddrPort, syscall.Errno) {
	if len(n.backlog) == 0 {
		return 0, netip.AddrPort{}, syscall.EAGAIN
	}
	s := n.backlog[0]
	n.backlog = n.backlog[1:]
	if len(n.backlog) > 0 {
		n.sockets[0].notify()
	}
	return s.fd, netip.AddrPortFrom(netip.AddrFrom4([4]byte{192, 0, 2, byte(s.fd)}), 4000), 0
}

func (n *network) Dial(to *kernel.Target) (int32, syscall.Errno) {
	s := n.open()
	node := n.nodeAt(to.Addr)
	n.noteDecision("dial", uint64(node.number))
	s.connecting = true
	var syn func()
	syn = func() {
		switch {
		case s.closed:
		case node.silent > 0:
			n.after(1, syn)
		case !node.listens():
			s.fail(syscall.ECONNREFUSED)
		default:
			s.connecting = false
			s.process = node.process
			s.process.conns = append(s.process.conns, s)
			s.notify()
		}
	}
	n.after(roundTrip, syn)
	return s.fd, syscall.EINPROGRESS
}

func (n *network) Recv(fd int32, b []byte) (int, syscall.Errno) {
	switch s := n.sockets[fd]; {
	case len(s.in) > 0:
		count := copy(b, s.in)
		s.in = s.in[count:]
		return count, 0
	case s.errno != 0:
		return 0, s.errno
	case s.eof:
		return 0, 0
	}
	return 0, syscall.EAGAIN
}

// Send expects each head in one piece.
func (n *network) Send(fd int32, b []byte) (int, syscall.Errno) {
	switch s := n.sockets[fd]; {
	case s.errno != 0:
		return 0, syscall.EPIPE
	case s.eof: // the other side has closed
		n.after(roundTrip, func() { s.fail(syscall.ECONNRESET) })
	case s.upgraded:
		s.echo()
	case s.link != nil && b[0] == closeOpcode:
		s.endLink()
	case s.process != nil && !s.process.alive():
		s.lostAt = n.now
	case s.process != nil:
		s.sendToNode(b)
	case s.try != nil:
		s.sendToClient(b)
	}
	return len(b), 0
}

// field returns the text between a prefix and the next end byte.
func field(b []byte, prefix string, end byte) []byte {
	_, rest, _ := bytes.Cut(b, []byte(prefix))
	return rest[:max(0, bytes.IndexByte(rest, end))]
}

func number(digits []byte) int {
	n, _ := strconv.Atoi(string(digits))
	return n
}

func (s *socket) sendToNode(b []byte) {
	if s.job == nil {
		head := b[:bytes.Index(b, []byte("\r\n\r\n"))+4]
		s.bodyLeft = len(head) + number(field(head, "Content-Length: ", '\r'))
		id := number(field(head, "X-Try: ", '\r'))
		s.net.noteDecision("send", uint64(id), uint64(s.process.node.number))
		s.job = &job{try: s.net.tries[id], respond: s.respond}
	}
	s.bodyLeft -= len(b)
	if s.bodyLeft == 0 {
		s.lostAt = s.net.now
		s.process.transmit(func() {
			s.lostAt = 0
			if !s.closed { // the engine aborts a connection with unacknowledged data
				s.process.submit(s.job)
			}
		})
	}
}

func (s *socket) respond(status int) {
	s.job = nil
	s.upgraded = status == statusSwitching
	s.buffer = s.process.appendResponse(s.buffer[:0], status)
	s.in = s.buffer
	s.eof = s.process.closing
	s.notify()
}

// parseResponse returns the result of a try from the head of its response.
func parseResponse(head []byte) (status int, cookie string) {
	status = number(head[9:12])
	if status == statusOK && number(field(head, "tatus: ", '\r')) != 0 { // grpc-status in either case
		status = statusError
	}
	return status, string(field(head, "ookie: lb=", ';'))
}

func (s *socket) sendToClient(b []byte) {
	n := s.net
	t := s.try
	s.try = nil
	status, cookie := parseResponse(b)
	switch {
	case status == statusSwitching:
		s.openLink(t.link)
	case bytes.Contains(b, []byte("Connection: close")):
		n.after(roundTrip, s.hangUp)
	default:
		n.after(roundTrip, func() { n.idle = append(n.idle, s) })
	}
	n.finish(t, status, cookie)
}

func (n *network) Close(fd int32) {
	s := n.sockets[fd]
	s.closed = true
	s.endLink()
	n.free = append(n.free, fd)
	if s.job != nil {
		s.job.closed = true
	}
	if s.try != nil {
		n.finish(s.try, statusBroken, "")
	}
}

func (n *network) Send2(fd int32, a, b []byte) (int, syscall.Errno) {
	return n.Send(fd, append(a[:len(a):len(a)], b...))
}

func (n *network) SendAll(ops []kernel.Op) {
	for i := range ops {
		ops[i].N, ops[i].Errno = n.Send(ops[i].FD, ops[i].B)
	}
}

func (n *network) RecvAll(ops []kernel.Op) {
	for i := range ops {
		ops[i].N, ops[i].Errno = n.Recv(ops[i].FD, ops[i].B)
	}
}

func (n *network) Unacked(fd int32, _ bool) bool {
	s := n.sockets[fd]
	return s.lostAt > 0 && n.now-s.lostAt > firstRetransmission
}

func (n *network) Silence(fd int32) time.Duration {
	s := n.sockets[fd]
	const keepAlive = 15
	seconds := 0.0
	if node := s.process.node; s.lostAt > 0 {
		unacknowledged := n.now - min(s.lostAt, node.silentAt)
		seconds = min(n.now-s.lostAt, max(unacknowledged-keepAlive, keepAlive)) // as in package tcpack
	} else if node.silent > 0 {
		seconds = max(n.now-node.silentAt-keepAlive, 0)
	}
	return time.Duration(seconds * float64(time.Second))
}

func (n *network) Listen(fd int32, t kernel.Token) syscall.Errno { return n.Watch(fd, t) }
func (n *network) SocketError(fd int32) syscall.Errno            { return n.sockets[fd].errno }
func (n *network) Abort(fd int32)                                { n.Close(fd) }
func (n *network) Wake()                                         { n.woken = true }
func (n *network) ClearWake()                                    { n.woken = false }
func (n *network) Pipe() (kernel.Pipe, syscall.Errno)            { return kernel.Pipe{}, syscall.EMFILE }
func (n *network) LocalAddr(int32) netip.AddrPort                { return netip.AddrPort{} }
func (n *network) Unwatch(int32)                                 {}
func (n *network) SetOptions(int32)                              {}
func (n *network) SetKeepAlive(int32, time.Duration)             {}
func (n *network) AckNow(int32)                                  {}
