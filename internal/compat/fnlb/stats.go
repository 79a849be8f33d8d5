package fnlb

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"roost/internal/core"
)

const (
	// ringLen is the number of exchanges that can wait to be gathered. At gatherEvery, that allows
	// 80,000 requests/s. Further exchanges are not counted, which is acceptable for statistics that
	// only people read.
	ringLen     = 4096
	gatherEvery = 50 * time.Millisecond
	// pathLen is the number of bytes kept of a path. fn names have at most 255 bytes, and longer
	// paths would make the ring large.
	pathLen = 256

	// window is the period that one entry covers.
	window = time.Second
	// keepFor is how long unread entries are kept, as in fnlb.
	keepFor = time.Minute
	// maxEntries limits the number of entries, since clients may request any number of paths. The
	// oldest entries are dropped first.
	maxEntries = 1 << 14
)

// sample is one exchange.
type sample struct {
	at, wait int64 // in nanoseconds; at is Unix time
	node     core.NodeID
}

// stats aggregates samples by node, path and second. Writers add samples to a ring buffer without
// blocking, and one goroutine gathers them.
type stats struct {
	next atomic.Uint64
	ring [ringLen]slot

	mu   sync.Mutex // guards open and done; never taken on the request path
	open map[entryKey]*Entry
	done []Entry
}

// slot is an element of the ring buffer. state guards the other fields.
type slot struct {
	state atomic.Uint32 // empty, taken or full
	sample
	n    int
	path [pathLen]byte
}

const (
	empty = iota
	taken
	full
)

type entryKey struct{ node, path string }

// Entry holds the statistics of one node and path for one second.
type Entry struct {
	Timestamp time.Time `json:"timestamp"` // time of the first response
	TP        int       `json:"tp"`        // number of responses
	Node      string    `json:"node"`
	Func      string    `json:"func"`
	Wait      float64   `json:"wait"` // mean wait reported by the node, in seconds

	sum int64
}

func (s *stats) record(x sample, path string) {
	p := &s.ring[s.next.Add(1)%ringLen]
	if !p.state.CompareAndSwap(empty, taken) {
		return // the ring is full
	}
	p.sample = x
	p.n = copy(p.path[:], path)
	p.state.Store(full)
}

// gather aggregates the samples in the ring buffer, and closes entries whose second has passed.
func (s *stats) gather(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open == nil {
		s.open = map[entryKey]*Entry{}
	}
	for i := range s.ring {
		p := &s.ring[i]
		if p.state.Load() != full {
			continue
		}
		s.add(time.Unix(0, p.at).UTC(), p.wait, entryKey{string(p.node), string(p.path[:p.n])})
		p.state.Store(empty)
	}
	for k, e := range s.open {
		if now.Sub(e.Timestamp) >= window {
			s.done = append(s.done, *e)
			delete(s.open, k)
		}
	}
	s.done = slices.DeleteFunc(s.done, func(e Entry) bool { return now.Sub(e.Timestamp) > keepFor })
	if over := len(s.done) - maxEntries; over > 0 {
		s.done = slices.Delete(s.done, 0, over)
	}
}

// add adds one sample to its entry. s.mu must be held.
func (s *stats) add(at time.Time, wait int64, k entryKey) {
	e := s.open[k]
	if e == nil {
		if len(s.open) >= maxEntries {
			return
		}
		e = &Entry{Timestamp: at, Node: k.node, Func: strings.ToValidUTF8(k.path, "\uFFFD")}
		s.open[k] = e
	} else if at.Before(e.Timestamp) {
		e.Timestamp = at
	}
	e.TP++
	e.sum += wait
	e.Wait = time.Duration(e.sum).Seconds() / float64(e.TP)
}

// takeAll removes and returns all entries, oldest first. Reading is destructive as in fnlb, which
// assumes a single reader.
func (s *stats) takeAll(now time.Time) []Entry {
	s.gather(now)
	s.mu.Lock()
	defer s.mu.Unlock()
	all := s.done
	for _, e := range s.open {
		all = append(all, *e)
	}
	s.done = nil
	clear(s.open)
	slices.SortFunc(all, func(a, b Entry) int {
		return cmp.Or(a.Timestamp.Compare(b.Timestamp), cmp.Compare(a.Node, b.Node), cmp.Compare(a.Func, b.Func))
	})
	return all
}
