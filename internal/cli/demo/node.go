package demo

import (
	"container/list"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
)

// node simulates a function host. The first call of a function waits for a cold start, as do calls
// that arrive during it. The function then stays warm until it is evicted from an LRU cache.
type node struct {
	name     string
	index    int
	cold     time.Duration
	capacity int
	stats    *stats
	start    time.Time
	ln       net.Listener
	kill     func() error // closes the listener and all connections; idempotent

	mu  sync.Mutex // guards the fields below
	fns map[int]*list.Element
	lru *list.List // of *instance, most recently called first
}

// instance is a function on a node.
type instance struct {
	fn    int
	ready time.Time
}

// serviceTime is the duration of a warm call of a short function. It is nonzero so that calls are
// in flight, as in a real system.
const serviceTime = time.Millisecond

func startNode(i int, o Options, l *stats) (*node, error) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for a node: %w", err)
	}
	n := &node{name: nodeName(i), index: i, cold: o.Cold, capacity: o.Capacity, stats: l, start: time.Now(), ln: ln,
		fns: map[int]*list.Element{}, lru: list.New()}
	n.kill = serveHTTP(ln, n)
	return n, nil
}

func nodeName(i int) string { return fmt.Sprintf("node-%d", i+1) }

func (n *node) addr() string { return n.ln.Addr().String() }

// warm returns the number of warm functions on the node.
func (n *node) warm() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.lru.Len()
}

const pathPrefix = "/r/demo/"

// path returns the URL path of a function. Its last segment is also the response body.
func path(fn int) string { return pathPrefix + strconv.Itoa(fn) }

// ServeHTTP serves one function call.
func (n *node) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name := strings.TrimPrefix(r.URL.Path, pathPrefix)
	fn, err := strconv.Atoi(name)
	if err != nil {
		http.NotFound(w, r)
		return
	}
	work := serviceTime
	if fn == hotFunction {
		work = hotDuration
	}
	took := time.NewTimer(max(time.Until(n.call(fn)), 0) + work)
	defer took.Stop()
	select {
	case <-took.C:
		io.WriteString(w, name)
	case <-r.Context().Done():
	}
}

// call starts a function if it is not warm, and returns the time at which it is ready.
func (n *node) call(fn int) (ready time.Time) {
	n.mu.Lock()
	defer n.mu.Unlock()
	e, warm := n.fns[fn]
	if warm {
		n.lru.MoveToFront(e)
	} else {
		e = n.lru.PushFront(&instance{fn, time.Now().Add(n.cold)})
		n.fns[fn] = e
		if n.lru.Len() > n.capacity {
			delete(n.fns, n.lru.Remove(n.lru.Back()).(*instance).fn)
		}
	}
	n.stats.countCall(fn, n.index, !warm)
	return e.Value.(*instance).ready
}

// discard silences servers whose connections are closed mid-request on purpose.
var discard = log.New(io.Discard, "", 0)
