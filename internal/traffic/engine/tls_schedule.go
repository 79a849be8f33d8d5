package engine

import (
	"cmp"
	"container/list"
	"sync"
	"time"

	"roost/internal/core/mono"
)

const (
	// startedHandshakeMemory estimates the stack and the TLS state of a handshake in progress.
	startedHandshakeMemory = 48 << 10
	// queuedHandshakeMemory estimates a queued handshake without its ClientHello.
	queuedHandshakeMemory = 512
	// newestFirstAfter is the queueing delay from which the newest client is served first. In
	// arrival order, an overloaded balancer would serve only clients that are about to give up.
	newestFirstAfter = time.Second
	// maxHandshakeWait limits the time in the queue. It is long, because a client that is dropped
	// only connects again.
	maxHandshakeWait = time.Minute
	// handshakeGrace is the time before a handshake is first checked for eviction, and between checks.
	handshakeGrace = 2 * time.Second
)

// handshakeScheduler orders the TLS handshakes of all loops, and limits their CPU and memory. A
// handshake occupies a worker only while it computes, and not while it waits for its peer.
type handshakeScheduler struct {
	maxWorkers, maxQueuedBytes int
	assured                    int // handshakes with clients that may start however full the memory is
	memory                     int64
	memoryInUse                func() int64 // may be nil
	clock                      func() mono.Time

	mu      sync.Mutex
	workers int
	// The queues, by priority. Behind thousands of clients, a handshake with a node would time out
	// and count against the node.
	resumed, nodes, clients list.List
	queuedBytes             int // of clients
	started                 int // handshakes with clients
	// protected counts the started handshakes that are not evictable. They get half of the assured
	// places, so that a storm of slow devices makes progress too. With more, eviction might free no place.
	protected int
	usualTime time.Duration // moving average of the time that clients take to complete a handshake
}

func (e *Engine) initHandshakes() {
	memory := cmp.Or(e.opts.Memory, 1<<30)
	s := &e.handshakes
	s.maxWorkers = max(cap(e.opts.Permits), 1)
	s.assured = max(int(memory/6/startedHandshakeMemory), 2)
	s.memory = memory
	s.memoryInUse = e.opts.MemoryInUse
	s.maxQueuedBytes = int(min(memory/8, 1<<30))
	s.clock = e.opts.Clock.Now
}

// capacity returns how many handshakes with clients may be started in all. Beyond the assured number,
// they may fill two thirds of the memory; the rest is for requests and garbage.
func (s *handshakeScheduler) capacity() int {
	if s.memoryInUse == nil || s.started < s.assured/2 { // ordinary traffic needs no measurement
		return s.assured
	}
	return max(s.assured, s.started+int((s.memory/3*2-s.memoryInUse())/startedHandshakeMemory))
}

// add queues the next step of h, and returns the oldest clients if they had to make room.
func (s *handshakeScheduler) add(h *handshake) (dropped []*handshake) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case h.step != nil:
		s.resumed.PushBack(h)
	case h.nodeConfig != nil:
		h.queued = s.nodes.PushBack(h)
	default:
		h.queued = s.clients.PushBack(h)
		s.queuedBytes += h.queuedSize()
		for s.queuedBytes > s.maxQueuedBytes {
			dropped = append(dropped, s.unqueue(s.clients.Front()))
		}
	}
	return dropped
}

// addWorker reports whether the caller must start a worker.
func (s *handshakeScheduler) addWorker() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.workers == s.maxWorkers || s.resumed.Len()+s.nodes.Len()+s.clients.Len() == 0 {
		return false
	}
	s.workers++
	return true
}

func (h *handshake) queuedSize() int { return queuedHandshakeMemory + cap(h.conn.socket.input) }

func (s *handshakeScheduler) unqueue(e *list.Element) *handshake {
	h := e.Value.(*handshake)
	h.queued = nil
	if h.nodeConfig != nil {
		s.nodes.Remove(e)
	} else {
		s.clients.Remove(e)
		s.queuedBytes -= h.queuedSize()
	}
	return h
}

// cancel removes h if it is waiting to start, and reports whether it was.
func (s *handshakeScheduler) cancel(h *handshake) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.queued == nil {
		return false
	}
	s.unqueue(h.queued)
	return true
}

// next returns a worker's next handshake, or nil if the worker must exit.
func (s *handshakeScheduler) next() *handshake {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.resumed.Len() > 0:
		return s.resumed.Remove(s.resumed.Front()).(*handshake)
	case s.nodes.Len() > 0:
		return s.unqueue(s.nodes.Front())
	case s.clients.Len() == 0 || s.started >= s.capacity():
		s.workers--
		return nil
	}
	e := s.clients.Front()
	if s.clock().Sub(e.Value.(*handshake).queuedAt) > newestFirstAfter {
		e = s.clients.Back()
	}
	h := s.unqueue(e)
	s.started++
	h.evictable = s.protected >= s.assured/2
	if !h.evictable {
		s.protected++
	}
	return h
}

// finish releases the memory that next has reserved for a client's handshake.
func (s *handshakeScheduler) finish(h *handshake) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.started--
	if !h.evictable {
		s.protected--
	}
}

// noteSuccess records the time from a handshake's first reply to its completion.
func (s *handshakeScheduler) noteSuccess(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usualTime += (took - s.usualTime) / 8
}

// shouldEvict reports whether a handshake of the given age must yield its memory to a queued client.
// It must be much slower than those that succeed: if all clients are slow, as on a congested link,
// replacing them only adds load. The margin below the capacity covers memory that was just released.
func (s *handshakeScheduler) shouldEvict(age time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.started > s.assured && s.memoryInUse != nil && s.memoryInUse() > s.memory/8*7 {
		return true // requests or large handshake messages have used up the rest, so age does not matter
	}
	return age > 4*s.usualTime && s.clients.Len() > 0 && s.capacity()-s.started < min(s.clients.Len(), s.assured/8+1)
}
