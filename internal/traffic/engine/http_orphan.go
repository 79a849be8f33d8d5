package engine

// A request for all nodes must reach the last one even if its client leaves, or some caches would keep a page that others
// have dropped. Such an orphan lasts until each node has had its turn (http_late.go).
//
// It keeps the places that its client had, so the listener's limits bound the number of orphans, and a shutdown waits for
// them and aborts them like other requests. With HTTP/1.1, the client's connection simply stays open. With HTTP/2, an orphan
// counts as a stream of its session, and a session with orphans counts as a connection even after it has ended.

// outlivesClient reports whether the exchange goes on if its client leaves. An incomplete body still ends it, when it is read.
func (ex *exchange) outlivesClient() bool {
	c := ex.client
	if !ex.IsForAllNodes() || c.state != exchanging {
		return false
	}
	turnsAreOver := ex.phase == phaseLateResponses || ex.phase == phaseFlushing || ex.Answered
	wasAborted := c.isStream() && c.stream.err != nil && !c.stream.isOrphan
	return !turnsAreOver && !wasAborted
}

// dropClientOutput lets an orphan continue after a failed write to its client.
func (l *loop) dropClientOutput(c *conn) {
	l.freeOutput(c)
	c.readAgain()
	l.flushed(c)
	l.requeue(c)
}

// adoptOrphan is called before a client's stream breaks because of why. It reports whether the stream's request goes on.
func (l *loop) adoptOrphan(st *stream, why error) bool {
	ex := st.conn.exchange
	byBalancer := why == errAborted || why == errStreamMemory || why == errTransferMemory
	if ex == nil || byBalancer || !ex.outlivesClient() {
		return false
	}
	st.isOrphan = true
	st.session.orphans++
	return true
}

// keepPlaceForOrphans is called when a client's session ends, before its connection closes.
func (s *session) keepPlaceForOrphans() {
	if s.orphans > 0 {
		s.conn.listener.refs.Add(1)
		s.conn.listener.connCount.Add(1)
	}
}

// releaseOrphan is called when an orphan's stream closes.
func (st *stream) releaseOrphan() {
	s := st.session
	s.orphans--
	if s.orphans == 0 && s.conn == nil {
		st.conn.listener.connClosed(true)
	}
}

// isOrphan reports whether c is a stream that has outlived its client.
func (c *conn) isOrphan() bool { return c.isStream() && c.stream.isOrphan }
