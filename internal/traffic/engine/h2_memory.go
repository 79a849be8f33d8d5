package engine

import (
	"errors"
	"math"
	"sync/atomic"
	"time"

	"roost/internal/core/mono"
	"roost/internal/traffic/protocol/h2"
)

// Each stream may fill its windows, and a client can open streams much faster than connections.
// Options.StreamMemory therefore limits the total memory of all client streams, including their
// node streams or node connections:
//
//   - Above 7/8 of the limit, a connection that already has a stream cannot open another, and
//     windows do not grow.
//   - Above the limit, streams with buffered data are reset until usage falls to 3/4, starting
//     with the connections that hold the most.
//
// Reserving windows in advance would avoid resets, but would refuse idle calls, which use only a
// sixtieth of their windows.
//
// Memory is not tracked per request. Instead, a loop measures its streams whenever it has allocated
// enough since the last measurement to approach the limit.

// streamMemory is a loop's accounting of stream memory.
type streamMemory struct {
	streams   []*stream    // client streams
	held      atomic.Int64 // bytes held by streams at the last measurement
	full      bool         // the total of all loops was above 7/8 of the limit
	checkFrom int64        // value of buffers.Issued that triggers the next measurement
	checkedAt mono.Time
}

const (
	// silentStream is the memory used by a stream without buffered data: its exchange and the
	// structures for both sides.
	silentStream = 4 << 10
	// memoryCheckEvery is how often streams are measured while usage is above half of the limit, to
	// detect that memory has been freed.
	memoryCheckEvery = 500 * time.Millisecond
)

var errStreamMemory = errors.New("HTTP/2 streams are at their memory limit")

func (l *loop) trackStream(st *stream) {
	st.index = int32(len(l.memory.streams))
	l.memory.streams = append(l.memory.streams, st)
	l.buffers.Issued += silentStream
}

func (l *loop) untrackStream(st *stream) {
	all := l.memory.streams
	last := len(all) - 1
	all[st.index], all[last].index = all[last], st.index
	all[last] = nil
	l.memory.streams = all[:last]
}

// memory returns the bytes that a client's stream holds.
func (st *stream) memory() int64 {
	c := st.conn
	n := silentStream + c.buffered()
	if ex := c.exchange; ex != nil {
		n += len(ex.head) + ex.AuthMemory() + ex.upload.memory() + ex.node.buffered() + ex.compression.memory()
		if ex.extras != nil { // a held body has its own limit
			n += ex.extras.search.message.Size()
		}
	} else if c.tunnel != nil {
		n += c.tunnel.node.buffered()
	}
	return int64(n)
}

// buffered returns the size of a connection's buffers. c may be nil.
func (c *conn) buffered() int {
	if c == nil {
		return 0
	}
	n := c.input.Size() + c.output.Size()
	if c.isStream() {
		n += c.stream.text.Size()
	}
	return n
}

// heldByStreams returns the memory of the streams of all loops, as last measured.
func (e *Engine) heldByStreams() (n int64) {
	for _, l := range e.loops {
		n += l.memory.held.Load()
	}
	return n
}

// recheckStreamMemory repeats the measurement periodically while usage is high.
func (l *loop) recheckStreamMemory() {
	m := &l.memory
	ended := len(m.streams) == 0 && m.held.Load() > 0 // other loops would count this memory while this one sleeps
	if l.now.Sub(m.checkedAt) >= memoryCheckEvery && (ended || m.full || l.engine.heldByStreams() > l.engine.opts.StreamMemory/2) {
		l.checkStreamMemory()
	}
}

// checkStreamMemory measures the loop's streams, and resets some if all loops together are above
// the limit.
func (l *loop) checkStreamMemory() {
	m := &l.memory
	limit := l.engine.opts.StreamMemory
	loops := int64(len(l.engine.loops))
	if limit == 0 {
		m.checkFrom = math.MaxInt64
		return
	}
	held, most := m.measure()
	m.held.Store(held)
	total := l.engine.heldByStreams()
	if target := limit / 4 * 3; total > limit {
		m.held.Add(-l.shedStreams(min(total-target, held-target/loops), most)) // a loop may keep its share
		total = l.engine.heldByStreams()
	}
	m.full = total > limit/8*7
	m.checkedAt = l.now
	m.checkFrom = l.buffers.Issued + max((limit/8*7-total)/2, limit/32)/loops
}

// measure updates the memory field of each session. It returns the sum and the maximum.
func (m *streamMemory) measure() (sum, most int64) {
	for _, st := range m.streams {
		st.session.memory = 0
	}
	for _, st := range m.streams {
		if st.err == nil || st.isOrphan { // any other broken stream is about to close
			n := st.memory()
			st.session.memory += n
			sum = sum + n
			most = max(most, st.session.memory)
		}
	}
	return sum, most
}

// shedStreams resets streams until want bytes are freed or no stream has buffered data. most is the
// memory of the largest session.
func (l *loop) shedStreams(want, most int64) (freed int64) {
	for above := most / 2; above >= silentStream && freed < want; above /= 2 {
		for _, st := range l.memory.streams {
			s := st.session
			if st.err != nil || s.memory <= above || freed >= want {
				continue
			}
			if n := st.memory(); n > 2*silentStream {
				s.memory = s.memory - n
				freed = freed + n
				l.warnOfStreamMemory(s)
				l.sendReset(s, st.sender.Stream, h2.EnhanceYourCalm)
				l.breakStream(st, errStreamMemory)
			}
		}
	}
	return freed
}

func (l *loop) warnOfStreamMemory(s *session) {
	if e := l.engine; e.memoryWarning.due(l.now) {
		e.opts.Log.Warn("refusing or resetting HTTP/2 streams at their memory limit; give the process more memory",
			"limit_bytes", e.opts.StreamMemory, "client", s.conn.clientAddr.addr())
	}
}
