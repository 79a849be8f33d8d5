package play

// These are frames of a WebSocket. That of a client is masked.
const (
	clientFrame = "\x81\x81\x00\x00\x00\x00x"
	serverFrame = "\x81\x01x"
	closeOpcode = 0x88
)

// openLink turns a client's connection into a WebSocket.
func (s *socket) openLink(l *link) {
	s.link = l
	var beat func()
	beat = func() {
		if s.link != nil {
			s.in = append(s.in, clientFrame...)
			s.notify()
			s.net.after(heartbeat, beat)
		}
	}
	s.net.after(heartbeat, beat)
}

// endLink lets the client of a WebSocket close it, and reconnect.
func (s *socket) endLink() {
	if s.link != nil {
		s.net.reconnect(s.link)
		s.link = nil
		s.net.after(roundTrip, s.hangUp)
	}
}

// echo sends a frame to a node, which answers it.
func (s *socket) echo() {
	if s.lostAt > 0 {
		return // it queues behind the one that is being retransmitted
	}
	s.lostAt = s.net.now
	s.process.transmit(func() {
		s.lostAt = 0
		if s.process.hung == 0 {
			s.in = append(s.in, serverFrame...)
			s.notify()
		}
	})
}

func (n *network) ShutdownWrite(fd int32) {
	s := n.sockets[fd]
	s.endLink()
	if s.upgraded {
		s.process.transmit(s.hangUp)
	}
}
